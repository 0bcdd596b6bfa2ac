// Finds the JSON numbers whose values change when they are parsed. An integer never does, because it can become a `bigint`.

// A double keeps any 15 digits, unless the exponent is extreme. So two cheap tests rule out most texts.
/** It is spelled out, because V8 can skip ahead if a pattern has no quantifier. */
const MANY_DIGITS = new RegExp(String.raw`[\d.]`.repeat(16));
/** The lookahead excludes hexadecimal ids. */
const LONG_EXPONENT = /[eE][+-]?\d\d\d+(?![\w"-])/;
/** Matches each number that may change, and similar text within strings. */
const CANDIDATE = /(?:^|[\s:,[])(-?\d(?:[\d.]{15,}(?:e[+-]?\d+)?|[\d.]*e[+-]?\d{3,}))/gi;
const ROUNDED = Symbol("rounded");

type Keys = (string | number)[];

/** Returns the keys that lead to each such number in a valid JSON text. */
export function findRounded(text: string): Keys[] {
  if (!MANY_DIGITS.test(text) && !LONG_EXPONENT.test(text)) return [];
  if (!text.matchAll(CANDIDATE).some((match) => changes(match[1]!))) return [];
  const marked: unknown = JSON.parse(text, (_name, value: unknown, context?: { source: string }) =>
    typeof value === "number" && changes(context!.source) ? ROUNDED : value,
  );
  return keysOfRounded(marked, []);
}

function keysOfRounded(value: unknown, keys: Keys): Keys[] {
  if (value === ROUNDED) return [keys];
  if (typeof value !== "object" || value === null) return [];
  const entries: [string | number, unknown][] = Array.isArray(value) ? [...value.entries()] : Object.entries(value);
  return entries.flatMap(([key, member]) => keysOfRounded(member, [...keys, key]));
}

/** A double's value is the shortest decimal that identifies it, because that is what a handler writes to its database. */
function changes(source: string): boolean {
  const written = String(Number(source));
  return written !== source && !/^-?\d+$/.test(source) && magnitudeOf(written) !== magnitudeOf(source);
}

/** Returns the same text for all spellings of a magnitude, such as "15e-1" for 1.50 and for 0.15E1. */
function magnitudeOf(number: string): string | undefined {
  const [, whole, fraction = "", exponent = "0"] = /^-?(\d+)(?:\.(\d+))?(?:e([+-]?\d+))?$/i.exec(number) ?? [];
  if (whole === undefined) return undefined; // Infinity
  const digits = whole + fraction;
  const start = digits.search(/[1-9]/);
  if (start < 0) return "0";
  let end = digits.length;
  while (digits[end - 1] === "0") end--;
  return `${digits.slice(start, end)}e${Number(exponent) + whole.length - end}`;
}
