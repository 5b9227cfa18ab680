// What is known of a key without reading its value.
import { batch } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { has, num, type Reply, text } from "../../lib/reply";
import { color, COLORS } from "../../lib/theme";
import { COLLECTIONS } from "./collections";
import { SKETCHES } from "./Sketch";

export const JSON_TYPE = "ReJSON-RL";
export const TYPES = ["string", ...Object.keys(COLLECTIONS), JSON_TYPE, ...Object.keys(SKETCHES)];

/** TYPE replies with the internal names of Redis's modules. This maps them to the names that users know. */
const NAMES: Record<string, string> = {
  [JSON_TYPE]: "json",
  "TSDB-TYPE": "series",
  "MBbloom--": "bloom",
  MBbloomCF: "cuckoo",
  "CMSk-TYPE": "count-min",
  "TopK-TYPE": "top-k",
  "TDIS-TYPE": "t-digest",
  graphdata: "graph",
};
export const nameOfType = (type: string) => NAMES[type] ?? type;
export const typeOfName = (name: string) => Object.keys(NAMES).find((type) => NAMES[type] === name) ?? name;

/** `ttl` is in milliseconds, and negative for none. `refusal` is the error that TYPE gave. */
export interface KeyMeta {
  type: string;
  ttl: number;
  size: number;
  refusal?: Reply;
}

export async function describeKeys(keys: Bytes[]): Promise<KeyMeta[]> {
  const replies = await batch(
    keys.flatMap((key) => [
      ["TYPE", key],
      ["PTTL", key],
      ["MEMORY", "USAGE", key],
    ]),
  );
  return keys.map((_, i) => {
    const [type, ttl, size] = replies.slice(3 * i, 3 * i + 3);
    const refusal = has(type, "error") ? type : undefined;
    return { type: refusal ? "denied" : text(type), ttl: num(ttl), size: num(size), refusal };
  });
}

export const ttlTone = (ms: number) => (ms <= 30_000 ? "bad" : ms < 300_000 ? "warn" : "");

export function TypeBadge({ type = "…" }: { type?: string }) {
  return (
    <span className="badge" style={{ color: color(TYPES.includes(type) ? TYPES.indexOf(type) : COLORS - 1) }}>
      {nameOfType(type)}
    </span>
  );
}
