// Percentiles of the last seconds, from the growth of the node's cumulative histograms.
import { useRef } from "react";
import { call } from "../../lib/api";
import { micros } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { num, pairs, record, text } from "../../lib/reply";
import { Card, Empty } from "../../ui/basics";
import { ChartCard } from "../../ui/charts";

/** Calls by the upper bound of their bucket, in microseconds. */
type Histogram = Map<number, number>;

/** Left out, or an idle node would show the latency of being watched. */
const MONITORING = /^(info|latency|slowlog|hello|readonly)\b/;
const EVERY_MS = 2000;
const POINTS_MAX = (15 * 60_000) / EVERY_MS;
let points: { time: number; p50: number; p99: number }[] = [];

async function readHistogram(): Promise<Histogram> {
  const all: Histogram = new Map();
  for (const [name, command] of pairs(await call("LATENCY", "HISTOGRAM"))) {
    if (MONITORING.test(text(name))) continue;
    let below = 0;
    for (const [bound, cumulative] of pairs(record(command).histogram_usec)) {
      all.set(num(bound), (all.get(num(bound)) ?? 0) + num(cumulative) - below);
      below = num(cumulative);
    }
  }
  return all;
}

/** Interpolates inside the bucket, which reaches down to half of its bound. */
function percentile(now: Histogram, before: Histogram, share: number): number {
  const buckets = [...now].map(([bound, calls]) => ({ bound, calls: calls - (before.get(bound) ?? 0) })).filter(({ calls }) => calls > 0);
  let rank = share * buckets.reduce((sum, { calls }) => sum + calls, 0);
  for (const { bound, calls } of buckets.sort((a, b) => a.bound - b.bound)) {
    if (rank <= calls) return (bound / 2) * (1 + rank / calls);
    rank -= calls;
  }
  return NaN;
}

export function Latency({ minutes }: { minutes: number }) {
  const last = useRef<Histogram>(undefined);
  async function measure() {
    const [before, now] = [last.current, await readHistogram()];
    last.current = now;
    if (before)
      points = [...points.slice(-POINTS_MAX), { time: Date.now(), p50: percentile(now, before, 0.5), p99: percentile(now, before, 0.99) }];
    return points;
  }
  const { data = points, error } = useQuery(measure, [], EVERY_MS);
  const shown = data.filter(({ time }) => time >= Date.now() - minutes * 60_000);
  if (error || shown.filter(({ p50 }) => p50 > 0).length < 2)
    return (
      <Card title="Latency" span={5}>
        <Empty title={error ?? "Waiting for commands to measure"} />
      </Card>
    );
  const series = (["p50", "p99"] as const).map((name) => ({ name, values: shown.map((point) => point[name]) }));
  return (
    <ChartCard title="Latency" hint="time in the node" span={5} times={shown.map(({ time }) => time)} series={series} format={micros} />
  );
}
