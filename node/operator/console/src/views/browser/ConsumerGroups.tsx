// The consumer groups of a stream, and the entries that one of them has read but not acknowledged.
import { useState } from "react";
import { call, callAll } from "../../lib/api";
import { type Bytes, display, toRaw } from "../../lib/bytes";
import { formatCommand } from "../../lib/commandLine";
import { clip, duration } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, record, text } from "../../lib/reply";
import { Card, Field, LinkButton, Loaded } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

const PAGE = 50;

interface Props {
  name: Bytes;
  group: Bytes;
  onChange: () => void;
}

async function readPending(name: Bytes, group: Bytes, start: string) {
  const pending = list(await call("XPENDING", name, group, start, "+", PAGE + 1)).map(list);
  const page = pending.slice(0, PAGE);
  const entries = await callAll(page.map(([id]) => ["XRANGE", name, text(id), text(id)]));
  const rows = page.map(([id, consumer, idle, deliveries], i) => {
    const fields = list(list(entries[i])[0])[1];
    const content = fields ? formatCommand(list(fields).map(bytes)) : "(deleted from the stream)";
    return { id: text(id), consumer: text(consumer), idleMs: num(idle), deliveries: text(deliveries), content };
  });
  return { rows, next: text(pending[PAGE]?.[0]) };
}
type Entry = Awaited<ReturnType<typeof readPending>>["rows"][number];

function claim({ name, group, onChange }: Props, { id, consumer, idleMs }: Entry) {
  // Moves a pending entry to another consumer. If it was redelivered meanwhile, its idle time is too short and XCLAIM leaves it.
  async function move(to: string) {
    const claimed = list(await call("XCLAIM", name, group, to, idleMs, id, "JUSTID"));
    onChange();
    if (!claimed.length) throw new Error("Not claimed: the entry has been acknowledged, deleted or delivered again meanwhile.");
  }
  openDialog(
    `Claim ${id}`,
    <Form action="Claim" onSubmit={(field) => move(field("consumer"))}>
      <p>It leaves {clip(consumer)}. The new consumer gets it when it reads its own pending entries.</p>
      <Field label="New consumer" name="consumer" required />
    </Form>,
  );
}

function Pending({ name, group, onChange }: Props) {
  const [starts, setStarts] = useState<string[]>([]);
  const query = useQuery(() => readPending(name, group, starts.at(-1) ?? "-"), [name, group, starts], 5000);
  const next = query.data?.next;
  function changed() {
    query.reload();
    onChange();
  }
  const acknowledge = ({ id }: Entry) =>
    confirmCommand("Acknowledge this entry", "No consumer of this group will get it again.", ["XACK", name, group, id], changed);
  const columns: Column<Entry>[] = [
    ["ID", (row) => row.id, "mono"],
    ["Entry", (row) => row.content, "mono wide"],
    ["Consumer", (row) => row.consumer, "mono"],
    ["Idle", (row) => duration(row.idleMs / 1000), "right"],
    ["Deliveries", (row) => row.deliveries, "right"],
    [
      "",
      (row) => (
        <>
          <LinkButton onClick={() => acknowledge(row)}>Acknowledge</LinkButton>
          <LinkButton onClick={() => claim({ name, group, onChange: changed }, row)}>Claim</LinkButton>
        </>
      ),
      "right",
    ],
  ];
  const paging = (next || starts.length > 0) && (
    <>
      <button disabled={!starts.length} onClick={() => setStarts(starts.slice(0, -1))}>
        Previous
      </button>
      <button disabled={!next} onClick={() => next && setStarts([...starts, next])}>
        Next
      </button>
    </>
  );
  return (
    <Card title="Pending entries" hint={`of ${clip(display(group), 60)}, oldest first`} actions={paging}>
      <Loaded query={query}>{({ rows }) => <Table rows={rows} columns={columns} height={300} empty="Nothing is pending" />}</Loaded>
    </Card>
  );
}

export function ConsumerGroups({ name }: { name: Bytes }) {
  const { data: groups = [], reload } = useQuery(async () => list(await call("XINFO", "GROUPS", name)).map(record), [name], 5000);
  const [chosen, setChosen] = useState<string>();
  const shown = groups.find((row) => (chosen === undefined ? num(row.pending) > 0 : toRaw(bytes(row.name)) === chosen));
  const columns: Column<(typeof groups)[number]>[] = [
    ["Group", (row) => text(row.name), "mono wide"],
    ["Consumers", (row) => text(row.consumers), "right"],
    ["Pending", (row) => text(row.pending), "right"],
    ["Lag", (row) => text(row.lag), "right"],
    ["Last delivered", (row) => text(row["last-delivered-id"]), "mono right"],
    ["", (row) => <LinkButton onClick={() => setChosen(toRaw(bytes(row.name)))}>Show pending</LinkButton>, "right"],
  ];
  if (!groups.length) return null;
  return (
    <>
      <Card title="Consumer groups">
        <Table rows={groups} columns={columns} />
      </Card>
      {shown && <Pending key={toRaw(bytes(shown.name))} name={name} group={bytes(shown.name)} onChange={reload} />}
    </>
  );
}
