// The parts of a JSON value. They stay text, as JSON.GET writes it, so that numbers keep their digits.
import type { Bytes } from "../../lib/bytes";
import { messageOf } from "../../lib/format";
import { changed, type Expectation } from "./edit";

export interface JsonNode {
  path: string;
  label: string;
  text: string;
}

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]/g;

/** Returns the children of an object or array, or undefined for any other value. */
export function childrenOf({ path, text }: JsonNode): JsonNode[] | undefined {
  if (!/^[[{]/.test(text)) return undefined;
  const children: JsonNode[] = [];
  let [depth, start, name] = [0, 1, ""];
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token === "[" || token === "{") depth++;
    if (token === "]" || token === "}") depth--;
    if (depth === 1 && token === ":") [name, start] = [text.slice(start, index), index + 1];
    if ((depth === 0 || (depth === 1 && token === ",")) && index > start) {
      const step = name || String(children.length);
      children.push({
        path: `${path}[${step}]`,
        label: name ? (JSON.parse(name) as string) || '""' : step,
        text: text.slice(start, index),
      });
      start = index + 1;
    }
  }
  return children;
}

export const unchanged = ({ path, text }: Pick<JsonNode, "path" | "text">): Expectation => ({
  otherwise: changed("value"),
  test: "redis.call('JSON.GET', KEYS[1], ARGV[1]) == ARGV[2]",
  seen: [path, `[${text}]`],
});

export const stillOfType = (path: string, type: string): Expectation => ({
  otherwise: changed("value"),
  test: "redis.call('JSON.TYPE', KEYS[1], ARGV[1])[1] == ARGV[2]",
  seen: [path, type],
});

export function checkedJson(text: Bytes): Bytes {
  if (typeof text !== "string") throw new Error("This is not JSON, because it is not UTF-8.");
  try {
    JSON.parse(text);
    return text;
  } catch (error) {
    throw new Error(`This is not JSON. Text needs double quotes, as in "a word". ${messageOf(error)}`, { cause: error });
  }
}
