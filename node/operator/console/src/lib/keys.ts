// Walking the keyspace in pages, and key names as a tree.
import { call } from "./api";
import { type Bytes, escapeBytes } from "./bytes";
import { bytes, list, text } from "./reply";
import { href } from "./route";

export const SCAN_COUNT = 2000;
const DEPTH_MAX = 12;

export const keyHref = (key: Bytes) => href("browser", { key: escapeBytes(key) });

export async function scanPage(cursor: string, pattern: Bytes, type = "") {
  const [next, keys] = list(await call("SCAN", cursor, "MATCH", pattern, "COUNT", SCAN_COUNT, ...(type ? ["TYPE", type] : [])));
  return { cursor: text(next), keys: list(keys).map(bytes) };
}

/** Yields all pages of a SCAN. A key may appear twice, as SCAN allows. */
export async function* scan(pattern: Bytes, signal: AbortSignal): AsyncGenerator<Bytes[]> {
  let cursor = "0";
  do {
    const page = await scanPage(cursor, pattern);
    signal.throwIfAborted();
    yield page.keys;
    cursor = page.cursor;
  } while (cursor !== "0");
}

/** Keys that share a prefix up to a colon. Names are raw strings. */
export interface Folder {
  prefix: string;
  folders: Map<string, Folder>;
  keys: string[];
  /** Keys in this folder and below. */
  count: number;
  /** The total size of those keys. */
  size: number;
}

/** A folder with fewer sampled keys than this is not extrapolated to the whole database, because the estimate would be unreliable. */
export const SCALED_MIN = 5;

export function buildTree(keys: Iterable<string>, sizeOf: (key: string) => number = () => 0): Folder {
  const empty = (prefix: string): Folder => ({ prefix, folders: new Map(), keys: [], count: 0, size: 0 });
  const root = empty("");
  for (const key of keys) {
    let folder = root;
    for (let depth = 0; ; depth++) {
      folder.count++;
      folder.size += sizeOf(key);
      const colon = key.indexOf(":", folder.prefix.length);
      if (colon < 0 || depth === DEPTH_MAX) break;
      const prefix = key.slice(0, colon + 1);
      const child = folder.folders.get(prefix) ?? empty(prefix);
      folder.folders.set(prefix, child);
      folder = child;
    }
    folder.keys.push(key);
  }
  return root;
}
