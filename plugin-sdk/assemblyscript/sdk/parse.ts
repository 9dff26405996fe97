// A strict JSON parser (RFC 8259). It keeps numbers as they are written.

import { RejectionKind, reject } from "./errors";
import { Json, JsonKind, Member } from "./json";
import { decodeText } from "./text";

const DEPTH_MAX = 128;

const enum Char {
  Tab = 0x09,
  LineFeed = 0x0a,
  Return = 0x0d,
  Space = 0x20,
  Quote = 0x22,
  Plus = 0x2b,
  Comma = 0x2c,
  Minus = 0x2d,
  Point = 0x2e,
  Zero = 0x30,
  Nine = 0x39,
  Colon = 0x3a,
  UpperE = 0x45,
  OpenArray = 0x5b,
  Backslash = 0x5c,
  CloseArray = 0x5d,
  LowerE = 0x65,
  LowerU = 0x75,
  OpenObject = 0x7b,
  CloseObject = 0x7d,
}

/** Parses UTF-8. Rejects what is not JSON, has an unpaired surrogate, or has more than 128 levels. */
export function parseJson(bytes: Uint8Array): Json {
  return new Parser(decodeText(bytes)).document();
}

class Parser {
  private at: i32 = 0;

  constructor(private readonly text: string) {}

  document(): Json {
    const value = this.value(0);
    if (this.at < this.text.length) this.fail("the end");
    return value;
  }

  /** Reads a value and the space around it. */
  private value(depth: i32): Json {
    this.skipSpace();
    const value = this.bareValue(depth);
    this.skipSpace();
    return value;
  }

  private bareValue(depth: i32): Json {
    const first = this.peek();
    if (first === Char.Quote) return Json.ofString(this.string());
    if (first === Char.Minus || isDigit(first)) return this.number();
    if (first === Char.OpenArray || first === Char.OpenObject) {
      if (depth === DEPTH_MAX)
        reject(RejectionKind.Malformed, `JSON is nested deeper than ${DEPTH_MAX} levels`);
      this.at++;
      this.skipSpace();
      return first === Char.OpenArray ? this.array(depth + 1) : this.object(depth + 1);
    }
    if (this.takeWord("true")) return Json.ofBoolean(true);
    if (this.takeWord("false")) return Json.ofBoolean(false);
    if (!this.takeWord("null")) this.fail("a value");
    return Json.ofNull();
  }

  private array(depth: i32): Json {
    const items: Json[] = [];
    if (this.take(Char.CloseArray)) return Json.ofArray(items);
    do {
      items.push(this.value(depth));
    } while (this.take(Char.Comma));
    if (!this.take(Char.CloseArray)) this.fail("`,` or `]`");
    return Json.ofArray(items);
  }

  private object(depth: i32): Json {
    const members: Member[] = [];
    if (this.take(Char.CloseObject)) return Json.ofObject(members);
    do {
      this.skipSpace();
      const name = this.string();
      this.skipSpace();
      if (!this.take(Char.Colon)) this.fail("`:`");
      members.push(new Member(name, this.value(depth)));
    } while (this.take(Char.Comma));
    if (!this.take(Char.CloseObject)) this.fail("`,` or `}`");
    return Json.ofObject(members);
  }

  private number(): Json {
    const start = this.at;
    this.take(Char.Minus);
    if (!this.take(Char.Zero)) this.digits();
    if (this.take(Char.Point)) this.digits();
    if (this.take(Char.LowerE) || this.take(Char.UpperE)) {
      if (!this.take(Char.Plus)) this.take(Char.Minus);
      this.digits();
    }
    return new Json(JsonKind.Number, this.text.substring(start, this.at));
  }

  private digits(): void {
    if (!isDigit(this.peek())) this.fail("a digit");
    while (isDigit(this.peek())) this.at++;
  }

  private string(): string {
    if (!this.take(Char.Quote)) this.fail("a string");
    const first = this.unescaped();
    if (this.take(Char.Quote)) return first;
    const parts = [first];
    while (!this.take(Char.Quote)) {
      if (!this.take(Char.Backslash)) this.fail("the end of the string");
      parts.push(this.escape());
      parts.push(this.unescaped());
    }
    return parts.join("");
  }

  private unescaped(): string {
    const start = this.at;
    let char = this.peek();
    while (char >= Char.Space && char !== Char.Quote && char !== Char.Backslash) {
      char = this.text.charCodeAt(++this.at);
    }
    return this.text.substring(start, this.at);
  }

  /** Reads what follows a backslash. */
  private escape(): string {
    if (!this.take(Char.LowerU)) return '"\\/\b\f\n\r\t'.charAt(this.oneOf('"\\/bfnrt', "an escape"));
    const unit = this.codeUnit();
    if ((unit & 0xf800) !== 0xd800) return String.fromCharCode(unit);
    const low = unit < 0xdc00 && this.takeWord("\\u") ? this.codeUnit() : 0;
    if ((low & 0xfc00) !== 0xdc00) this.fail("a surrogate pair");
    return String.fromCharCode(unit, low);
  }

  private codeUnit(): i32 {
    let unit = 0;
    for (let count = 0; count < 4; count++) {
      const index = this.oneOf("0123456789abcdefABCDEF", "a hexadecimal digit");
      unit = unit * 16 + (index < 16 ? index : index - 6);
    }
    return unit;
  }

  /** Reads one of `chars`, and returns its index. */
  private oneOf(chars: string, what: string): i32 {
    for (let index = 0; index < chars.length; index++) {
      if (this.take(chars.charCodeAt(index))) return index;
    }
    this.fail(what);
    return -1;
  }

  private skipSpace(): void {
    let char = this.peek();
    while (char === Char.Space || char === Char.LineFeed || char === Char.Return || char === Char.Tab) {
      char = this.text.charCodeAt(++this.at);
    }
  }

  /** Returns the next code unit, or -1 at the end. */
  private peek(): i32 {
    return this.text.charCodeAt(this.at);
  }

  private take(char: i32): bool {
    const found = this.peek() === char;
    if (found) this.at++;
    return found;
  }

  private takeWord(word: string): bool {
    const found = this.text.startsWith(word, this.at);
    if (found) this.at += word.length;
    return found;
  }

  private fail(expected: string): void {
    reject(RejectionKind.Malformed, `not JSON: expected ${expected} at character ${this.at + 1}`);
  }
}

function isDigit(char: i32): bool {
  return char >= Char.Zero && char <= Char.Nine;
}
