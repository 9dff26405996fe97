/** @typedef {typeof REJECTION_KINDS[number]} RejectionKind */

const REJECTION_KINDS = /** @type {const} */ (["malformed", "unsupported-version", "too-large", "forbidden"]);

/** Says that a value is not acceptable. The client that wrote it receives the kind and the message. */
export class Rejection extends Error {
  /**
   * @param {RejectionKind} kind
   * @param {string} message
   */
  constructor(kind, message) {
    if (!REJECTION_KINDS.includes(kind)) {
      throw new TypeError(`the kind of a Rejection must be one of ${REJECTION_KINDS.join(", ")}`);
    }
    super(message);
    this.name = "Rejection";
    this.kind = kind;
  }
}
