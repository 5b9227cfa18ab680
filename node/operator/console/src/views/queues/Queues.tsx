import { useState } from "react";
import { batch, checked } from "../../lib/api";
import { type Bytes, display, escapeBytes, fromRaw, unescapeBytes } from "../../lib/bytes";
import { clip, count, duration } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { has, num, record, type Reply } from "../../lib/reply";
import { go, href, useParam } from "../../lib/route";
import { useTenants } from "../../lib/tenants";
import { Card, Loaded, Page, QueryBar } from "../../ui/basics";
import { confirmCommand, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";
import { useKeyScan } from "../browser/useKeyScan";
import { SettingsForm } from "./forms";
import { QueuePanel } from "./QueuePanel";

type Row = { name: Bytes; info: Record<string, Reply> };

const SHOWN_MAX = 200;
const queueHref = (name: Bytes) => href("queues", { key: escapeBytes(name) });
const counter = (title: string, field: string): Column<Row> => [title, ({ info }) => count(num(info[field])), "right"];
const COLUMNS: Column<Row>[] = [
  ["Queue", ({ name }) => <QueueLink name={name} />, "mono wide"],
  counter("Ready", "ready"),
  counter("Delayed", "delayed"),
  counter("Leased", "in-flight"),
  counter("Dead letters", "dead-letters"),
  ["Oldest", ({ info }) => duration(num(info.length) ? num(info["oldest-age-ms"]) / 1000 : NaN), "right"],
];

/** Leaves out queues that were deleted or are denied to the user, unless that applies to all of them. */
async function describe(names: Bytes[]): Promise<Row[]> {
  const infos = await batch(names.map((name) => ["MQ", "INFO", name]));
  const rows = names.flatMap((name, i) => (has(infos[i], "error") ? [] : [{ name, info: record(infos[i]) }]));
  if (!rows.length) checked(infos[0]);
  return rows;
}

export default function Queues() {
  const { named } = useTenants();
  const key = useParam("key");
  const [match, setMatch] = useState("");
  const [version, setVersion] = useState(0);
  const scan = useKeyScan({ match, type: "queue", expiry: "" }, version);
  const found = scan.data?.keys ?? [];
  const names = [...found].sort().slice(0, SHOWN_MAX).map(fromRaw);
  const table = useQuery(() => describe(names), names, 2000);
  const selected = key === null ? names[0] : unescapeBytes(key);
  function find(pattern: string, select?: Bytes) {
    setMatch(pattern);
    setVersion((n) => n + 1);
    go(select === undefined ? href("queues") : queueHref(select));
  }
  const drop = (name: Bytes) =>
    confirmCommand("Drop this queue", "Its messages and dead letters are lost.", ["MQ", "DROP", name, "FORCE"], () => find(match));
  return (
    <Page
      title="Queues"
      actions={
        <button className="primary" onClick={() => openDialog("New queue", <SettingsForm onDone={(name) => find("", name)} />)}>
          New queue
        </button>
      }
    >
      <Card
        title="All queues"
        hint={found.length > SHOWN_MAX && `the first ${SHOWN_MAX} of ${count(found.length)}`}
        actions={<QueryBar label="Name or pattern" initial={match} action="Find" onSubmit={find} />}
      >
        <Loaded query={scan}>
          {() => <Loaded query={table}>{(rows) => <Table rows={rows} columns={COLUMNS} height={240} empty="No queue found" />}</Loaded>}
        </Loaded>
        {scan.data?.complete === false && (
          <button className="link more" disabled={scan.loading} onClick={scan.reload}>
            Looked at about {count(scan.visited)} keys. Scan more
          </button>
        )}
      </Card>
      {selected !== undefined && (
        <>
          <div className="heading">
            <h2 className="key-name">{clip(named(display(selected)))}</h2>
            <div className="actions">
              <button onClick={() => drop(selected)}>Drop</button>
            </div>
          </div>
          <QueuePanel name={selected} onEdit={table.reload} />
        </>
      )}
    </Page>
  );
}

function QueueLink({ name }: { name: Bytes }) {
  const { named } = useTenants();
  return <a href={queueHref(name)}>{clip(named(display(name))) || '""'}</a>;
}
