// Cypher for the editors: its colours, and completion from the schema of a graph.
import type { Completion } from "@codemirror/autocomplete";
import { tokensOf } from "../../ui/editor";
import { quoteName, type Schema } from "./cypher";

const words = (text: string) => text.split(/\s+/);
const KEYWORDS = words(`MATCH OPTIONAL WHERE RETURN WITH UNWIND ORDER BY SKIP LIMIT CREATE MERGE SET REMOVE DELETE DETACH CALL YIELD UNION
  ALL DISTINCT AS AND OR XOR NOT IN IS NULL TRUE FALSE STARTS ENDS CONTAINS CASE WHEN THEN ELSE END ASC DESC ON FOREACH INDEX FOR DROP EXISTS`);
const FUNCTIONS =
  words(`count sum avg min max collect id labels type properties keys size length nodes relationships startNode endNode coalesce
  head last range toString toInteger toFloat toLower toUpper trim split replace substring abs round date datetime timestamp shortestPath`);

const TOKENS = new RegExp(
  [
    String.raw`(?<comment>//.*|/\*[^]*?\*/)`,
    String.raw`(?<string>'(?:\\.|[^'\\])*'?|"(?:\\.|[^"\\])*"?)`,
    String.raw`(?<label>(?<!\{[^{}]{0,200})[:|](?:[\p{L}_][\p{L}\p{N}_]*|\x60[^\x60]*\x60))`,
    String.raw`(?<property>\.[\p{L}_][\p{L}\p{N}_]*|\$\w+)`,
    String.raw`(?<command>(?:${KEYWORDS.join("|")})\b)`,
    String.raw`(?<call>\w+(?=\())`,
    String.raw`(?<number>\d+(?:\.\d+)?)`,
    String.raw`[\p{L}\p{N}_]+`,
  ].join("|"),
  "giu",
);

export const cypherTokens = (text: string, offset = 0) => tokensOf(TOKENS, text, offset);

/** The innermost bracket that is still open. */
function openBracket(text: string): string | undefined {
  const open: string[] = [];
  for (const [char] of text.replace(/'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"/g, "").matchAll(/[()[\]{}]/g))
    if ("([{".includes(char)) open.push(char);
    else open.pop();
  return open.at(-1);
}

/** Returns the completions at the end of `typed`. `length` is the length of the partial word that they replace. */
export function completeCypher(typed: string, schema: Schema, explicit: boolean): { length: number; options: Completion[] } | undefined {
  const last = cypherTokens(typed).at(-1);
  if (last?.to === typed.length && ["string", "comment"].includes(last.kind)) return undefined;
  const names = (all: string[], detail: string) => all.map((name) => ({ label: name, apply: quoteName(name), detail }));
  const plain = (all: string[], detail?: string) => all.map((label) => ({ label, detail }));
  const procedure = /\bcall\s+([\w.]*)$/i.exec(typed)?.[1];
  if (procedure !== undefined) return { length: procedure.length, options: plain(schema.procedures, "procedure") };
  const length = /[\p{L}\p{N}_]*$/u.exec(typed.slice(-100))?.[0].length ?? 0;
  const before = typed.slice(0, typed.length - length).trimEnd();
  const [mark = "", bracket] = [before.at(-1), openBracket(before)];
  if (mark === "." || (bracket === "{" && "{,".includes(mark))) return { length, options: names(schema.properties, "property") };
  if (bracket === "[" && ":|".includes(mark)) return { length, options: names(schema.types, "type") };
  if (bracket !== "{" && mark === ":") return { length, options: names(schema.labels, "label") };
  // Do not complete a single letter unless asked to: it is usually a variable.
  return length > 1 || explicit ? { length, options: [...plain(KEYWORDS), ...plain(FUNCTIONS, "function")] } : undefined;
}
