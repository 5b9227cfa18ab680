// A JSON document, or the value at one of its paths. It stays text all the way, so that numbers keep their digits.
import { useState } from "react";
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { indentJson, plural, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { list, num } from "../../lib/reply";
import { Empty, Loaded, QueryBar } from "../../ui/basics";
import { Form, toast } from "../../ui/dialogs";
import { readValues, ValueInput } from "./ValueInput";

const EDITABLE_BYTES = 512 * 1024;
const SET_IF_UNCHANGED =
  "if redis.call('JSON.GET', KEYS[1], ARGV[1]) ~= ARGV[2] then " +
  "return redis.error_reply('ERR the value has changed since it was opened: copy your text, then refresh') end " +
  "return redis.call('JSON.SET', KEYS[1], ARGV[1], ARGV[3])";

/** `found` is the array of all matches, as text; it is missing if they are too large. */
async function read(name: Bytes, path: string) {
  if (!path.startsWith("$")) throw new Error("A path begins with $, as in $.items[0].");
  const sizes = list(await call("JSON.DEBUG", "MEMORY", name, path)).map(num);
  const total = sizes.reduce((sum, each) => sum + each, 0);
  const found = total > EDITABLE_BYTES ? undefined : await call("JSON.GET", name, path);
  return { path, matches: sizes.length, total, found: typeof found === "string" ? found : undefined };
}

export function JsonEditor({ name, onEdit }: { name: Bytes; onEdit: () => void }) {
  const [typed, setTyped] = useState("$");
  const query = useQuery(() => read(name, typed), [name, typed]);
  async function save(path: string, old: string, value: Bytes) {
    await call("EVAL", SET_IF_UNCHANGED, 1, name, path, old, value);
    toast("Saved");
    query.reload();
    onEdit();
  }
  return (
    <>
      <div className="toolbar">
        <QueryBar label="Path" initial="$" action="Open" onSubmit={(path) => setTyped(path.trim() || "$")} />
      </div>
      <Loaded query={query}>
        {({ path, matches, total, found }) =>
          found === undefined ? (
            <Empty title={`${size(total)} are too much to edit here`}>Open a path within it.</Empty>
          ) : (
            <Form
              key={path + found}
              action="Save"
              disabled={matches !== 1 || query.loading}
              onSubmit={(field) => save(path, found, readValues(field, ["Value"])[0])}
            >
              <ValueInput
                label="Value"
                initial={indentJson(matches === 1 ? found.slice(1, -1) : found)}
                rows={18}
                readOnly={matches !== 1}
              />
              <p>{matches === 1 ? "Saving keeps the TTL." : `The path has ${plural(matches, "value")}. A path with one can be edited.`}</p>
            </Form>
          )
        }
      </Loaded>
    </>
  );
}
