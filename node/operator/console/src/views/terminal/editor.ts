// The command line: colours, history, and completion of commands, keys, indexes, fields and Cypher.
import type { Completion, CompletionContext, CompletionResult } from "@codemirror/autocomplete";
import type { EditorView } from "@codemirror/view";
import { call } from "../../lib/api";
import { type Bytes, display, prefixPattern, toRaw } from "../../lib/bytes";
import { type CommandDoc, commandDocs, docOfLine } from "../../lib/commandDocs";
import { formatCommand, parseCommands } from "../../lib/commandLine";
import { scanPage } from "../../lib/keys";
import { bytes, list } from "../../lib/reply";
import { createEditor, setText, type Token, tokensOf } from "../../ui/editor";
import { readSchema } from "../graph/cypher";
import { completeCypher, cypherTokens } from "../graph/language";
import { describeIndex } from "../search/indexes";
import { history } from "./Connection";

const TOKENS = /(?<command>(?<=^[ \t]*)[a-zA-Z][\w.]*)|(?<string>"(?:\\.|[^"\\])*"?|'[^']*'?)|(?<number>(?<=\s)-?[\d.]+(?=\s|$))/gm;
const BEFORE_CYPHER = /(?:^|\n)[ \t]*graph\.(?:query|ro_query|explain|profile)[ \t]+("[^"]*"|\S+)[ \t]+/i;
const SCANS_MAX = 10;
const KEYS_MAX = 50;

/** The quoted argument of a GRAPH command is highlighted as Cypher. */
function tokenize(text: string): Token[] {
  return tokensOf(TOKENS, text).flatMap((token) => {
    const line = text.slice(text.lastIndexOf("\n", token.from) + 1, token.from);
    if (token.kind !== "string" || BEFORE_CYPHER.exec(line)?.[0] !== line) return [token];
    return cypherTokens(text.slice(token.from + 1, token.to).replace(/["']$/, ""), token.from + 1);
  });
}

/** Completion must stay quick, so in a large database it sees only the first keys. */
async function keysLike(start: string, context: CompletionContext): Promise<Bytes[]> {
  const keys: Bytes[] = [];
  for (let cursor = "0", scans = 0; scans < SCANS_MAX && keys.length < KEYS_MAX && !context.aborted; scans++) {
    const page = await scanPage(cursor, prefixPattern(toRaw(start)));
    keys.push(...page.keys);
    if ((cursor = page.cursor) === "0") break;
  }
  return keys.slice(0, KEYS_MAX);
}

async function namesFor(doc: CommandDoc, typed: string, word: string, context: CompletionContext): Promise<Completion[]> {
  const place = typed.split(/\s+/).length - doc.name.split(" ").length - 1;
  const last = doc.leading.at(-1);
  const argument = doc.leading[place] ?? (last?.repeats ? last : undefined);
  const options = (names: Bytes[], detail: string) => names.map((name) => ({ label: display(name), apply: formatCommand([name]), detail }));
  if (argument?.name === "index-name") return options(list(await call("FT._LIST")).map(bytes), "index");
  if (argument?.isKey && doc.name.startsWith("GRAPH.")) return options(list(await call("GRAPH.LIST")).map(bytes), "graph");
  if (argument?.isKey) return options(await keysLike(word, context), "key");
  const keywords = [...new Set(doc.syntax.match(/\b[A-Z][A-Z_-]+\b/g))];
  return keywords.filter((label) => label.startsWith(word.toUpperCase())).map((label) => ({ label }));
}

async function complete(context: CompletionContext): Promise<CompletionResult | null> {
  const { state, pos, explicit } = context;
  const typed = state.sliceDoc(state.doc.lineAt(pos).from, pos).trimStart();
  const inGraph = BEFORE_CYPHER.exec(typed);
  if (inGraph && /^("[^"]*|'[^']*)$/.test(typed.slice(inGraph[0].length))) {
    const found = completeCypher(
      typed.slice(inGraph[0].length + 1),
      await readSchema(parseCommands(inGraph[1] ?? "")[0]?.[0] ?? ""),
      explicit,
    );
    return found ? { from: pos - found.length, options: found.options } : null;
  }
  const [, index, field] = /^ft\.\w+\s+(\S+)\s.*@(\w*)$/i.exec(typed) ?? [];
  if (index && field !== undefined)
    return {
      from: pos - field.length,
      options: (await describeIndex(index)).fields.map(({ name, type }) => ({ label: name, detail: type })),
    };
  const docs = await commandDocs();
  const doc = typed.includes(" ") ? docOfLine(docs, typed) : undefined;
  const word = doc ? typed.slice(typed.lastIndexOf(" ") + 1) : typed;
  if (!word && !explicit) return null;
  const commands = docs
    .filter(({ name }) => name.startsWith(word.toUpperCase()))
    .map(({ name, summary }) => ({ label: name, detail: summary }));
  return { from: pos - word.length, options: doc ? await namesFor(doc, typed, word, context) : commands };
}

/** Up and down walk through the history while the editor holds one line. */
function historyKeys() {
  let draft = "";
  const step = (by: number) => (view: EditorView) => {
    if (view.state.doc.lines > 1) return false;
    const at = history.get().indexOf(view.state.doc.toString());
    if (at < 0) draft = view.state.doc.toString();
    const line = at + by < 0 ? draft : history.get()[at + by];
    if (line !== undefined) setText(view, line);
    return true;
  };
  return [
    { key: "ArrowUp", run: step(1) },
    { key: "ArrowDown", run: step(-1) },
  ];
}

export const createCommandLine = (parent: HTMLElement, onRun: () => void, onLine: (line: string) => void) =>
  createEditor(parent, {
    label: "Command",
    placeholder: "Type a command",
    tokenize,
    // A name that does not exist, or that the user may not list, just has no completion.
    complete: (context) => complete(context).catch(() => null),
    keys: historyKeys(),
    aboveCursor: true,
    onRun,
    onLine,
  });
