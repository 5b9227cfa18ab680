import { askNodes, callOn, chosenNodes, useNodes } from "../../lib/cluster";
import { count, micros } from "../../lib/format";
import { list, num, record, text } from "../../lib/reply";
import { useTenants } from "../../lib/tenants";
import { Card, Loaded } from "../../ui/basics";
import { confirmCommand } from "../../ui/dialogs";
import { Missing, nodeColumn, useChosenNode } from "../../ui/nodes";
import { type Column, Table } from "../../ui/Table";

/** The table of QUERY STATS, with a row for each node and shape. */
export function Shapes() {
  const chosen = useChosenNode();
  const query = useNodes([["QUERY", "STATS"]], 5000, chosen);
  const { nameOf } = useTenants();
  const rows = (query.data?.answers ?? [])
    .flatMap(({ node, value }) => list(value[0]).map((row) => ({ node, stats: record(row) })))
    .sort((a, b) => num(b.stats.total_us) - num(a.stats.total_us));
  type Row = (typeof rows)[number];
  const tenant: Column<Row> = ["Workspace", ({ stats }) => nameOf(text(stats.workspace))];
  const columns: Column<Row>[] = [
    ["Shape", ({ stats }) => `${text(stats.command).toUpperCase()} ${text(stats.name)} ${text(stats.shape)}`, "mono wide"],
    ...(rows.some(({ stats }) => text(stats.workspace)) ? [tenant] : []),
    ...nodeColumn<Row>(),
    ["Calls", ({ stats }) => count(num(stats.calls)), "right"],
    ["Total", ({ stats }) => micros(num(stats.total_us)), "right"],
    ["Mean", ({ stats }) => micros(num(stats.total_us) / num(stats.calls)), "right"],
    ["Slowest", ({ stats }) => micros(num(stats.max_us)), "right"],
    ["Errors", ({ stats }) => count(num(stats.errors)), "right"],
    ["Conflicts", ({ stats }) => count(num(stats.conflicts)), "right"],
  ];
  const reset = () =>
    confirmCommand("Reset these figures", "The nodes that are shown count anew.", ["QUERY", "STATS", "RESET"], query.reload, (command) =>
      askNodes(chosenNodes(chosen), (member) => callOn(member, command)),
    );
  return (
    <Card title="Costliest queries" actions={<button onClick={reset}>Reset</button>}>
      <Missing from={query.data} />
      <Loaded query={query}>
        {() => <Table rows={rows} columns={columns} height={350} empty="No search, graph query or TXN has run" />}
      </Loaded>
    </Card>
  );
}
