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
  /** The field of that command's reply that has the length, if the reply is a map. */
  lengthField?: string;
  columns: string[];
  /** A further column that says what the items of a page mean. */
  note?: (items: Item[]) => { title: string; cells: (string | undefined)[] } | undefined;
  /** Whether `read` takes a pattern. */
  searchable?: boolean;
  read: (key: Bytes, cursor: Bytes | undefined, pattern: string) => Promise<Page>;
  /** What a new item is asked for. */
  inputs: string[];
  /** A reply of 0 says that the item was there. */
  add: (key: Bytes, values: Item) => Command;
  /** Replaces the last column, in a transaction. */
  update?: (key: Bytes, item: Item, value: Bytes) => Command[];
  remove: (key: Bytes, item: Item) => Command;
}

const PAGE = 100;
const EMPTY_SCANS_MAX = 50;

// An index means another element once somebody pushes or pops, so these scripts compare before they write.
const IF_UNCHANGED =
  "if redis.call('LINDEX', KEYS[1], ARGV[1]) ~= ARGV[2] then return redis.error_reply('ERR the list has changed: refresh it') end";
const LIST_SET = `${IF_UNCHANGED} redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])`;
const LIST_REMOVE = `${LIST_SET} redis.call('LREM', KEYS[1], 1, ARGV[3])`;

const LAST_INDEX = "18446744073709551614";
const ARRAY_ADD = "if redis.call('ARGET', KEYS[1], ARGV[1]) then return 0 end return redis.call('ARSET', KEYS[1], ARGV[1], ARGV[2])";

async function scanItems(command: string, key: Bytes, cursor: Bytes = "0", pattern = ""): Promise<Page> {
  for (let tries = 1; ; tries++) {
    const [next, found] = list(await call(command, key, cursor, "MATCH", pattern || "*", "COUNT", pattern ? 10 * PAGE : PAGE));
    const items = (command === "SSCAN" ? list(found).map((member) => [member]) : pairs(found)).map(([a, b]): Item => [bytes(a), bytes(b)]);
    cursor = text(next);
    if (cursor === "0") return { items };
    if (items.length || tries === EMPTY_SCANS_MAX) return { items, next: cursor };
  }
}

/** Ranges are read with one item more than a page: where that one is, the next page begins. */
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
    add: (key, [field, value]) => ["HSETNX", key, field, value],
    update: (key, [field], value) => [["HSETEX", key, "KEEPTTL", "FIELDS", 1, field, value]],
    remove: (key, [field]) => ["HDEL", key, field],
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
    add: (key, [element]) => ["RPUSH", key, element],
    update: (key, item, value) => [["EVAL", LIST_SET, 1, key, ...item, value]],
    remove: (key, item) => ["EVAL", LIST_REMOVE, 1, key, ...item, `removed-${crypto.getRandomValues(new Uint32Array(4)).join("-")}`],
  },
  set: {
    noun: "member",
    lengthCommand: "SCARD",
    columns: ["Member"],
    inputs: ["Member"],
    searchable: true,
    read: (key, cursor, pattern) => scanItems("SSCAN", key, cursor, pattern),
    add: (key, [member]) => ["SADD", key, member],
    // Adds first: a set that is empty for a moment loses its TTL.
    update: (key, [member], value) =>
      toRaw(member) === toRaw(value)
        ? []
        : [
            ["SADD", key, value],
            ["SREM", key, member],
          ],
    remove: (key, [member]) => ["SREM", key, member],
  },
  zset: {
    noun: "member",
    lengthCommand: "ZCARD",
    columns: ["Member", "Score"],
    inputs: ["Member", "Score"],
    // Nothing marks a set that GEOADD has made, but other scores are seldom whole numbers of this size.
    note: (items) =>
      items.every(([, score]) => Number(score) > 2 ** 44 && placeOf(Number(score)))
        ? { title: "As a place (longitude, latitude)", cells: items.map(([, score]) => placeOf(Number(score))) }
        : undefined,
    searchable: true,
    async read(key, cursor = "0", pattern) {
      if (pattern) return scanItems("ZSCAN", key, cursor, pattern);
      const end = Number(cursor) + PAGE;
      const members = list(await call("ZRANGE", key, cursor, end, "WITHSCORES")).map(list);
      return rangePage(
        members.map(([member, score]) => [bytes(member), text(score)]),
        () => String(end),
      );
    },
    add: (key, [member, score]) => ["ZADD", key, "NX", display(score).trim(), member],
    update: (key, [member], score) => [["ZADD", key, display(score).trim(), member]],
    remove: (key, [member]) => ["ZREM", key, member],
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
    add: (key, [fields]) => ["XADD", key, "*", ...parseCommands(display(fields)).flat()],
    remove: (key, [id]) => ["XDEL", key, id],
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
    add(key, [name, vector]) {
      const values = display(vector).match(/[^\s,[\]]+/g) ?? [];
      return ["VADD", key, "VALUES", values.length, ...values, name];
    },
    update: (key, [name], attributes) => [["VSETATTR", key, name, attributes]],
    remove: (key, [name]) => ["VREM", key, name],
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
    add: (key, [index, value]) => ["EVAL", ARRAY_ADD, 1, key, index, value],
    update: (key, [index], value) => [["ARSET", key, index, value]],
    remove: (key, [index]) => ["ARDEL", key, index],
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
    add: (key, [time, value]) => ["TS.ADD", key, display(time).trim() || "*", display(value).trim()],
    update: (key, [time], value) => [["TS.ADD", key, time, display(value).trim(), "ON_DUPLICATE", "LAST"]],
    remove: (key, [time]) => ["TS.DEL", key, time, time],
  },
};
