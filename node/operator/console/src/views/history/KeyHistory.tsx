import { useState } from "react";
import { call } from "../../lib/api";
import { type Bytes, display } from "../../lib/bytes";
import { formatCommand } from "../../lib/commandLine";
import { clip, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, has, isNested, list, num, pairs, type Reply, text } from "../../lib/reply";
import { Card, Empty, LinkButton, Loaded, QueryBar } from "../../ui/basics";
import { Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

const EXAMPLE_TIME = timestamp(Date.now()).slice(0, 16);

const PAGE = 100;

export function KeyHistory({ name }: { name: Bytes }) {
  const [limit, setLimit] = useState(PAGE);
  const [time, setTime] = useState<number>();
  const changes = useQuery(async () => list(await call("TEMPORAL.HISTORY", name, "COUNT", limit, "REV")).map(list), [name, limit]);
  const columns: Column<Reply[]>[] = [
    ["Time", ([at]) => timestamp(num(at))],
    ["Change", ([, ...words]) => formatCommand(words.map(bytes)), "mono wide"],
    [
      "",
      ([at]) => (
        <>
          <LinkButton onClick={() => setTime(num(at) - 1)}>Before</LinkButton>
          <LinkButton onClick={() => setTime(num(at))}>After</LinkButton>
        </>
      ),
      "right",
    ],
  ];
  const choose = (typed: string) => setTime(/^\d+$/.test(typed) ? Number(typed) : Date.parse(typed.replace(" ", "T")));
  return (
    <>
      <Card title="Changes" hint="latest first" span={7} actions={<button onClick={changes.reload}>Refresh</button>}>
        <Loaded query={changes}>{(rows) => <Table rows={rows} columns={columns} height={420} empty="No change is recorded" />}</Loaded>
        {changes.data?.length === limit && <LinkButton onClick={() => setLimit(limit * 2)}>Show older changes</LinkButton>}
      </Card>
      <Card title="Value" span={5}>
        <QueryBar label="Time" initial={time ? timestamp(time) : ""} action="Read" onSubmit={(typed) => choose(typed.trim())} />
        {time ? (
          <PastValue name={name} time={time} onRestore={changes.reload} />
        ) : (
          <Empty title={time === undefined ? "Choose Before or After of a change" : "That is not a time"}>
            A time is written as {EXAMPLE_TIME}, or in Unix milliseconds.
          </Empty>
        )}
      </Card>
    </>
  );
}

function PastValue({ name, time, onRestore }: { name: Bytes; time: number; onRestore: () => void }) {
  const query = useQuery(() => call("TEMPORAL.GET", name, "AS_OF", time), [name, time]);
  async function restore() {
    await call("RESTORE", name, 0, bytes(await call("TEMPORAL.GET", name, "AS_OF", time, "DUMP")), "REPLACE");
    onRestore();
  }
  const confirm = () =>
    openDialog(
      "Restore this value",
      <Form danger action="Restore" onSubmit={restore}>
        <p>
          {clip(display(name))} is overwritten with its value of {timestamp(time)}, and will not expire.
        </p>
      </Form>,
    );
  return (
    <Loaded query={query}>
      {(value) =>
        value === null ? (
          <Empty title="The key did not exist then" />
        ) : (
          <>
            <Value value={value} />
            <div className="actions">
              <button onClick={confirm}>Restore</button>
            </div>
          </>
        )
      }
    </Loaded>
  );
}

function Value({ value }: { value: Reply }) {
  if (has(value, "map"))
    return (
      <Table
        rows={pairs(value)}
        height={340}
        columns={[
          ["Field", (row) => text(row[0]), "mono"],
          ["Value", (row) => text(row[1]), "mono wide"],
        ]}
      />
    );
  if (isNested(value)) return <Table rows={list(value)} height={340} columns={[["Element", text, "mono wide"]]} />;
  return <pre tabIndex={0}>{clip(text(value), 10_000)}</pre>;
}
