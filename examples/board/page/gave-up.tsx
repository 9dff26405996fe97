// The limit on retries, and what a section says when it has stopped syncing.

/** After so many failures in a row, a section stops syncing until the user asks. */
export const FAILURES_MAX = 30;

export const KEPT_UNTIL_DROPPED =
  "Your edits stay in this browser until you drop its copy, so copy what you need first.";

export function GaveUp({ onRetry }: { onRetry: () => void }) {
  return (
    <div role="alert">
      <p>Syncing stopped after {FAILURES_MAX} failed attempts. Your edits stay in this browser.</p>
      <button onClick={onRetry}>Try again</button>
    </div>
  );
}
