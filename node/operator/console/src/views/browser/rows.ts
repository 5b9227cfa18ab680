// The key tree as a flat list of the rows that are unfolded.
import type { Folder } from "../../lib/keys";

export interface Row {
  /** A folder and a key can have the same name, so the id begins with the kind. */
  id: string;
  name: string;
  label: string;
  depth: number;
  folder?: { count: number; open: boolean };
}

export const keyId = (name: string) => `k${name}`;
const folderId = (prefix: string) => `f${prefix}`;
export const parseId = (id: string) => ({ isFolder: id.startsWith("f"), name: id.slice(1) });

const { compare } = new Intl.Collator("en", { numeric: true });

/**
 * `toggled` holds the folders that the user has opened or closed. Any other folder is open if it has no siblings or holds the current key.
 */
export function flatten(root: Folder, toggled: ReadonlyMap<string, boolean>, current = ""): Row[] {
  const rows: Row[] = [];
  function visit(parent: Folder, depth: number) {
    for (const folder of [...parent.folders.values()].sort((a, b) => compare(a.prefix, b.prefix))) {
      const { prefix, count } = folder;
      const open = toggled.get(prefix) ?? (count === parent.count || current.startsWith(prefix));
      rows.push({ id: folderId(prefix), name: prefix, label: prefix.slice(parent.prefix.length), depth, folder: { count, open } });
      if (open) visit(folder, depth + 1);
    }
    for (const name of parent.keys.sort(compare)) rows.push({ id: keyId(name), name, label: name, depth });
  }
  visit(root, 0);
  return rows;
}
