import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { parseCommands } from "../../lib/commandLine";
import { parseDuration } from "../../lib/format";
import { type Reply, text } from "../../lib/reply";
import { Field } from "../../ui/basics";
import { Form } from "../../ui/dialogs";

/** Each row has the option of MQ CREATE, the matching field of MQ INFO, and the label. */
const SETTINGS = [
  ["MAXDELIVERY", "max-delivery", "Deliveries (0: no limit)"],
  ["MAXLEN", "max-length", "Length (0: no limit)"],
  ["LEASE", "lease-ms", "Lease in ms"],
  ["DEDUPWINDOW", "dedup-window-ms", "Deduplication window in ms"],
] as const;

/** Edits a queue's settings, or creates a queue if `name` is not given. */
export function SettingsForm({ name, info, onDone }: { name?: Bytes; info?: Record<string, Reply>; onDone: (name: Bytes) => void }) {
  const isNew = name === undefined;
  async function save(value: (name: string) => string) {
    const key = name ?? value("name");
    if (isNew && (await call("EXISTS", key))) throw new Error("A key of this name exists already.");
    await call("MQ", "CREATE", key, ...SETTINGS.flatMap(([option]) => (value(option) ? [option, value(option)] : [])));
    onDone(key);
  }
  return (
    <Form action={isNew ? "Create" : "Save"} onSubmit={save}>
      {isNew && <Field label="Name" name="name" required />}
      {SETTINGS.map(([option, field, label]) => (
        <Field
          key={option}
          name={option}
          label={label}
          type="number"
          min={0}
          placeholder={isNew ? "default" : "unchanged"}
          defaultValue={text(info?.[field])}
        />
      ))}
    </Form>
  );
}

export function PushForm({ name, onDone }: { name: Bytes; onDone: () => void }) {
  async function push(value: (name: string) => string) {
    const words = parseCommands(value("fields")).flat();
    if (!words.length || words.length % 2) throw new Error("Each field needs a name and a value. Put quotes around text with spaces.");
    await call("MQ", "PUSH", name, ...words, "DELAY", parseDuration(value("delay") || "0"), "DEDUP", value("dedup"));
    onDone();
  }
  return (
    <Form action="Push" onSubmit={push}>
      <Field label="Fields" name="fields" className="mono" placeholder='order 17 note "a blue lamp"' required />
      <Field label="Delay" name="delay" placeholder="optional, such as 15 min" />
      <Field label="Deduplication ID" name="dedup" placeholder="optional" />
    </Form>
  );
}
