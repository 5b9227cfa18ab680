import { call, callAll } from "../../lib/api";
import { type Bytes, display, isPlainText, toArray, toRaw } from "../../lib/bytes";
import { size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, num } from "../../lib/reply";
import { LinkButton, Loaded } from "../../ui/basics";
import { Decoded } from "../../ui/Decoded";
import { Form, toast, toastError } from "../../ui/dialogs";
import { changed, GONE } from "./edit";
import { readValues, ValueInput } from "./ValueInput";

const EDITABLE_BYTES = 512 * 1024;
const PREVIEW_BYTES = 16 * 1024;
const DOWNLOAD_CHUNK = 2 * 1024 * 1024;

async function read(name: Bytes) {
  const wanted = num(await call("STRLEN", name)) > EDITABLE_BYTES ? PREVIEW_BYTES : EDITABLE_BYTES;
  const [length, start] = await callAll([
    ["STRLEN", name],
    ["GETRANGE", name, 0, wanted - 1],
  ]);
  return { length: num(length), value: bytes(start), partial: num(length) > wanted };
}

async function download(name: Bytes, length: number) {
  const chunks = [];
  for (let at = 0; at < length; at += DOWNLOAD_CHUNK)
    chunks.push(toArray(toRaw(bytes(await call("GETRANGE", name, at, at + DOWNLOAD_CHUNK - 1)))));
  const url = URL.createObjectURL(new Blob(chunks, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href: url, download: display(name) }).click();
  URL.revokeObjectURL(url);
}

export function StringEditor({ name, onEdit }: { name: Bytes; onEdit: () => void }) {
  const query = useQuery(() => read(name), [name]);
  async function save(old: Bytes, value: Bytes) {
    if ((await call("SET", name, value, "IFEQ", old, "KEEPTTL")) === null)
      throw new Error((await call("EXISTS", name)) ? changed("value") : GONE);
    toast("Saved");
    query.reload();
    onEdit();
  }
  return (
    <Loaded query={query}>
      {({ length, value, partial }) => (
        <Form action="Save" disabled={partial || query.loading} onSubmit={(field) => save(value, readValues(field, ["Value"])[0])}>
          {!partial && <Decoded value={value} />}
          <ValueInput label="Value" initial={value} rows={isPlainText(value) ? 14 : 6} readOnly={partial} />
          <p>
            {partial
              ? `The first ${size(PREVIEW_BYTES)} of ${size(length)}: too long to edit here.`
              : `${size(length)}. Saving keeps the TTL.`}{" "}
            <LinkButton onClick={() => download(name, length).catch(toastError)}>Download</LinkButton>
          </p>
        </Form>
      )}
    </Loaded>
  );
}
