// Recognises a value's format for display: JSON, MessagePack, a vector, any of these gzipped, or a geo position.
import { decode as unpack } from "@msgpack/msgpack";
import { type Bytes, display, fromArray, isPlainText, toArray, toRaw } from "./bytes";
import { indentJson, size } from "./format";
import { readVector } from "./vectors";

export interface Decoded {
  format: string;
  text: string;
}

const BYTES_MAX = 4 * 2 ** 20;
/** The most bytes that one table cell decodes, because a table has hundreds of cells. */
const CELL_BYTES_MAX = 32 * 1024;

function asJson(value: Bytes): Decoded | undefined {
  try {
    return typeof value === "string" && /^\s*[[{]/.test(value) ? { format: "JSON", text: indentJson(value) } : undefined;
  } catch {
    return undefined;
  }
}

/** Written by hand, because JSON.stringify() knows neither 64-bit integers nor bytes. */
function jsonOf(value: unknown): string {
  if (typeof value === "bigint") return String(value);
  if (value instanceof Uint8Array) return JSON.stringify(display(fromArray(value)));
  if (Array.isArray(value)) return `[${value.map(jsonOf)}]`;
  if (!value || typeof value !== "object" || value instanceof Date) return JSON.stringify(value);
  return `{${Object.entries(value).map(([name, item]) => `${JSON.stringify(name)}:${jsonOf(item)}`)}}`;
}

/** Accepts only a map or an array that uses all the bytes, because almost any short input is a valid MessagePack number. */
function asMessagePack(data: Uint8Array): Decoded | undefined {
  const first = data[0] ?? 0;
  if (!(first > 0x80 && first <= 0x9f) && !(first >= 0xdc && first <= 0xdf)) return undefined;
  try {
    const limits = { maxArrayLength: data.length, maxMapLength: data.length };
    return { format: "MessagePack", text: indentJson(jsonOf(unpack(data, { useBigInt64: true, ...limits }))) };
  } catch {
    return undefined;
  }
}

/** Guesses whether the bytes are an embedding. Other data, read as floats, gives implausibly large or small numbers. */
function asVector(data: Uint8Array): Decoded | undefined {
  for (const [type, least, limit] of [
    ["FLOAT32", 2, 1e6],
    ["FLOAT64", 2, 1e6],
    ["FLOAT16", 16, 100],
  ] as const) {
    const vector = readVector(type, data);
    const tiny = vector.filter((value) => value && Math.abs(value) < 1e-9).length;
    const isPlausible = vector.length >= least && vector.some(Boolean) && vector.every((value) => Math.abs(value) < limit);
    if (!isPlausible || tiny > vector.length / 20) continue;
    // Two float16 values read as one float32 also look like a number, but a far smaller one. Reject the type if many are that small.
    if (type !== "FLOAT16" && vector.filter((value) => value && Math.abs(value) < 1e-6).length > vector.length / 5) continue;
    return {
      format: `${type} vector of ${vector.length}`,
      text: `[${Array.from(vector, (value) => Number(value.toPrecision(5))).join(", ")}]`,
    };
  }
}

const isGzip = (data: Uint8Array) => data[0] === 0x1f && data[1] === 0x8b && data[2] === 8;

/** Decompresses at most BYTES_MAX, because a small value can unpack to a huge one. */
async function gunzip(data: Uint8Array<ArrayBuffer>) {
  const reader = new Blob([data]).stream().pipeThrough(new DecompressionStream("gzip")).getReader();
  const chunks: Uint8Array<ArrayBuffer>[] = [];
  for (let length = 0; length <= BYTES_MAX;) {
    const { value } = await reader.read();
    if (!value) return new Uint8Array(await new Blob(chunks).arrayBuffer());
    chunks.push(value);
    length += value.length;
  }
  await reader.cancel();
}

function recognise(value: Bytes): Decoded | undefined {
  if (isPlainText(value) || asJson(value)) return asJson(value);
  const data = toArray(toRaw(value));
  return asMessagePack(data) ?? asVector(data);
}

export async function decode(value: Bytes): Promise<Decoded | undefined> {
  const data = toArray(toRaw(value));
  if (!isGzip(data)) return data.length <= BYTES_MAX ? recognise(value) : undefined;
  const plain = await gunzip(data).catch(() => null);
  if (!plain) return { format: "gzip", text: plain === null ? "It is damaged or cut short." : `It unpacks to over ${size(BYTES_MAX)}.` };
  const inner = recognise(fromArray(plain));
  return { format: inner ? `gzip of ${inner.format}` : "gzip", text: inner?.text ?? display(fromArray(plain)) };
}

/** Summarizes a value in one line, for a table cell. */
export function summarize(value: Bytes): string {
  if (isPlainText(value)) return display(value);
  const raw = toRaw(value);
  if (isGzip(toArray(raw.slice(0, 3)))) return `(gzip, ${size(raw.length)})`;
  const found = raw.length <= CELL_BYTES_MAX ? recognise(value) : undefined;
  return found ? `(${found.format}) ${found.text.replace(/\n\s*/g, " ")}` : display(value);
}

/** Decodes a geo position. GEOADD stores it as a 52-bit score in which the bits of latitude and longitude alternate. */
export function placeOf(score: number): string | undefined {
  if (!Number.isInteger(score) || score < 0 || score >= 2 ** 52) return undefined;
  let [longitude, latitude] = [0.5, 0.5];
  for (let bit = 0; bit < 26; bit++) {
    latitude += (Math.floor(score / 4 ** bit) % 2) * 2 ** bit;
    longitude += (Math.floor(score / 4 ** bit / 2) % 2) * 2 ** bit;
  }
  return `${((longitude / 2 ** 25 - 1) * 180).toFixed(5)}, ${((latitude / 2 ** 25 - 1) * 85.05112878).toFixed(5)}`;
}
