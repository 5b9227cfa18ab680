import { useState } from "react";
import { compact, count, duration, micros, percent, plural, size, traffic } from "../../lib/format";
import { type Fields, infoRate, infoRows, live, type Sample, subfields } from "../../lib/live";
import { href } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Bar, Card, Page, Problem, Segments, Spinner, Tile } from "../../ui/basics";
import { ChartCard, peak, Sparkline } from "../../ui/charts";
import { Table } from "../../ui/Table";
import { SlowLogTable, useSlowLog } from "../activity/SlowLog";
import { Latency } from "./Latency";
import { Warnings } from "./Warnings";

/** Per second, between each sample and the one before it. A counter that was reset gives 0. */
function rates(samples: Sample[], counter: keyof Sample): number[] {
  return samples.slice(1).map((sample, i) => {
    const before = samples[i] ?? sample;
    return Math.max(0, Math.round(((sample[counter] - before[counter]) * 1000) / (sample.time - before.time)));
  });
}

export default function Overview() {
  const { state, info, samples: all } = useStore(live);
  const [range, setRange] = useState("5 min");
  const slowLog = useSlowLog(6);
  if (state === "refused")
    return (
      <Page title="Overview">
        <Problem>This user may not run INFO, where the figures come from. The ACL rule +info allows it.</Problem>
      </Page>
    );
  if (!info.moon_version) return <Spinner />;
  const since = (all.at(-1)?.time ?? 0) - parseInt(range) * 60_000;
  const samples = all.filter(({ time }) => time >= since);
  const times = samples.slice(1).map(({ time }) => time);
  const network = [
    { name: "Sent", values: rates(samples, "net_out") },
    { name: "Received", values: rates(samples, "net_in") },
  ];
  const role = info.role === "slave" ? "replica" : "primary";
  return (
    <Page
      title="Overview"
      hint={`Moon ${info.moon_version} · ${role} on port ${info.tcp_port} · up ${duration(Number(info.uptime_in_seconds))}`}
      actions={<Segments label="Time range" options={["1 min", "5 min", "15 min"]} value={range} onChange={setRange} />}
    >
      <Warnings info={info} />
      <Tiles samples={samples} info={info} />
      <ChartCard
        title="Throughput"
        hint="per second"
        span={7}
        times={times}
        format={compact}
        series={[
          { name: "Commands", values: rates(samples, "commands") },
          { name: "Keys found", values: rates(samples, "hits") },
        ]}
      />
      <Latency minutes={parseInt(range)} />
      <Commands />
      <ChartCard title="Network" hint="per second" span={5} times={times} format={traffic} series={network} />
      <Card title="Latest slow commands" span={7} actions={<a href={href("activity")}>Slow log</a>}>
        <SlowLogTable query={slowLog} />
      </Card>
      <Shards span={5} />
    </Page>
  );
}

function Tiles({ samples, info }: { samples: Sample[]; info: Fields }) {
  const [commands, hits, misses] = [rates(samples, "commands"), rates(samples, "hits"), rates(samples, "misses")];
  const sum = (values: number[]) => values.reduce((a, b) => a + b, 0);
  const limit = Number(info.maxmemory);
  return (
    <>
      <Tile
        label="Commands per second"
        value={count(commands.at(-1) ?? NaN)}
        detail={`peak ${compact(peak(commands))} · ${plural(Number(info.connected_clients), "client")}`}
      >
        <Sparkline values={commands} />
      </Tile>
      <Tile
        label="Keys"
        value={count(samples.at(-1)?.keys ?? NaN)}
        detail={`${compact(Number(info.expired_keys))} expired · ${compact(Number(info.evicted_keys))} evicted`}
      >
        <Sparkline values={samples.map(({ keys }) => keys)} />
      </Tile>
      <Tile
        label="Memory"
        value={size(Number(info.used_memory))}
        detail={limit ? `of ${size(limit)} · ${info.maxmemory_policy}` : "no limit set"}
      >
        <Sparkline values={samples.map(({ memory }) => memory)} />
      </Tile>
      <Tile
        label="Hit ratio"
        value={percent(sum(hits) / (sum(hits) + sum(misses)))}
        detail={`${count(misses.at(-1) ?? 0)} misses per second`}
      >
        <Sparkline values={hits.map((hit, i) => hit / (hit + (misses[i] ?? 0))).filter(Number.isFinite)} />
      </Tile>
    </>
  );
}

function Commands() {
  const now = useStore(live);
  const rows = infoRows(now.info, /^cmdstat_(.+)/)
    .map(({ id, name, fields }) => ({
      command: id.toUpperCase().replace("|", " "),
      calls: Number(fields.calls),
      rate: infoRate(now, name, "calls"),
      latency: subfields(now.info[`latency_percentiles_usec_${id}`]),
    }))
    .sort((a, b) => b.calls - a.calls);
  return (
    <Card title="Commands" hint="since the start" span={7}>
      <Table
        rows={rows}
        height={216}
        columns={[
          ["Command", (row) => row.command, "mono"],
          ["", (row) => <Bar share={row.calls / (rows[0]?.calls ?? 1)} />],
          ["Calls", (row) => compact(row.calls), "right"],
          ["Per second", (row) => count(row.rate), "right"],
          ["p50", (row) => micros(Number(row.latency.p50)), "right"],
          ["p99", (row) => micros(Number(row.latency.p99)), "right"],
        ]}
      />
    </Card>
  );
}

export function Shards({ span }: { span: number }) {
  const now = useStore(live);
  const rows = infoRows(now.info, /^shard(\d+)$/).map((row) => ({ ...row, keys: Number(row.fields.keys) }));
  const total = rows.reduce((sum, { keys }) => sum + keys, 0);
  return (
    <Card title="Shards" hint="threads of this node" span={span}>
      <Table
        rows={rows}
        height={260}
        columns={[
          ["Shard", (row) => row.id],
          ["", (row) => <Bar share={row.keys / total} />],
          ["Keys", (row) => compact(row.keys), "right"],
          ["Clients", (row) => row.fields.clients, "right"],
          ["Commands/s", (row) => count(infoRate(now, row.name, "commands")), "right"],
        ]}
      />
    </Card>
  );
}
