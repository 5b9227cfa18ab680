// The command line: CodeMirror with colours, completion and history.
import {
  acceptCompletion,
  autocompletion,
  type CompletionContext,
  type CompletionResult,
  moveCompletionSelection,
} from "@codemirror/autocomplete";
import { history as undoHistory, historyKeymap, insertNewline, standardKeymap } from "@codemirror/commands";
import { Decoration, EditorView, keymap, MatchDecorator, placeholder, ViewPlugin, type ViewUpdate } from "@codemirror/view";
import { commandDocs, docOfLine } from "../../lib/commandDocs";
import { history } from "./Connection";

const tokens = new MatchDecorator({
  regexp: /(^\s*[a-zA-Z][\w.]*)|("(?:\\.|[^"\\])*"?|'[^']*'?)|(?<=\s)-?[\d.]+(?=\s|$)/g,
  decoration: ([, command, quoted]) => Decoration.mark({ class: command ? "token-command" : quoted ? "token-string" : "token-number" }),
});

const highlighting = ViewPlugin.define(
  (view) => ({
    marks: tokens.createDeco(view),
    update(update: ViewUpdate) {
      this.marks = tokens.updateDeco(update, this.marks);
    },
  }),
  { decorations: (plugin) => plugin.marks },
);

async function complete({ state, pos, explicit }: CompletionContext): Promise<CompletionResult | null> {
  const docs = await commandDocs().catch(() => []);
  const typed = state.sliceDoc(state.doc.lineAt(pos).from, pos).trimStart();
  const doc = typed.includes(" ") ? docOfLine(docs, typed) : undefined;
  const word = doc ? typed.slice(typed.lastIndexOf(" ") + 1) : typed;
  if (!word && !explicit) return null;
  const options = doc
    ? [...new Set(doc.syntax.match(/\b[A-Z][A-Z_-]+\b/g))].map((label) => ({ label }))
    : docs.map(({ name, summary }) => ({ label: name, detail: summary }));
  return { from: pos - word.length, options: options.filter(({ label }) => label.startsWith(word.toUpperCase())) };
}

export function setText(view: EditorView, text: string) {
  view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text }, selection: { anchor: view.state.toText(text).length } });
  view.focus();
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

export function createEditor(parent: HTMLElement, onRun: () => void, onLine: (line: string) => void): EditorView {
  const run = () => {
    onRun();
    return true;
  };
  const acceptFirst = (view: EditorView) => acceptCompletion(view) || (moveCompletionSelection(true)(view) && acceptCompletion(view));
  return new EditorView({
    parent,
    extensions: [
      // No option is selected at first, so Enter runs what was typed.
      autocompletion({ override: [complete], selectOnOpen: false, icons: false, aboveCursor: true, interactionDelay: 0 }),
      keymap.of([
        { key: "Enter", run, shift: insertNewline },
        { key: "Mod-Enter", run },
        { key: "Tab", run: acceptFirst },
        ...historyKeys(),
        ...standardKeymap,
        ...historyKeymap,
      ]),
      undoHistory(),
      highlighting,
      placeholder("Type a command"),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": "Command", tabindex: "0" }),
      EditorView.updateListener.of(({ state }) => onLine(state.doc.lineAt(state.selection.main.head).text)),
    ],
  });
}
