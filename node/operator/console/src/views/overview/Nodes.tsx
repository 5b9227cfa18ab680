// A row for each member, from the vitals that spread by gossip.
import type { ReactNode } from "react";
import { cluster, type Member } from "../../lib/cluster";
import { compact, count, micros, size } from "../../lib/format";
import { useStore } from "../../lib/store";
import { color } from "../../lib/theme";
import { Card, Status, Swatch } from "../../ui/basics";
import { type Column, Table } from "../../ui/Table";

function Condition({ node }: { node: Member }) {
  const { state = "up", waiting } = node.vitals;
  if (node.silent) return <Status tone="bad">{state === "failed" ? "failed" : "no answer"}</Status>;
  if (Number(waiting)) return <Status tone="bad">blocked</Status>;
  return <Status tone={state === "up" ? "ok" : ["hangs", "disk-failed"].includes(state) ? "bad" : "warn"}>{state}</Status>;
}

/** A node that has stopped answering shows no figures, because its last ones are out of date. */
const figure = (title: string, name: string, format: (value: number) => string): Column<Member> => [
  title,
  (node) => format(node.silent ? NaN : Number(node.vitals[name])),
  "right",
];

export function Nodes({ more = [], actions }: { more?: Column<Member>[]; actions?: ReactNode }) {
  const { members } = useStore(cluster);
  const primaries = members.filter(({ slots }) => slots);
  const name = (node: Member) => (
    <>
      <Swatch color={node.slots ? color(primaries.indexOf(node)) : "none"} />
      {node.address}
    </>
  );
  return (
    <Card title="Nodes" hint="p99 and errors of the last five seconds" actions={actions}>
      <Table
        rows={members}
        height={420}
        columns={[
          ["Address", name, "mono"],
          ["Role", (node) => (node.vitals.role ?? (node.primary ? "replica" : "primary")) + (node.isMe ? " · this node" : "")],
          ["Health", (node) => <Condition node={node} />],
          ["Slots", (node) => (node.slots ? count(node.slots) : ""), "right"],
          figure("Keys", "keys", count),
          figure("Memory", "memory", size),
          figure("CPU", "cpu", (share) => (share >= 0 ? `${share} %` : "–")),
          figure("Commands/s", "ops", compact),
          figure("p99", "p99", (us) => micros(us || NaN)),
          figure("Errors/min", "errors", compact),
          ...more,
        ]}
      />
    </Card>
  );
}
