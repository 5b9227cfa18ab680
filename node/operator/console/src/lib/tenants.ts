// The names of workspaces, to show in place of their ids and key prefixes.
import { useMemo } from "react";
import { call } from "./api";
import { list, text } from "./reply";
import { Store, useStore } from "./store";

const RELOAD_MS = 10_000;
const PREFIX = /\{([0-9a-f]{32})\}:|\b([0-9a-f]{32}):/g;

/** By id without dashes. */
const names = new Store(new Map<string, string>());
let loadedAt = -Infinity;

async function load() {
  if (Date.now() - loadedAt < RELOAD_MS) return;
  loadedAt = Date.now();
  try {
    const rows = list(await call("WS", "LIST")).map(list);
    names.set(new Map(rows.map(([id, name]) => [text(id).replaceAll("-", ""), text(name)])));
  } catch (error) {
    // The ids stay as they are. To ask again without the right would only fill ACL LOG.
    if (String(error).includes("NOPERM")) loadedAt = Infinity;
  }
}

/** `nameOf` takes a workspace's id, and `named` replaces the prefixes in a text. Names are fetched when an unknown id is first shown. */
export function useTenants() {
  const known = useStore(names);
  return useMemo(() => namers(known), [known]);
}

function namers(known: Map<string, string>) {
  const find = (hex: string) => {
    if (!known.has(hex)) void load();
    return known.get(hex);
  };
  return {
    nameOf: (id: string) => (id && find(id.replaceAll("-", ""))) || id,
    named: (shown: string) =>
      shown.replace(PREFIX, (prefix: string, tagged?: string, spread?: string) => {
        const name = find(tagged ?? spread ?? "");
        return name === undefined ? prefix : `${name} ▸ `;
      }),
  };
}
