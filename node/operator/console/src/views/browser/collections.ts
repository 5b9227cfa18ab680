// How each type of collection is read in pages and changed. One editor serves them all: a new type is an entry here.
import { call, callAll } from "../../lib/api";
import { type Bytes, display, fromRaw, toRaw } from "../../lib/bytes";
import { type Command, formatCommand, parseCommands } from "../../lib/commandLine";
import { placeOf } from "../../lib/decode";
import { timestamp } from "../../lib/format";
import { bytes, list, num, pairs, text } from "../../lib/reply";

/** Up to two values: a field and its value, a member and its score, and so on. */
export type Item = [Bytes, Bytes];

export interface Page {
  items: Item[];
  next?: Bytes;
  ttls?: number[];
}

export interface Collection {
  noun: string;
  lengthCommand: string;
  /** If lengthCommand replies with a map: the field that holds the length. */
  lengthField?: string;
  columns: string[];
  /** Returns an extra column that interprets the items of a page. */
  note?: (items: Item[]) => { title: string; cells: (string | undefined)[] } | undefined;
  /** Whether `read` takes a pattern. */
  searchable?: boolean;
  /** The labels of the normal and the reverse order, if `read` supports both. */
  orders?: [string, string];
  read: (key: Bytes, cursor: Bytes | undefined, pattern: string, isReversed: boolean) => Promise<Page>;
  /** A Lua expression that is true if the item is unchanged since it was read; see edit.ts. */
  unchanged: string;
  /** The labels of the inputs for a new item. */
  inputs: string[];
  /** Builds the command that adds an item. A reply of 0 means that the item already existed. */
  add: (key: Bytes, values: Item) => Command;
  /** A Lua expression that is true if the item does not exist yet. Needed only if `add` would overwrite it. */
  absent?: string;
  /** Builds the commands that replace the value in an item's last column. */
  update?: (key: Bytes, item: Item, value: Bytes) => Command[];
  remove: (key: Bytes, item: Item) => Command[];
}

const PAGE = 100;
const EMPTY_SCANS_MAX = 50;

const reading = (command: string) => `redis.call('${command}', KEYS[1], ARGV[1])`;
/** A Lua test that compares numerically too, because one number can be written in several ways. */
const isSameNumber = (read: string) => `(function(now) return now == ARGV[2] or (tonumber(now) or 0/0) == tonumber(ARGV[2]) end)(${read})`;
const SAMPLE = "(redis.call('TS.RANGE', KEYS[1], ARGV[1], ARGV[1])[1] or {0, {}})[2]";

const LAST_INDEX = "18446744073709551614";

async function scanItems(command: string, key: Bytes, cursor: Bytes = "0", pattern = ""): Promise<Page> {
  for (let tries = 1; ; tries++) {
    const [next, found] = list(await call(command, key, cursor, "MATCH", pattern || "*", "COUNT", pattern ? 10 * PAGE : PAGE));
    const items = (command === "SSCAN" ? list(found).map((member) => [member]) : pairs(found)).map(([a, b]): Item => [bytes(a), bytes(b)]);
    cursor = text(next);
    if (cursor === "0") return { items };
    if (items.length || tries === EMPTY_SCANS_MAX) return { items, next: cursor };
  }
}

/** Ranges are read with one item more than a page. That extra item gives the cursor of the next page. */
function rangePage(items: Item[], cursorOf: (first: Item) => Bytes = ([name]) => name): Page {
  const extra = items[PAGE];
  return { items: items.slice(0, PAGE), next: extra && cursorOf(extra) };
}

