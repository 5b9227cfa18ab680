// A text area for any bytes, inside a Form.
import { useState } from "react";
import { type Bytes, display, escapeBytes, fromHex, isPlainText, toHex, unescapeBytes } from "../../lib/bytes";
import { indentJson, messageOf } from "../../lib/format";
import { LinkButton, Problem, Segments } from "../../ui/basics";
import type { Item } from "./collections";

const ENCODINGS = {
  Text: { write: display, read: (text: string): Bytes => text },
  Escaped: { write: escapeBytes, read: unescapeBytes },
  Hex: { write: toHex, read: fromHex },
};
type Encoding = keyof typeof ENCODINGS;

/** Returns the bytes that were entered in the inputs with these labels. */
export function readValues(value: (name: string) => string, labels: string[]): Item {
  const [first = "", second = ""] = labels.map((label) => ENCODINGS[value(`${label} encoding`) as Encoding].read(value(label)));
  return [first, second];
}

interface Props {
  label: string;
  initial?: Bytes;
  rows?: number;
  readOnly?: boolean;
}

export function ValueInput({ label, initial = "", rows = 2, readOnly }: Props) {
  const [encoding, setEncoding] = useState<Encoding>(isPlainText(initial) ? "Text" : "Escaped");
  const [text, setText] = useState(() => display(initial));
  const [error, setError] = useState("");
  function rewrite(change: () => string) {
    try {
      setText(change());
      setError("");
    } catch (failure) {
      setError(messageOf(failure));
    }
  }
  function convert(to: Encoding): string {
    const value = ENCODINGS[encoding].read(text);
    if (to === "Text" && !isPlainText(value)) throw new Error("These bytes are not plain text: editing them as text would change them.");
    setEncoding(to);
    return ENCODINGS[to].write(value);
  }
  return (
    <div className="field">
      <div className="toolbar">
        <span className="grow">{label}</span>
        {encoding === "Text" && /^\s*[[{]/.test(text) && (
          <LinkButton onClick={() => rewrite(() => indentJson(text))}>Format JSON</LinkButton>
        )}
        <Segments label="Encoding" options={["Text", "Escaped", "Hex"]} value={encoding} onChange={(to) => rewrite(() => convert(to))} />
      </div>
      <textarea
        name={label}
        aria-label={label}
        rows={rows}
        value={text}
        readOnly={readOnly}
        spellCheck={false}
        onChange={(event) => setText(event.target.value)}
      />
      <input type="hidden" name={`${label} encoding`} value={encoding} />
      {error && <Problem>{error}</Problem>}
    </div>
  );
}
