// Formats numbers and text for display. An unknown number is shown as a dash.
const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

function scaled(value: number, base: number, units: string[]): string {
  if (!Number.isFinite(value)) return "–";
  let unit = 0;
  for (; Math.round(value) >= base && unit < units.length - 1; unit++) value /= base;
  return `${value >= 100 ? Math.round(value) : Number(value.toPrecision(3))} ${units[unit]}`.trim();
}

export const count = (value: number) => (Number.isFinite(value) ? whole.format(value) : "–");
export const compact = (value: number) => scaled(value, 1000, ["", "k", "M", "G"]);
export const size = (bytes: number) => scaled(bytes, 1024, ["B", "KiB", "MiB", "GiB", "TiB"]);
export const traffic = (bytes: number) => scaled(bytes, 1000, ["B", "kB", "MB", "GB"]);
export const micros = (value: number) => scaled(value, 1000, ["µs", "ms", "s"]);
export const percent = (share: number) => (Number.isFinite(share) ? `${Number((share * 100).toFixed(1))} %` : "–");
export const clock = (ms: number) => new Date(ms).toTimeString().slice(0, 8);
/** Formats a local time. The Swedish locale is used because its dates are in ISO 8601 form. */
export const timestamp = (ms: number) => `${new Date(ms).toLocaleDateString("sv")} ${clock(ms)}.${String(ms % 1000).padStart(3, "0")}`;
export const plural = (n: number, noun: string) => `${count(n)} ${n === 1 ? noun : noun.replace(/ry$/, "rie") + "s"}`;
export const clip = (text: string, length = 300) => (text.length > length ? `${text.slice(0, length)}…` : text);
export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

export function duration(seconds: number): string {
  if (!Number.isFinite(seconds)) return "–";
  if (seconds < 120) return `${Math.ceil(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${count(seconds / 86400)} d`;
}

const UNITS: [RegExp, number][] = [
  [/^(s|secs?|seconds?|)$/, 1],
  [/^(m|mins?|minutes?)$/, 60],
  [/^(h|hours?)$/, 3600],
  [/^(d|days?)$/, 86400],
];

/** Parses a duration such as "90" or "15 min" into milliseconds. `alternative` is appended to the error message. */
export function parseDuration(typed: string, alternative = ""): number {
  const [, amount, unit = ""] = /^([\d.]+)\s*(\w*)$/.exec(typed.trim().toLowerCase()) ?? [];
  const ms = Math.round(Number(amount) * 1000 * (UNITS.find(([pattern]) => pattern.test(unit))?.[1] ?? NaN));
  if (Number.isNaN(ms)) throw new Error(`Write a time such as 90, 15 min, 2 h or 7 d${alternative}.`);
  return ms;
}

/** Changes only white space, so that long numbers keep every digit. Throws if the text is not JSON. */
export function indentJson(json: string): string {
  JSON.parse(json);
  let depth = 0;
  const newline = () => "\n" + "  ".repeat(Math.min(depth, 40));
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newline();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newline() + token;
    }
    return token === "," ? token + newline() : token === ":" ? ": " : token.trim();
  });
}
