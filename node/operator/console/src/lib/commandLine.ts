// Commands as redis-cli reads and writes them.
import { type Bytes, escapeBytes, unescapeBytes } from "./bytes";

export type Command = (Bytes | number)[];

/** Matches the prefix of a line that was copied from MONITOR, a redis-cli session or the manual. */
const PROMPT = /[ \t]*(?:\d+\.\d+ \[\d+ \S+\] |[\w.:-]*(?:\[\d+\])?> )?/y;
const COMMENT = /#.*/y;
const BLANKS = /(?:[^\S\n]|\\\r?\n)*/y;
const WORD = /([^\s"']*)(?:"([^"\\]*(?:\\.[^"\\]*)*)"|'((?:\\'|[^'])*)')?(?=\s|$)/sy;

/** Parses one command per line. A quoted argument may span lines, and a trailing " \" continues a command. */
export function parseCommands(source: string): Bytes[][] {
  const commands: Bytes[][] = [];
  let at = 0;
  const take = (pattern: RegExp) => {
    pattern.lastIndex = at;
    const match = pattern.exec(source);
    if (match) at = pattern.lastIndex;
    return match;
  };
  for (; at < source.length; at++) {
    const words: Bytes[] = [];
    [BLANKS, PROMPT, COMMENT, BLANKS].forEach(take);
    while (at < source.length && source[at] !== "\n") {
      const match = take(WORD);
      if (!match) throw new Error(`A quote is not closed, or no space follows it: ${source.slice(at, at + 40)}`);
      const [, bare = "", double, single = ""] = match;
      words.push(double === undefined ? bare + single.replaceAll("\\'", "'") : unescapeBytes(escapeBytes(bare) + double));
      take(BLANKS);
    }
    if (words.length) commands.push(words);
  }
  return commands;
}

function quote(word: Bytes | number): string {
  if (typeof word === "number") return String(word);
  const escaped = escapeBytes(word);
  return /^[^\s'\\]+$/.test(escaped) ? escaped : `"${escaped}"`;
}

export const formatCommand = (command: Command) => command.map(quote).join(" ");
