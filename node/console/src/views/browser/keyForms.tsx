// Forms that create, rename and expire a key.
import { useState } from "react";
import { call } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { parseDuration } from "../../lib/format";
import { keyHref } from "../../lib/keys";
import { go } from "../../lib/route";
import { Field, Segments } from "../../ui/basics";
import { Form } from "../../ui/dialogs";
import { COLLECTIONS } from "./collections";
import { JSON_TYPE, TYPES } from "./types";
import { readValues, ValueInput } from "./ValueInput";

const TAKEN = "A key of this name exists already.";

/** Reads "90", "15 min" or "none", and returns what makes the command for a key. */
export function expiryCommand(typed: string): (key: Bytes) => Command {
  const text = typed.trim().toLowerCase();
  if (["", "none", "never", "-1"].includes(text)) return (key) => ["PERSIST", key];
  const ms = parseDuration(text, ", or none");
  if (ms === 0) throw new Error("A TTL of 0 deletes at once. Use Delete for that, or write none for no expiry.");
  return (key) => ["PEXPIRE", key, ms];
}

export const TtlField = ({ initial }: { initial?: string }) => (
  <Field label="Time to live" name="ttl" placeholder="90, 15 min, 2 h, 7 d or none" defaultValue={initial} />
);

export function ExpiryForm({ name, ttl, onDone }: { name: Bytes; ttl: number; onDone: () => void }) {
  return (
    <Form action="Save" onSubmit={(field) => call(...expiryCommand(field("ttl"))(name)).then(onDone)}>
      <TtlField initial={ttl >= 0 ? `${Math.ceil(ttl / 1000)} s` : ""} />
    </Form>
  );
}

export function RenameForm({ name, onDone }: { name: Bytes; onDone: () => void }) {
  async function rename(to: Bytes) {
    if (!(await call("RENAMENX", name, to))) throw new Error(TAKEN);
    go(keyHref(to));
    onDone();
  }
  return (
    <Form action="Rename" onSubmit={(field) => rename(readValues(field, ["New name"])[0])}>
      <ValueInput label="New name" initial={name} />
    </Form>
  );
}

export function NewKeyForm({ onDone }: { onDone: () => void }) {
  const [type, setType] = useState("string");
  const kind = COLLECTIONS[type];
  const inputs = kind?.inputs ?? ["Value"];
  async function create(field: (name: string) => string) {
    const [name, values, expire] = [field("name"), readValues(field, inputs), expiryCommand(field("ttl"))];
    const whole = type === JSON_TYPE ? ["JSON.SET", name, "$", values[0], "NX"] : ["SETNX", name, values[0]];
    const add = kind ? kind.add(name, values) : whole;
    if ((await call("EXISTS", name)) || !(await call(...add))) throw new Error(TAKEN);
    if (field("ttl")) await call(...expire(name));
    go(keyHref(name));
    onDone();
  }
  return (
    <Form action="Create" onSubmit={create}>
      <Segments label="Type" options={TYPES} value={type} onChange={setType} />
      <Field label="Name" name="name" required />
      {inputs.map((label) => (
        <ValueInput key={label} label={label} />
      ))}
      <TtlField />
    </Form>
  );
}
