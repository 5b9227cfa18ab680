// Forms that create, rename and expire a key.
import { useState } from "react";
import { call, callAll } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { messageOf, parseDuration } from "../../lib/format";
import { keyHref } from "../../lib/keys";
import { bytes, num } from "../../lib/reply";
import { go } from "../../lib/route";
import { Field, Segments } from "../../ui/basics";
import { Form } from "../../ui/dialogs";
import { COLLECTIONS } from "./collections";
import { GONE } from "./edit";
import { SKETCHES } from "./Sketch";
import { JSON_TYPE, nameOfType, typeOfName, TYPES } from "./types";
import { readValues, ValueInput } from "./ValueInput";

const TAKEN = "A key of this name exists already.";

/** Parses "90", "15 min" or "none", and returns a function that builds the matching command for a key. */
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
  async function save(typed: string) {
    if (!(await call(...expiryCommand(typed)(name))) && !(await call("EXISTS", name))) throw new Error(GONE);
    onDone();
  }
  return (
    <Form action="Save" onSubmit={(field) => save(field("ttl"))}>
      <TtlField initial={ttl >= 0 ? `${Math.ceil(ttl / 1000)} s` : ""} />
    </Form>
  );
}

const DELETE_IF_UNCHANGED = "if redis.call('DUMP', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('UNLINK', KEYS[1])";

/**
 * In a cluster, RENAME works only within one slot. Between slots the value is copied, and the old key is deleted only if it is unchanged.
 */
async function renameKey(name: Bytes, to: Bytes) {
  const renamed = await call("RENAMENX", name, to).catch((error) =>
    messageOf(error).startsWith("CROSSSLOT") ? null : Promise.reject(error),
  );
  if (renamed) return;
  if (renamed === 0 || (await call("EXISTS", to))) throw new Error(TAKEN);
  const [payload, expiry] = await callAll([
    ["DUMP", name],
    ["PEXPIRETIME", name],
  ]);
  if (payload === null) throw new Error("This key no longer exists.");
  await call("RESTORE", to, Math.max(0, num(expiry)), bytes(payload), "ABSTTL");
  if (!(await call("EVAL", DELETE_IF_UNCHANGED, 1, name, bytes(payload))))
    throw new Error("The key was written meanwhile, so it stays. Its earlier value is now also under the new name.");
}

export function RenameForm({ name, onDone }: { name: Bytes; onDone: () => void }) {
  async function rename(to: Bytes) {
    await renameKey(name, to);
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
    const sketch = SKETCHES[type];
    const [maker = "", ...sizes] = sketch?.create ?? [];
    if (await call("EXISTS", name)) throw new Error(TAKEN);
    if (maker) await call(maker, name, ...sizes);
    const added = await call(...(kind?.add(name, values) ?? sketch?.add(name, values[0]) ?? whole));
    if (!added && !sketch && !kind?.lengthField) throw new Error(TAKEN);
    if (field("ttl")) await call(...expire(name));
    go(keyHref(name));
    onDone();
  }
  return (
    <Form action="Create" onSubmit={create}>
      <Segments label="Type" options={TYPES.map(nameOfType)} value={nameOfType(type)} onChange={(name) => setType(typeOfName(name))} />
      <Field label="Name" name="name" required />
      {inputs.map((label) => (
        <ValueInput key={label} label={label} />
      ))}
      <TtlField />
    </Form>
  );
}
