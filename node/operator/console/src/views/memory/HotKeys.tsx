import { useState } from "react";
import { askNodes, callOn, chosenNodes, useNodes } from "../../lib/cluster";
import { clock, micros, size } from "../../lib/format";
import { bytes, list, num, pairs, record } from "../../lib/reply";
import { Bar, Card, Empty, Loaded, Segments } from "../../ui/basics";
import { toastError } from "../../ui/dialogs";
import { Missing, nodeColumn } from "../../ui/nodes";
import { KeyLink, Table } from "../../ui/Table";

const SECONDS = 30;
const SHOWN = 20;
const METRICS = { CPU: { field: "by-cpu-time-us", format: micros }, Traffic: { field: "by-net-bytes", format: size } };

export function HotKeys({ node: only }: { node: string }) {
  const [metric, setMetric] = useState<keyof typeof METRICS>("CPU");
  const query = useNodes([["HOTKEYS", "GET"]], 2000, only);
  const { field, format } = METRICS[metric];
  const reports = (query.data?.answers ?? []).map(({ node, value }) => ({ node, report: record(list(value[0])[0]) }));
  const tracking = reports.filter(({ report }) => num(report["tracking-active"]) === 1).map(({ node }) => node);
  const started = Math.max(0, ...reports.map(({ report }) => num(report["collection-start-time-unix-ms"])));
  const rows = reports
    .flatMap(({ node, report }) => pairs(report[field]).map(([key, amount]) => ({ node, key: bytes(key), amount: num(amount) })))
    .sort((a, b) => b.amount - a.amount)
    .slice(0, SHOWN);
  const command = tracking.length ? ["STOP"] : ["START", "METRICS", 2, "CPU", "NET", "COUNT", SHOWN, "DURATION", SECONDS];
  const toggle = () =>
    askNodes(tracking.length ? tracking : chosenNodes(only), (node) => callOn(node, ["HOTKEYS", ...command])).then(
      query.reload,
      toastError,
    );
  return (
    <Card
      title="Hot keys"
      hint={started > 0 && `${tracking.length ? "tracking since" : "tracked at"} ${clock(started)}`}
      span={7}
      actions={
        <>
          <Segments label="Rank by" options={["CPU", "Traffic"]} value={metric} onChange={setMetric} />
          <button onClick={toggle}>{tracking.length ? "Stop" : `Track for ${SECONDS} s`}</button>
        </>
      }
    >
      <Missing from={query.data} />
      <Loaded query={query}>
        {() =>
          started ? (
            <Table
              rows={rows}
              height={300}
              empty="No key has been used"
              columns={[
                ["Key", (row) => <KeyLink name={row.key} />, "mono wide"],
                ...nodeColumn<(typeof rows)[number]>(),
                ["", (row) => <Bar share={row.amount / (rows[0]?.amount ?? 1)} />],
                [metric, (row) => format(row.amount), "right"],
              ]}
            />
          ) : (
            <Empty title="Nothing tracked yet">Tracking finds the keys that take the most time and traffic.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}
