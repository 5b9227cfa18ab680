// The prefixes of keys whose requests cross nodes, and what the agent has done about each.
import { type Member, useNodes } from "../../lib/cluster";
import { count } from "../../lib/format";
import { list, num, record, text } from "../../lib/reply";
import { Card, Loaded } from "../../ui/basics";
import { useChosenNode } from "../../ui/nodes";
import { type Column, Table } from "../../ui/Table";

interface Family {
  node: Member;
  prefix: string;
  requests: number;
  micros: number;
  state: string;
}

const SHOWN = 20;

const COLUMNS: Column<Family>[] = [
  ["Prefix", (family) => family.prefix, "mono"],
  ["Seen by", (family) => family.node.address],
  ["Requests", (family) => count(family.requests), "right"],
  ["Each took", (family) => `${count(Math.round(family.micros / family.requests))} µs`, "right"],
  ["State", (family) => family.state, "wide"],
];

type Placed = ReturnType<typeof record>;

const PLACED_COLUMNS: Column<Placed>[] = [
  ["Keys such as", (placed) => text(placed.key), "mono"],
  ["State", (placed) => text(placed.state)],
  ["Node", (placed) => text(placed.node)],
  ["Crossed nodes before", (placed) => `${count(num(placed["crossed-per-minute"]))} a minute`, "right"],
  ["Tag rules", (placed) => text(placed.rules), "mono"],
];

export function Families() {
  const lists = useNodes([["CLUSTER", "TAGRULES", "LIST"]], 2000, useChosenNode());
  return (
    <Card title="Keys that cross nodes" span={12} hint="moonctl cluster events shows what the agent has done, and why">
      <Loaded query={lists}>
        {({ answers }) => {
          const rows = answers.flatMap(({ node, value }) =>
            list(record(value[0]).families).map((reply): Family => {
              const [prefix, requests, micros, state] = list(reply);
              return { node, prefix: text(prefix), requests: num(requests), micros: num(micros), state: text(state) };
            }),
          );
          rows.sort((a, b) => b.micros - a.micros);
          const placed = list(record(answers[0]?.value[0]).placed).map(record);
          return (
            <>
              <Table rows={rows.slice(0, SHOWN)} columns={COLUMNS} empty="No keys with a common prefix have crossed nodes" />
              {placed.length > 0 && <Table rows={placed} columns={PLACED_COLUMNS} empty="" />}
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}
