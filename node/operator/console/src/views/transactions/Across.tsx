// Transactions over the keys of several nodes: their counters, and the parts that have not ended.
import { type Member, sumInfo, useNodes } from "../../lib/cluster";
import { count, duration } from "../../lib/format";
import { list, num, record, text } from "../../lib/reply";
import { Card, Facts, Loaded } from "../../ui/basics";
import { useChosenNode } from "../../ui/nodes";
import { type Column, Table } from "../../ui/Table";

interface Part {
  node: Member;
  id: string;
  stage: string;
  ageMs: number;
  keys: number;
  slots: number[];
}

/** Younger parts belong to commits that are simply under way. */
const SHOWN_FROM_MS = 1000;

const COLUMNS: Column<Part>[] = [
  ["Node", (part) => part.node.address],
  ["Transaction", (part) => part.id, "mono wide"],
  ["Stage", (part) => part.stage],
  ["Age", (part) => duration(part.ageMs / 1000), "right"],
  ["Claimed keys", (part) => count(part.keys), "right"],
  ["Waits for slots", (part) => part.slots.join(", ") || "–", "right"],
];

export function Across() {
  const only = useChosenNode();
  const info = useNodes([["INFO", "txn"]], 1000, only);
  const parts = useNodes([["CLUSTER", "TRANSACTIONS"]], 2000, only);
  return (
    <>
      <Card title="Across nodes" span={4} hint="since the start">
        <Loaded query={info}>{(from) => <Counters info={sumInfo(from)} />}</Loaded>
      </Card>
      <Card title="Unfinished parts" span={8} hint="older than a second">
        <Loaded query={parts}>
          {({ answers }) => {
            const rows = answers.flatMap(({ node, value }) =>
              list(value[0]).map((reply): Part => {
                const part = record(reply);
                return {
                  node,
                  id: text(part.id),
                  stage: text(part.stage),
                  ageMs: num(part["age-ms"]),
                  keys: num(part["claimed-keys"]),
                  slots: list(part["awaits-slots"]).map((slot) => num(slot)),
                };
              }),
            );
            return <Table rows={rows.filter(({ ageMs }) => ageMs >= SHOWN_FROM_MS)} columns={COLUMNS} empty="No part is waiting" />;
          }}
        </Loaded>
        {info.data && Number(sumInfo(info.data).txn_across_in_doubt) > 0 && (
          <p className="bad">
            Requests for the keys of parts in doubt get TRYAGAIN. Start the primary that they wait for. If its group is lost for good,
            moonctl cluster transactions shows the way out.
          </p>
        )}
      </Card>
    </>
  );
}

function Counters({ info }: { info: Record<string, number> }) {
  const figure = (name: string) => count(Number(info[`txn_across_${name}`]));
  return (
    <Facts
      items={[
        ["Committed", figure("commits")],
        ["Retries", figure("retries")],
        ["Waits for keys", figure("waits")],
        ["Refused", figure("refusals")],
        ["Undecided now", figure("undecided")],
        ["In doubt now", figure("in_doubt")],
      ]}
    />
  );
}
