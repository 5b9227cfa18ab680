// RESP3 replies in the JSON form of the admin port (docs/reference/admin-port.md), and ways to read them.
import { type Bytes, display } from "./bytes";

export type Reply =
  | Bytes
  | number
  | boolean
  | null
  | Reply[]
  | { status: string }
  | { error: string }
  | { integer: string }
  | { double: string }
  | { set: Reply[] }
  | { map: [Reply, Reply][] };
type Maybe = Reply | undefined;

export const has = <K extends string>(reply: Maybe, tag: K): reply is Extract<Reply, Record<K, unknown>> =>
  typeof reply === "object" && reply !== null && Object.hasOwn(reply, tag);

export const isNested = (reply: Maybe) => Array.isArray(reply) || has(reply, "set") || has(reply, "map");

export const list = (reply: Maybe): Reply[] => (Array.isArray(reply) ? reply : has(reply, "set") ? reply.set : []);

/** Returns the name/value pairs of a map reply, or of an array in which names and values alternate. */
export function pairs(reply: Maybe): [Reply, Reply][] {
  if (!Array.isArray(reply)) return has(reply, "map") ? reply.map : [];
  return Array.from({ length: reply.length >> 1 }, (_, i) => [reply[2 * i] ?? null, reply[2 * i + 1] ?? null]);
}

/** Converts a map reply to an object. The object has no prototype, because a user's field may be named "constructor". */
export const record = (reply: Maybe): Record<string, Reply> =>
  Object.setPrototypeOf(Object.fromEntries(pairs(reply).map(([name, value]) => [text(name), value])), null);

export function text(reply: Maybe): string {
  if (reply === null || reply === undefined) return "";
  if (typeof reply === "number" || typeof reply === "boolean") return String(reply);
  if (typeof reply === "string" || "base64" in reply) return display(reply);
  if (Array.isArray(reply) || "set" in reply) return `[${list(reply).map(text).join(", ")}]`;
  if ("map" in reply) return `{${reply.map.map(([name, value]) => `${text(name)}: ${text(value)}`).join(", ")}}`;
  return Object.values(reply).join();
}

export const bytes = (reply: Maybe): Bytes => (typeof reply === "string" || has(reply, "base64") ? reply : text(reply));
export const num = (reply: Maybe) => Number(text(reply));
export const lines = (reply: Maybe) => (typeof reply === "string" ? reply : text(reply)).split(/\r?\n/).filter(Boolean);
