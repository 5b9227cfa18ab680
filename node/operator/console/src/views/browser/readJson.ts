// Reads a JSON document piece by piece, so that the cost of showing it does not depend on its size.
import { call, callAll } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { count } from "../../lib/format";
import { list, num, type Reply, text } from "../../lib/reply";
import type { JsonNode } from "./json";

export const EDITABLE_BYTES = 512 * 1024;
export const CHILDREN_AT_ONCE = 100;
/** A child up to this size is read together with its siblings. */
const SMALL_BYTES = EDITABLE_BYTES / CHILDREN_AT_ONCE;
/** The names of an object's members come in one reply. */
const MEMBERS_MAX = 100_000;

/** A value of which only the type and the size have been read. */
export interface UnreadNode extends Omit<JsonNode, "text"> {
  type: string;
  bytes: number;
}

const firstMatch = (reply: Reply | undefined): string => (Array.isArray(reply) ? firstMatch(reply[0]) : text(reply));

/** JSON.GET replies with the array of all matches. This returns the text of the only one. */
const onlyMatch = (reply: Reply | undefined) => (typeof reply === "string" ? reply.slice(1, -1) : "");

export const readType = async (name: Bytes, path: string) => firstMatch(await call("JSON.TYPE", name, path));

export async function readNode(name: Bytes, { path, label }: UnreadNode): Promise<JsonNode> {
  return { path, label, text: onlyMatch(await call("JSON.GET", name, path)) };
}

/** Returns the number of children, and the paths of one page of them. */
async function listChildren(name: Bytes, { path, type }: UnreadNode, start: number) {
  const total = Number(firstMatch(await call(type === "array" ? "JSON.ARRLEN" : "JSON.OBJLEN", name, path)));
  if (type === "array") {
    const indexes = Array.from({ length: Math.min(CHILDREN_AT_ONCE, total - start) }, (_, i) => String(start + i));
    return { total, places: indexes.map((index) => ({ path: `${path}[${index}]`, label: index })) };
  }
  if (total > MEMBERS_MAX) throw new Error(`${count(total)} members are too many to list. Open one by its path.`);
  const names = list(list(await call("JSON.OBJKEYS", name, path))[0]).slice(start, start + CHILDREN_AT_ONCE);
  const places = names.map((member) => ({ path: `${path}[${JSON.stringify(member)}]`, label: text(member) || '""' }));
  return { total, places };
}

/** Reads one page of the children of an object or array. Large children stay unread. */
export async function readChildren(name: Bytes, node: UnreadNode, start: number) {
  const { total, places } = await listChildren(name, node, start);
  const sizes = (await callAll(places.map(({ path }) => ["JSON.DEBUG", "MEMORY", name, path]))).map((reply) => num(list(reply)[0]));
  const isSmall = (i: number) => (sizes[i] ?? 0) <= SMALL_BYTES;
  const replies = await callAll(places.map(({ path }, i): Command => [isSmall(i) ? "JSON.GET" : "JSON.TYPE", name, path]));
  const children = places.map((place, i): JsonNode | UnreadNode =>
    isSmall(i) ? { ...place, text: onlyMatch(replies[i]) } : { ...place, type: firstMatch(replies[i]), bytes: sizes[i] ?? 0 },
  );
  return { total, children };
}
