import { RejectionKind, reject } from "./errors";

export enum JsonKind {
  Null,
  Boolean,
  Number,
  String,
  Array,
  Object,
}

export class Member {
  constructor(
    readonly name: string,
    readonly value: Json,
  ) {}
}

/** A JSON value. Each `as…` method rejects a value of another kind as malformed. */
export class Json {
  private items: Json[] | null = null;
  private members: Member[] | null = null;

  constructor(
    readonly kind: JsonKind,
    /** The content of a string, or a number, a boolean or null as it is written. */
    readonly text: string,
  ) {}

  static ofNull(): Json {
    return new Json(JsonKind.Null, "null");
  }

  static ofBoolean(value: bool): Json {
    return new Json(JsonKind.Boolean, value ? "true" : "false");
  }

  static ofInteger(value: i64): Json {
    return new Json(JsonKind.Number, value.toString());
  }

  /** NaN and the infinities become null. */
  static ofFloat(value: f64): Json {
    return isFinite(value) ? new Json(JsonKind.Number, value.toString()) : Json.ofNull();
  }

  static ofString(value: string): Json {
    return new Json(JsonKind.String, value);
  }

  static ofArray(items: Json[]): Json {
    const json = new Json(JsonKind.Array, "");
    json.items = items;
    return json;
  }

  static ofObject(members: Member[]): Json {
    const json = new Json(JsonKind.Object, "");
    json.members = members;
    return json;
  }

  asBoolean(): bool {
    expect(this.kind === JsonKind.Boolean, "a boolean");
    return this.text === "true";
  }

  /** Accepts only the plain spelling of an integer: not 1.0, 1e0 or -0. */
  asInteger(): i64 {
    const value = i64.parse(this.text, 10);
    expect(this.kind === JsonKind.Number && value.toString() === this.text, "a 64-bit integer");
    return value;
  }

  asFloat(): f64 {
    expect(this.kind === JsonKind.Number, "a number");
    return f64.parse(this.text);
  }

  asString(): string {
    expect(this.kind === JsonKind.String, "a string");
    return this.text;
  }

  asArray(): Json[] {
    expect(this.kind === JsonKind.Array, "an array");
    return this.items as Json[];
  }

  /** Returns the members in the order in which they are written, including those with a repeated name. */
  asObject(): Member[] {
    expect(this.kind === JsonKind.Object, "an object");
    return this.members as Member[];
  }

  /** Searches an object for the last member with this name. */
  get(name: string): Json | null {
    const members = this.asObject();
    for (let index = members.length - 1; index >= 0; index--) {
      if (members[index].name === name) return members[index].value;
    }
    return null;
  }
}

function expect(holds: bool, what: string): void {
  if (!holds) reject(RejectionKind.Malformed, `expected ${what}`);
}
