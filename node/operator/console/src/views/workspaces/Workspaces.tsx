import { useState } from "react";
import { batch, call, checked } from "../../lib/api";
import { count, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { has, list, num, record, type Reply, text } from "../../lib/reply";
import { href } from "../../lib/route";
import { Bar, Card, Field, Filter, LinkButton, Loaded, Page, Segments, Status } from "../../ui/basics";
import { confirmCommand, Form, openDialog } from "../../ui/dialogs";
import { type Column, Table } from "../../ui/Table";

type Workspace = Record<string, Reply>;

const SHOWN_MAX = 200;
const QUOTAS = { keys: "Keys", bytes: "Memory", ops: "Commands a second" };

async function load(filter: string) {
  const matching = list(await call("WS", "LIST"))
    .map(list)
    .filter(([id, name]) => `${text(id)} ${text(name)}`.toLowerCase().includes(filter));
  const infos = await batch(matching.slice(0, SHOWN_MAX).map(([id]) => ["WS", "INFO", text(id)]));
  const dropped = (info: Reply) => has(info, "error") && info.error.includes("not found");
  return { total: matching.length, rows: infos.filter((info) => !dropped(info)).map((info) => record(checked(info))) };
}

export default function Workspaces() {
  const [filter, setFilter] = useState("");
  const query = useQuery(() => load(filter.trim().toLowerCase()), [filter], 3000);
  const total = query.data?.total ?? 0;
  const drop = (row: Workspace) =>
    confirmCommand(
      "Drop this workspace",
      `All keys and indexes of ${text(row.name)} are deleted. This cannot be undone.`,
      ["WS", "DROP", text(row.id)],
      query.reload,
    );
  const columns: Column<Workspace>[] = [
    ["Name", (row) => <a href={href("browser", { match: text(row.prefix) })}>{text(row.name)}</a>],
    ["ID", (row) => text(row.id), "mono"],
    ["Mode", (row) => text(row.mode) + (num(row.has_token) ? ", token" : "")],
    ["Keys", (row) => <Usage used={num(row.keys)} quota={num(row.quota_keys)} format={count} />],
    ["Memory", (row) => <Usage used={num(row.bytes)} quota={num(row.quota_bytes)} format={size} />],
    ["Rate limit", (row) => (num(row.quota_ops) ? `${count(num(row.quota_ops))}/s` : "none"), "right"],
    ["Refused", (row) => count(num(row.quota_refusals)), "right"],
    [
      "",
      (row) =>
        row.state === "dropping" ? (
          <Status tone="warn">dropping</Status>
        ) : (
          <>
            <LinkButton onClick={() => openDialog(`Quotas of ${text(row.name)}`, <QuotaForm workspace={row} onDone={query.reload} />)}>
              Quotas
            </LinkButton>
            <LinkButton onClick={() => drop(row)}>Drop</LinkButton>
          </>
        ),
      "right",
    ],
  ];
  return (
    <Page
      title="Workspaces"
      hint="A client enters one with WS AUTH id, or by the ACL rule workspace=id"
      actions={
        <button className="primary" onClick={() => openDialog("New workspace", <CreateForm onDone={query.reload} />)}>
          New workspace
        </button>
      }
    >
      <Card
        title="Usage and quotas"
        hint={total > SHOWN_MAX && `the first ${SHOWN_MAX} of ${count(total)}: filter to see others`}
        actions={<Filter label="Filter workspaces" value={filter} onChange={setFilter} />}
      >
        <Loaded query={query}>{({ rows }) => <Table rows={rows} columns={columns} empty="No workspace found" />}</Loaded>
      </Card>
    </Page>
  );
}

function Usage({ used, quota, format }: { used: number; quota: number; format: (value: number) => string }) {
  return quota ? (
    <>
      {format(used)} of {format(quota)}
      <Bar share={used / quota} />
    </>
  ) : (
    format(used)
  );
}

/** Also accepts amounts as the table shows them, such as 1,000 and 64 MiB. */
const quotaOptions = (value: (name: string) => string) =>
  Object.keys(QUOTAS).flatMap((name) => [name, value(name).replace(/\s|,(?=\d{3})|i(?=b)/gi, "") || 0]);

const QuotaFields = ({ workspace }: { workspace?: Workspace }) =>
  Object.entries(QUOTAS).map(([name, label]) => (
    <Field
      key={name}
      name={name}
      label={label}
      placeholder={name === "bytes" ? "no limit; or such as 64 MiB" : "no limit"}
      defaultValue={text(workspace?.[`quota_${name}`] || "")}
    />
  ));

function QuotaForm({ workspace, onDone }: { workspace: Workspace; onDone: () => void }) {
  return (
    <Form action="Save" onSubmit={(value) => call("WS", "QUOTA", text(workspace.id), ...quotaOptions(value)).then(onDone)}>
      <QuotaFields workspace={workspace} />
    </Form>
  );
}

function CreateForm({ onDone }: { onDone: () => void }) {
  const [mode, setMode] = useState("Tagged");
  const create = (value: (name: string) => string) =>
    call("WS", "CREATE", value("name").trim(), mode, ...(value("token") ? ["TOKEN", value("token")] : []), ...quotaOptions(value));
  return (
    <Form action="Create" onSubmit={(value) => create(value).then(onDone)}>
      <Field label="Name" name="name" required />
      <Field label="Token" name="token" type="password" autoComplete="new-password" placeholder="optional; it cannot be shown again" />
      <Segments label="Mode" options={["Tagged", "Spread"]} value={mode} onChange={setMode} />
      <small>{mode === "Tagged" ? "All its keys are in one slot, on one shard." : "Its keys use all slots and shards."}</small>
      <QuotaFields />
    </Form>
  );
}