export const COLLECTIONS: Record<string, Collection> = {
  hash: {
    noun: "field",
    lengthCommand: "HLEN",
    columns: ["Field", "Value"],
    inputs: ["Field", "Value"],
    searchable: true,
    async read(key, cursor, pattern) {
      const page = await scanItems("HSCAN", key, cursor, pattern);
      const fields = page.items.map(([field]) => field);
      return { ...page, ttls: fields.length ? list(await call("HPTTL", key, "FIELDS", fields.length, ...fields)).map(num) : [] };
    },
    unchanged: `${reading("HGET")} == ARGV[2]`,
    add: (key, [field, value]) => ["HSETNX", key, field, value],
    update: (key, [field], value) => [["HSETEX", key, "KEEPTTL", "FIELDS", 1, field, value]],
    remove: (key, [field]) => [["HDEL", key, field]],
  },
  list: {
    noun: "element",
    lengthCommand: "LLEN",
    columns: ["Index", "Element"],
    inputs: ["Element"],
    async read(key, cursor = "0") {
      const elements = list(await call("LRANGE", key, cursor, Number(cursor) + PAGE));
      return rangePage(elements.map((element, i) => [String(Number(cursor) + i), bytes(element)]));
    },
    unchanged: `${reading("LINDEX")} == ARGV[2]`,
    add: (key, [element]) => ["RPUSH", key, element],
    update: (key, [index], value) => [["LSET", key, index, value]],
    // No command removes by index, so overwrite the element with a unique value and then remove that value.
    remove(key, [index]) {
      const unique = `removed-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
      return [
        ["LSET", key, index, unique],
        ["LREM", key, 1, unique],
      ];
    },
  },
  set: {
    noun: "member",
    lengthCommand: "SCARD",
    columns: ["Member"],
    inputs: ["Member"],
    searchable: true,
    read: (key, cursor, pattern) => scanItems("SSCAN", key, cursor, pattern),
    unchanged: `${reading("SISMEMBER")} == 1`,
    add: (key, [member]) => ["SADD", key, member],
    // Add the new member first: if the set became empty even briefly, it would lose its TTL.
    update: (key, [member], value) =>
      toRaw(member) === toRaw(value)
        ? []
        : [
            ["SADD", key, value],
            ["SREM", key, member],
          ],
    remove: (key, [member]) => [["SREM", key, member]],
  },
  zset: {
    noun: "member",
    lengthCommand: "ZCARD",
    columns: ["Member", "Score"],
    inputs: ["Member", "Score"],
    // Nothing marks a sorted set that GEOADD has made, so guess from the scores: others are seldom integers this large.
    note: (items) =>
      items.every(([, score]) => Number(score) > 2 ** 44 && placeOf(Number(score)))
        ? { title: "As a place (longitude, latitude)", cells: items.map(([, score]) => placeOf(Number(score))) }
        : undefined,
    searchable: true,
    orders: ["Lowest first", "Highest first"],
    async read(key, cursor = "0", pattern, isReversed) {
      if (pattern) return scanItems("ZSCAN", key, cursor, pattern);
      const end = Number(cursor) + PAGE;
      const members = list(await call("ZRANGE", key, cursor, end, ...(isReversed ? ["REV"] : []), "WITHSCORES")).map(list);
      return rangePage(
        members.map(([member, score]) => [bytes(member), text(score)]),
        () => String(end),
      );
    },
    unchanged: isSameNumber(reading("ZSCORE")),
    add: (key, [member, score]) => ["ZADD", key, "NX", display(score).trim(), member],
    update: (key, [member], score) => [["ZADD", key, display(score).trim(), member]],
    remove: (key, [member]) => [["ZREM", key, member]],
  },
  stream: {
    noun: "entry",
    lengthCommand: "XLEN",
    columns: ["ID", "Fields and values"],
    inputs: ["Fields and values"],
    async read(key, cursor = "+") {
      const entries = list(await call("XREVRANGE", key, cursor, "-", "COUNT", PAGE + 1)).map(list);
      return rangePage(entries.map(([id, fields]) => [text(id), formatCommand(list(fields).map(bytes))]));
    },
    unchanged: "#redis.call('XRANGE', KEYS[1], ARGV[1], ARGV[1]) == 1",
    add: (key, [fields]) => ["XADD", key, "*", ...parseCommands(display(fields)).flat()],
    remove: (key, [id]) => [["XDEL", key, id]],
  },
  vectorset: {
    noun: "element",
    lengthCommand: "VCARD",
    columns: ["Element", "Attributes"],
    inputs: ["Element", "Vector"],
    async read(key, cursor = "-") {
      const names = list(await call("VRANGE", key, cursor, "+", PAGE + 1)).map(bytes);
      const attributes = await callAll(names.map((name) => ["VGETATTR", key, name]));
      return rangePage(
        names.map((name, i) => [name, bytes(attributes[i])]),
        ([name]) => fromRaw(`[${toRaw(name)}`),
      );
    },
    unchanged: `${reading("VISMEMBER")} == 1 and (${reading("VGETATTR")} or '') == ARGV[2]`,
    absent: `${reading("VISMEMBER")} == 0`,
    add(key, [name, vector]) {
      const values = display(vector).match(/[^\s,[\]]+/g) ?? [];
      return ["VADD", key, "VALUES", values.length, ...values, name];
    },
    update: (key, [name], attributes) => [["VSETATTR", key, name, attributes]],
    remove: (key, [name]) => [["VREM", key, name]],
  },
  array: {
    noun: "element",
    lengthCommand: "ARCOUNT",
    columns: ["Index", "Value"],
    inputs: ["Index", "Value"],
    async read(key, cursor = "0") {
      const found = list(await call("ARSCAN", key, cursor, LAST_INDEX, "LIMIT", PAGE + 1)).map(list);
      return rangePage(found.map(([index, value]) => [text(index), bytes(value)]));
    },
    unchanged: `${reading("ARGET")} == ARGV[2]`,
    absent: `not ${reading("ARGET")}`,
    add: (key, [index, value]) => ["ARSET", key, index, value],
    update: (key, [index], value) => [["ARSET", key, index, value]],
    remove: (key, [index]) => [["ARDEL", key, index]],
  },
  "TSDB-TYPE": {
    noun: "sample",
    lengthCommand: "TS.INFO",
    lengthField: "totalSamples",
    columns: ["Time", "Value"],
    inputs: ["Time in Unix milliseconds, or * for now", "Value"],
    note: (items) => ({ title: "Local time", cells: items.map(([time]) => timestamp(Number(time))) }),
    async read(key, cursor = "+") {
      const samples = list(await call("TS.REVRANGE", key, "-", cursor, "COUNT", PAGE + 1)).map(list);
      return rangePage(samples.map(([time, value]) => [text(time), text(value)]));
    },
    unchanged: isSameNumber(`string.lower(${SAMPLE}.ok or '')`),
    add: (key, [time, value]) => ["TS.ADD", key, display(time).trim() || "*", display(value).trim()],
    update: (key, [time], value) => [["TS.ADD", key, time, display(value).trim(), "ON_DUPLICATE", "LAST"]],
    remove: (key, [time]) => [["TS.DEL", key, time, time]],
  },
};
