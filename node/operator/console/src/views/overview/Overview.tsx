import { useState } from "react";
import { cluster, type Member, useNodes } from "../../lib/cluster";
import { compact, count, duration, micros, percent, plural, size, traffic } from "../../lib/format";
import { type Fields, infoRate, infoRows, live, type Sample, subfields } from "../../lib/live";
import { href } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Bar, Card, Empty, Page, Problem, Segments, Spinner, Tile } from "../../ui/basics";
import { ChartCard, type Mark, peak, Sparkline } from "../../ui/charts";
import { Missing, NodeChoice, useChosenNode } from "../../ui/nodes";
import { Table } from "../../ui/Table";
import { SlowLogTable } from "../activity/SlowLog";
import { Events, useEvents } from "./Events";
import { Nodes } from "./Nodes";
import { type Point, useTimeline } from "./timeline";
import { Welcome } from "./Welcome";

const RANGES = { "5 min": 300_000, "15 min": 900_000, "1 h": 3_600_000, "6 h": 21_600_000 };
type Range = keyof typeof RANGES;

/** Returns a counter's rate per second between each sample and the one before it. A counter that was reset gives 0. */
function rates(samples: Sample[], counter: keyof Sample): number[] {
  return samples.slice(1).map((sample, i) => {
    const before = samples[i] ?? sample;
    return Math.max(0, Math.round(((sample[counter] - before[counter]) * 1000) / (sample.time - before.time)));
  });
}

export default function Overview() {
  const { state, info, samples: all } = useStore(live);
  const { enabled, members } = useStore(cluster);
  const [range, setRange] = useState<Range>("5 min");
  const node = useChosenNode();
  const timeline = useTimeline(RANGES[range], node);
  const events = useEvents();
  const slowLog = useNodes([["SLOWLOG", "GET", 6]], 5000, node);
  if (state === "refused")
    return (
      <Page title="Overview">
        <Problem>This user may not see the figures of the node. That takes the ACL rule +info, and no workspace.</Problem>
      </Page>
    );
  if (!info.moon_version) return <Spinner />;
  const samples = all.filter(({ time }) => time >= (all.at(-1)?.time ?? 0) - RANGES[range]);
  const hasVitals = members.some(({ vitals }) => vitals.id);
  const role = info.role === "slave" ? "replica" : "primary";
  const actions = (
    <>
      <Missing from={timeline.data?.from} />
      <NodeChoice />
      <Segments label="Time range" options={Object.keys(RANGES) as Range[]} value={range} onChange={setRange} />
    </>
  );
  return (
    <Page
      title="Overview"
      hint={`Moon ${info.moon_version} · ${role} on port ${info.tcp_port} · up ${duration(Number(info.uptime_in_seconds))}`}
      actions={actions}
    >
      <Welcome />
      {enabled && !hasVitals && (
        <div className="note plain">
          The first four figures are those of this node. Those of all nodes need the ACL rule +cluster|vitals.
        </div>
      )}
      {hasVitals ? (
        <ClusterTiles members={members.filter(({ id }) => !node || id === node)} points={timeline.data?.points ?? []} />
      ) : (
        <NodeTiles samples={samples} info={info} />
      )}
      {members[0]?.id && <Nodes actions={<a href={href("cluster")}>Operate</a>} />}
      <History points={timeline.data?.points} error={timeline.error} marks={events.marks} />
      <Events events={events} span={6} />
      <Card title="Latest slow commands" span={7} actions={<a href={href("activity")}>Slow log</a>}>
        <SlowLogTable query={slowLog} limit={6} />
      </Card>
      <Shards span={5} />
      <Commands />
      <ChartCard
        title="Network"
        hint="of this node, per second"
        span={5}
        times={samples.slice(1).map(({ time }) => time)}
        format={traffic}
        series={[
          { name: "Sent", values: rates(samples, "net_out") },
          { name: "Received", values: rates(samples, "net_in") },
        ]}
      />
    </Page>
  );
}

function History({ points: loaded, error, marks }: { points?: Point[]; error?: string; marks: Mark[] }) {
  const points = loaded ?? [];
  const of = (name: string, field: keyof Point) => ({ name, values: points.map((point) => point[field]) });
  const measured = (name: "p50" | "p99") => ({ name, values: points.map((point) => point[name] || NaN) });
  const charts = [
    {
      title: "Throughput",
      hint: cluster.get().enabled ? "per second; a replica counts the writes it copies" : "per second",
      format: compact,
      series: [of("Commands", "commands")],
    },
    { title: "Latency", hint: "time in the slowest node", format: micros, series: [measured("p50"), measured("p99")] },
    { title: "Errors", hint: "error replies per minute", format: compact, series: [of("Errors", "errors")] },
  ];
  return charts.map((chart) =>
    points.length > 1 ? (
      <ChartCard key={chart.title} span={6} times={points.map(({ time }) => time)} marks={marks} {...chart} />
    ) : (
      <Card key={chart.title} title={chart.title} span={6}>
        {loaded || error ? <Empty title={error ?? "The node takes a sample every five seconds"} /> : <Spinner />}
      </Card>
    ),
  );
}

function ClusterTiles({ members, points }: { members: Member[]; points: Point[] }) {
  const up = members.filter(({ silent }) => !silent);
  const sum = (field: string, nodes = up) => nodes.reduce((total, { vitals }) => total + Number(vitals[field] ?? 0), 0);
  const owners = members.length > 1 ? up.filter(({ slots }) => slots) : up;
  const line = (field: keyof Point) => <Sparkline values={points.map((point) => point[field])} />;
  const busiest = peak([sum("ops"), ...points.map(({ commands }) => commands)]);
  return (
    <>
      <Tile label="Commands per second" value={count(sum("ops"))} detail={`peak ${compact(busiest)} · ${plural(up.length, "node")}`}>
        {line("commands")}
      </Tile>
      <Tile
        label="Keys"
        value={count(sum("keys", owners))}
        detail={members.length > 1 ? `on ${plural(owners.length, "primary")}` : "on this member"}
      >
        {line("keys")}
      </Tile>
      <Tile label="Memory" value={size(sum("memory"))} detail={sum("maxmemory") ? `of ${size(sum("maxmemory"))}` : "no limit set"}>
        {line("memory")}
      </Tile>
      <Tile
        label="p99 latency"
        value={micros(peak(up.map(({ vitals }) => Number(vitals.p99))) || NaN)}
        detail={`${plural(sum("errors"), "error")} per minute`}
      >
        {line("p99")}
      </Tile>
    </>
  );
}

function NodeTiles({ samples, info }: { samples: Sample[]; info: Fields }) {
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
    <Card title="Commands" hint="of this node, since its start" span={7}>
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
