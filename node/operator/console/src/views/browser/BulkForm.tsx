// Deletes or expires the ticked keys and folders: counts them first, then changes exactly the keys that it counted.
import { useState } from "react";
import { callAll } from "../../lib/api";
import { type Bytes, display, fromRaw, prefixPattern, toRaw } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { clip, count, plural } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { scan } from "../../lib/keys";
import { Problem } from "../../ui/basics";
import { Form, toast } from "../../ui/dialogs";
import { expiryCommand, TtlField } from "./keyForms";
import { parseId } from "./rows";

const BATCH = 500;
const SAMPLE = 6;
const KEYS_MAX = 5_000_000;

async function collect(selection: string[], signal: AbortSignal, onProgress: (found: number) => void): Promise<Bytes[]> {
  const keys = new Set<string>();
  for (const { isFolder, name } of selection.map(parseId)) {
    if (!isFolder) {
      keys.add(name);
      continue;
    }
    for await (const page of scan(prefixPattern(name), signal)) {
      page.forEach((key) => keys.add(toRaw(key)));
      if (keys.size > KEYS_MAX) throw new Error(`More than ${count(KEYS_MAX)} keys are selected. Choose smaller folders.`);
      onProgress(keys.size);
    }
  }
  return Array.from(keys, fromRaw);
}

export function BulkForm({ action, selection, onChange }: { action: "Delete" | "Expire"; selection: string[]; onChange: () => void }) {
  const [found, setFound] = useState(0);
  const [done, setDone] = useState(0);
  // Closing the dialog aborts the signal, which also stops the changes between two batches.
  const { data, error } = useQuery(async (signal) => ({ keys: await collect(selection, signal, setFound), signal }));
  const keys = data?.keys ?? [];
  async function apply(commandOf: (key: Bytes) => Command) {
    let at = 0;
    try {
      while (at < keys.length && !data?.signal.aborted) {
        at += (await callAll(keys.slice(at, at + BATCH).map(commandOf))).length;
        setDone(at);
      }
      toast(`${action === "Delete" ? "Deleted" : "Changed the expiry of"} ${plural(at, "key")}`);
    } finally {
      onChange();
    }
  }
  return (
    <Form
      danger
      action={data ? `${action} ${plural(keys.length, "key")}` : `Counting: ${count(found)}`}
      disabled={!keys.length}
      onSubmit={(field) => apply(action === "Delete" ? (key) => ["UNLINK", key] : expiryCommand(field("ttl")))}
    >
      <p>A folder stands for every key with its prefix, also those that the list does not show.</p>
      {error && <Problem>{error}</Problem>}
      {data && (
        <code>
          {keys
            .slice(0, SAMPLE)
            .map((key) => clip(display(key), 60))
            .join("\n")}
          {keys.length > SAMPLE && `\n… and ${count(keys.length - SAMPLE)} more`}
        </code>
      )}
      {action === "Expire" && <TtlField />}
      {done > 0 && <progress aria-label="Progress" value={done} max={keys.length} />}
    </Form>
  );
}
