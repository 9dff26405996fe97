// Holds the report of the running merge, which the host fetches afterwards.

export class Report {
  static submitted: Report | null = null;

  constructor(
    readonly discarded: string[],
    readonly coincided: string[],
  ) {}
}

/**
 * Says where one side's change is not in the result, and where both sides made the same change. Call it in
 * every `merge`, also with two empty lists: without a report, the host cannot tell whether a change was lost.
 * The empty path is the whole value.
 */
export function report(discarded: string[], coincided: string[]): void {
  Report.submitted = new Report(discarded, coincided);
}
