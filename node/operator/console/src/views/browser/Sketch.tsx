// Shows a filter or sketch: its info, and the queries and updates that its type supports.
import { useState } from "react";
import { call } from "../../lib/api";
import { type Bytes, display } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { useQuery } from "../../lib/hooks";
import { list, num, pairs, type Reply, text } from "../../lib/reply";
import { Card, Facts, Loaded, Problem, QueryBar } from "../../ui/basics";
import { Form, openDialog, toast } from "../../ui/dialogs";
import { edit } from "./edit";
import { readValues, ValueInput } from "./ValueInput";

interface Kind {
  /** The prefix of the type's commands, such as BF. */
  family: string;
  /** The command that creates an empty key. Filters need none, because adding the first item creates them. */
  create?: Command;
  noun: string;
  add: (key: Bytes, item: Bytes) => Command;
  remove?: (key: Bytes, item: Bytes) => Command;
  ask: (key: Bytes, item: string) => Command;
  answer: (reply: Reply) => string;
  summary?: { title: string; read: (key: Bytes) => Promise<[string, string][]> };
}

const QUANTILES = [0, 0.25, 0.5, 0.75, 0.9, 0.99, 1];
const first = (reply: Reply) => num(list(reply)[0]);
const isThere = (reply: Reply) => (reply === true || reply === 1 ? "Probably there" : "Certainly not there");

export const SKETCHES: Record<string, Kind> = {
  "MBbloom--": {
    family: "BF",
    noun: "item",
    add: (key, item) => ["BF.ADD", key, item],
    ask: (key, item) => ["BF.EXISTS", key, item],
    answer: isThere,
  },
  MBbloomCF: {
    family: "CF",
    noun: "item",
    add: (key, item) => ["CF.ADD", key, item],
    remove: (key, item) => ["CF.DEL", key, item],
    ask: (key, item) => ["CF.EXISTS", key, item],
    answer: isThere,
  },
  "CMSk-TYPE": {
    family: "CMS",
    create: ["CMS.INITBYPROB", 0.001, 0.01],
    noun: "item",
    add: (key, item) => ["CMS.INCRBY", key, item, 1],
    ask: (key, item) => ["CMS.QUERY", key, item],
    answer: (reply) => `Counted at most ${first(reply)} times`,
  },
  "TopK-TYPE": {
    family: "TOPK",
    create: ["TOPK.RESERVE", 10, 1000, 5, 0.9],
    noun: "item",
    add: (key, item) => ["TOPK.ADD", key, item],
    ask: (key, item) => ["TOPK.QUERY", key, item],
    answer: (reply) => (list(reply)[0] ? "Among the most frequent" : "Not among the most frequent"),
    summary: {
      title: "Most frequent",
      read: async (key) =>
        pairs(await call("TOPK.LIST", key, "WITHCOUNT"))
          .slice(0, 100)
          .map(([item, times]) => [text(item), text(times)]),
    },
  },
  "TDIS-TYPE": {
    family: "TDIGEST",
    create: ["TDIGEST.CREATE"],
    noun: "value",
    add: (key, value) => ["TDIGEST.ADD", key, display(value).trim()],
    ask: (key, value) => ["TDIGEST.CDF", key, value.trim()],
    answer: (reply) => `About ${(first(reply) * 100).toFixed(1)} % of the values are below it`,
    summary: {
      title: "Percentiles",
      read: async (key) =>
        list(await call("TDIGEST.QUANTILE", key, ...QUANTILES)).map((value, i) => [`p${(QUANTILES[i] ?? 0) * 100}`, text(value)]),
    },
  },
};

export const infoOf = async (command: string, name: Bytes) =>
  pairs(await call(command, name)).map(([field, value]): [string, string] => [text(field), text(value)]);

export function Sketch({ name, kind, onEdit }: { name: Bytes; kind: Kind; onEdit: () => void }) {
  const [edits, setEdits] = useState(0);
  const [asked, setAsked] = useState<string>();
  const info = useQuery(() => infoOf(`${kind.family}.INFO`, name), [name, edits]);
  const summary = useQuery(async () => kind.summary?.read(name) ?? [], [name, edits]);
  const answer = useQuery(async () => (asked === undefined ? "" : kind.answer(await call(...kind.ask(name, asked)))), [asked, edits]);
  async function change(command: Command, isRemoval: boolean) {
    if (!(await edit(name, [command])) && isRemoval) throw new Error("This item is not in the filter.");
    toast("Saved");
    setEdits(edits + 1);
    onEdit();
  }
  const open = (action: string, command: Kind["add"]) =>
    openDialog(
      `${action} ${kind.noun}`,
      <Form
        action={action}
        danger={action === "Remove"}
        onSubmit={(field) => change(command(name, readValues(field, ["Value"])[0]), action === "Remove")}
      >
        {action === "Remove" && <p>Remove only what was added: another item that looks alike to the filter could go instead.</p>}
        <ValueInput label="Value" />
      </Form>,
    );
  const { remove } = kind;
  return (
    <>
      <div className="toolbar wrapping">
        <QueryBar label={`Look up a${kind.noun === "item" ? "n" : ""} ${kind.noun}`} initial="" action="Look up" onSubmit={setAsked} />
        <b className="grow" role="status">
          {answer.data}
        </b>
        {remove && <button onClick={() => open("Remove", remove)}>Remove {kind.noun}</button>}
        <button onClick={() => open("Add", kind.add)}>Add {kind.noun}</button>
      </div>
      {answer.error && <Problem>{answer.error}</Problem>}
      {kind.summary && (
        <Card title={kind.summary.title}>
          <Loaded query={summary}>{(items) => <Facts items={items} />}</Loaded>
        </Card>
      )}
      <Card title="Properties">
        <Loaded query={info}>{(items) => <Facts items={items} />}</Loaded>
      </Card>
    </>
  );
}
