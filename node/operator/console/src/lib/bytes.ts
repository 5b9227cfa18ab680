// Keys and values are arbitrary bytes. These conversions never lose a byte.

/** Bytes as the admin port sends them: a string if they are valid UTF-8, or else base64. */
export type Bytes = string | { base64: string };

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const NOT_ASCII = /[\u0080-\uffff]/;
const ESCAPES: Record<string, string> = { "\n": "\\n", "\r": "\\r", "\t": "\\t", "\\": "\\\\", '"': '\\"' };
const CONTROLS: Record<string, string> = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** A raw string has one character for each byte. It can be compared, split and used as the key of a Map. */
export function toRaw(bytes: Bytes): string {
  if (typeof bytes !== "string") return atob(bytes.base64);
  return NOT_ASCII.test(bytes) ? Array.from(encoder.encode(bytes), (byte) => String.fromCharCode(byte)).join("") : bytes;
}

export function toArray(raw: string) {
  const array = new Uint8Array(raw.length);
  for (let i = 0; i < raw.length; i++) array[i] = raw.charCodeAt(i);
  return array;
}

export const fromArray = (array: Uint8Array) => fromRaw(Array.from(array, (byte) => String.fromCharCode(byte)).join(""));

export function fromRaw(raw: string): Bytes {
  if (!NOT_ASCII.test(raw)) return raw;
  try {
    return decoder.decode(toArray(raw));
  } catch {
    return { base64: btoa(raw) };
  }
}

const hexOf = (char: string) => char.charCodeAt(0).toString(16).padStart(2, "0");
const escapeRaw = (raw: string) => raw.replace(/[^ -~]|["\\]/g, (char) => ESCAPES[char] ?? `\\x${hexOf(char)}`);

/** Escapes bytes as redis-cli does inside double quotes, but leaves non-ASCII letters readable. */
export const escapeBytes = (bytes: Bytes) =>
  typeof bytes === "string" ? bytes.replace(/[\p{Cc}"\\]/gu, (char) => escapeRaw(toRaw(char))) : escapeRaw(toRaw(bytes));

export const unescapeBytes = (text: string) =>
  fromRaw(
    toRaw(text).replace(/\\(?:x([0-9a-fA-F]{2})|(.))/gs, (_, hex: string | undefined, char: string) =>
      hex ? String.fromCharCode(parseInt(hex, 16)) : (CONTROLS[char] ?? char),
    ),
  );

export const toHex = (bytes: Bytes) => Array.from(toRaw(bytes), hexOf).join(" ");

export function fromHex(text: string): Bytes {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("Hex needs two digits of 0-9 and a-f for each byte.");
  return fromRaw(digits.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16))));
}

/** Returns true if these bytes survive editing in a text area, which would, for example, turn CR LF into LF. */
export const isPlainText = (bytes: Bytes): boolean => typeof bytes === "string" && !/(?![\n\t])\p{Cc}/u.test(bytes);

export const display = (bytes: Bytes) => (typeof bytes === "string" && isPlainText(bytes) ? bytes : escapeBytes(bytes));

/** The SCAN pattern for all keys that begin with a raw prefix. */
export const prefixPattern = (raw: string) => fromRaw(raw.replace(/[*?[\]\\]/g, "\\$&") + "*");
