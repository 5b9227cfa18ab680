// CodeMirror with colours and completion, for commands and for Cypher.
import {
  acceptCompletion,
  autocompletion,
  type CompletionSource,
  completionStatus,
  moveCompletionSelection,
} from "@codemirror/autocomplete";
import { history, historyKeymap, insertNewline, standardKeymap } from "@codemirror/commands";
import { Decoration, EditorView, type KeyBinding, keymap, placeholder } from "@codemirror/view";

/** `kind` selects the CSS class token-<kind> in style.css. */
export interface Token {
  from: number;
  to: number;
  kind: string;
}

interface Options {
  label: string;
  placeholder: string;
  tokenize: (text: string) => Token[];
  complete: CompletionSource;
  keys?: KeyBinding[];
  aboveCursor?: boolean;
  onRun: () => void;
  onLine?: (line: string) => void;
}

/** Longer texts are not highlighted, because the whole text is tokenized again at each keystroke. */
const COLOURED_MAX = 50_000;

/** Tokenizes text with a pattern whose named groups are the token kinds. */
export const tokensOf = (pattern: RegExp, text: string, offset = 0): Token[] =>
  Array.from(text.matchAll(pattern), ({ 0: match, index, groups = {} }) => ({
    from: offset + index,
    to: offset + index + match.length,
    kind: Object.keys(groups).find((name) => groups[name] !== undefined) ?? "",
  })).filter(({ kind }) => kind);

export function setText(view: EditorView, text: string) {
  view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text }, selection: { anchor: view.state.toText(text).length } });
}

export function createEditor(parent: HTMLElement, options: Options): EditorView {
  const run = () => {
    options.onRun();
    return true;
  };
  // While the options are still being fetched, Tab must not move the focus out of the editor.
  const acceptFirst = (view: EditorView) =>
    acceptCompletion(view) || (moveCompletionSelection(true)(view) && acceptCompletion(view)) || completionStatus(view.state) !== null;
  const mark = ({ from, to, kind }: Token) => Decoration.mark({ class: `token-${kind}` }).range(from, to);
  return new EditorView({
    parent,
    extensions: [
      // No option is selected at first, so Enter runs what was typed.
      autocompletion({
        override: [options.complete],
        selectOnOpen: false,
        icons: false,
        aboveCursor: options.aboveCursor ?? false,
        interactionDelay: 0,
      }),
      keymap.of([
        { key: "Enter", run, shift: insertNewline },
        { key: "Mod-Enter", run },
        { key: "Tab", run: acceptFirst },
        ...(options.keys ?? []),
        ...standardKeymap,
        ...historyKeymap,
      ]),
      history(),
      EditorView.decorations.compute(["doc"], ({ doc }) =>
        Decoration.set(doc.length > COLOURED_MAX ? [] : options.tokenize(doc.toString()).map(mark), true),
      ),
      placeholder(options.placeholder),
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": options.label, tabindex: "0" }),
      EditorView.updateListener.of(({ state }) => options.onLine?.(state.doc.lineAt(state.selection.main.head).text)),
    ],
  });
}
