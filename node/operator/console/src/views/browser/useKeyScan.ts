import { useRef, useState } from "react";
import { batch } from "../../lib/api";
import { type Bytes, prefixPattern, toRaw } from "../../lib/bytes";
import { useQuery } from "../../lib/hooks";
import { SCAN_COUNT, scanPage } from "../../lib/keys";
import { has, num, text } from "../../lib/reply";

export interface KeyFilter {
  match: string;
  type: string;
  expiry: string;
}

const FIRST_ROUND = 10_000;
const NEXT_ROUNDS = 100_000;
/** Browsers cannot scroll an element that is much higher than this many rows. */
export const KEYS_MAX = 500_000;

async function withExpiry(keys: Bytes[], expiry: string): Promise<Bytes[]> {
  if (!expiry) return keys;
  const ttls = await batch(keys.map((key) => ["PTTL", key]));
  return keys.filter((_, i) => (expiry === "Expiring" ? num(ttls[i]) >= 0 : ttls[i] === -1));
}

/** Looks up the pattern as an exact key name, so that the key is found at once without waiting for the scan. */
async function lookUp({ match, type }: KeyFilter): Promise<Bytes[]> {
  const [found] = match ? await batch([["TYPE", match]]) : [];
  return has(found, "status") && text(found) !== "none" && (!type || type === text(found)) ? [match] : [];
}

/** Returns the raw names of matching keys. Each reload continues the scan where the last one stopped; a new `version` restarts it. */
export function useKeyScan(filter: KeyFilter, version: number) {
  const id = JSON.stringify([filter, version]);
  const start = () => ({ id, cursor: "0", visited: 0, keys: new Set<string>() });
  const position = useRef(start());
  const [visited, setVisited] = useState(0);
  const query = useQuery(
    async (signal) => {
      if (position.current.id !== id) position.current = start();
      const at = position.current;
      const pattern = /[*?[]/.test(filter.match) ? filter.match : prefixPattern(toRaw(filter.match));
      const add = async (keys: Bytes[]) => (await withExpiry(keys, filter.expiry)).forEach((key) => at.keys.add(toRaw(key)));
      const enough = at.visited ? KEYS_MAX : FIRST_ROUND;
      const stop = at.visited + NEXT_ROUNDS;
      await add(await lookUp(filter));
      do {
        setVisited(at.visited);
        const page = await scanPage(at.cursor, pattern, filter.type);
        await add(page.keys);
        signal.throwIfAborted();
        at.cursor = page.cursor;
        at.visited += SCAN_COUNT;
      } while (at.cursor !== "0" && at.visited < stop && at.keys.size < enough);
      setVisited(at.visited);
      const complete = at.cursor === "0";
      // SCAN runs in hash order, so the keys seen so far are a fair sample. With a filter, the sample's size is known only roughly.
      const seen = filter.match || filter.type || filter.expiry ? at.visited : at.keys.size;
      const total = complete ? 0 : num((await batch([["DBSIZE"]]))[0]);
      return { keys: [...at.keys], complete, scale: Math.max(1, total / seen || 1) };
    },
    [id],
  );
  return { ...query, visited };
}
