import { useState } from "react";
import { call } from "../../lib/api";
import { clock, micros, size } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { bytes, list, num, pairs, record } from "../../lib/reply";
import { Bar, Card, Empty, Loaded, Segments } from "../../ui/basics";
import { toastError } from "../../ui/dialogs";
import { KeyLink, Table } from "../../ui/Table";

const SECONDS = 30;
const METRICS = { CPU: { field: "by-cpu-time-us", format: micros }, Traffic: { field: "by-net-bytes", format: size } };

export function HotKeys() {
  const [metric, setMetric] = useState<keyof typeof METRICS>("CPU");
  const query = useQuery(async () => record(list(await call("HOTKEYS", "GET"))[0]), [], 2000);
  const { field, format } = METRICS[metric];
  const tracking = num(query.data?.["tracking-active"]) === 1;
  const started = num(query.data?.["collection-start-time-unix-ms"]);
  const rows = pairs(query.data?.[field]).map(([key, amount]) => ({ key: bytes(key), amount: num(amount) }));
  const toggle = () =>
    call("HOTKEYS", ...(tracking ? ["STOP"] : ["START", "METRICS", 2, "CPU", "NET", "COUNT", 20, "DURATION", SECONDS])).then(
      query.reload,
      toastError,
    );
  return (
    <Card
      title="Hot keys"
      hint={started > 0 && `${tracking ? "tracking since" : "tracked at"} ${clock(started)}`}
      span={7}
      actions={
        <>
          <Segments label="Rank by" options={["CPU", "Traffic"]} value={metric} onChange={setMetric} />
          <button onClick={toggle}>{tracking ? "Stop" : `Track for ${SECONDS} s`}</button>
        </>
      }
    >
      <Loaded query={query}>
        {() =>
          started ? (
            <Table
              rows={rows}
              height={300}
              empty="No key has been used"
              columns={[
                ["Key", (row) => <KeyLink name={row.key} />, "mono wide"],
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
