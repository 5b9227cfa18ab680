// Edits a JSON document, or the value at one of its paths. The JSON is kept as text throughout, so that numbers keep all their digits.
import { useState } from "react";
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { indentJson, plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, num } from "../../lib/reply";
import { Empty, Loaded, QueryBar } from "../../ui/basics";
import { Form, toast } from "../../ui/dialogs";
import { edit } from "./edit";
import { checkedJson, unchanged } from "./json";
import { JsonTree } from "./JsonTree";
import { EDITABLE_BYTES, readType } from "./readJson";
import { readValues, ValueInput } from "./ValueInput";

/** `found` is the array of all matches, as text; it is missing if they are too large. `large` is then the only match. */
async function read(name: Bytes, path: string) {
  if (!path.startsWith("$")) throw new Error("A path begins with $, as in $.items[0].");
  const sizes = list(await call("JSON.DEBUG", "MEMORY", name, path)).map(num);
  const total = sizes.reduce((sum, each) => sum + each, 0);
  const found = total > EDITABLE_BYTES ? undefined : await call("JSON.GET", name, path);
  const isOneLarge = total > EDITABLE_BYTES && sizes.length === 1;
  const large = isOneLarge ? { path, label: path, type: await readType(name, path), bytes: total } : undefined;
  return { path, matches: sizes.length, total, large, found: typeof found === "string" ? found : undefined };
}

export function JsonEditor({ name, onEdit }: { name: Bytes; onEdit: () => void }) {
  const [typed, setTyped] = useState("$");
  const [edits, setEdits] = useState(0);
  const query = useQuery(() => read(name, typed), [name, typed]);
  function saved() {
    toast("Saved");
    query.reload();
    setEdits((n) => n + 1);
    onEdit();
  }
  const save = (path: string, text: string, value: Bytes) =>
    edit(name, [["JSON.SET", name, path, checkedJson(value)]], unchanged({ path, text })).then(saved);
  return (
    <>
      <div className="toolbar">
        <QueryBar label="Path" initial="$" action="Open" onSubmit={(path) => setTyped(path.trim() || "$")} />
      </div>
      <Loaded query={query}>
        {({ path, matches, total, large, found }) =>
          large ? (
            <>
              <JsonTree name={name} node={large} edits={edits} onEdit={saved} />
              <p>{size(total)} are too much to edit as text. Use the tree, or open a path within the value.</p>
            </>
          ) : found === undefined ? (
            <Empty title={`${plural(matches, "value")} of ${size(total)} are too much to show`}>Open a narrower path.</Empty>
          ) : (
            <>
              {matches === 1 && /^\[[[{]/.test(found) && (
                <JsonTree name={name} node={{ path, label: path, text: found.slice(1, -1) }} edits={edits} onEdit={saved} />
              )}
              <Form
                key={path + found}
                action="Save"
                disabled={matches !== 1 || query.loading}
                onSubmit={(field) => save(path, found.slice(1, -1), readValues(field, ["Value"])[0])}
              >
                <ValueInput
                  label="Value"
                  initial={indentJson(matches === 1 ? found.slice(1, -1) : found)}
                  rows={12}
                  readOnly={matches !== 1}
                />
                <p>
                  {matches === 1 ? "Saving keeps the TTL." : `The path has ${plural(matches, "value")}. A path with one can be edited.`}
                </p>
              </Form>
            </>
          )
        }
      </Loaded>
    </>
  );
}
