// What the nodes have kept of the last hours (LATENCY TIMELINE), joined into one series.
import { useRef } from "react";
import { askNodes, callOn, chosenNodes, type FromNodes } from "../../lib/cluster";
import { useQuery } from "../../lib/hooks";
import { list, num, type Reply } from "../../lib/reply";

type Sample = Record<"time" | "length" | "commands" | "errors" | "p50" | "p99" | "memory" | "keys", number>;
/** Commands a second, errors a minute, latencies in microseconds. */
export type Point = Omit<Sample, "length">;

const INTERVAL_MS = 5000;
const POINTS_MAX = 240;

function parse(reply: Reply): Sample {
  const [time = 0, length = 0, commands = 0, errors = 0, p50 = 0, p99 = 0, , memory = 0, keys = 0] = list(reply).map(num);
  return { time, length, commands, errors, p50: p50 / 1000, p99: p99 / 1000, memory, keys };
}

const sum = (samples: Sample[], of: (sample: Sample) => number) => samples.reduce((total, sample) => total + of(sample), 0);

/** Percentiles cannot be added, so each point takes the worst value among its nodes and intervals. */
function join({ answers }: FromNodes<Sample[]>, rangeMs: number): Point[] {
  const width = Math.ceil(rangeMs / POINTS_MAX / INTERVAL_MS) * INTERVAL_MS;
  const newest = answers.flatMap(({ value }) => value.at(-1)?.time ?? []);
  // Leave out the newest interval if some node has not reported it yet. The missing share would show as a dip.
  const end = Math.max(Math.min(...newest), Math.max(...newest) - INTERVAL_MS);
  const points = new Map<number, Point>();
  for (const { node, value } of answers) {
    const buckets = new Map<number, Sample[]>();
    for (const sample of value.filter(({ time }) => time <= end)) {
      const time = Math.min(end, Math.ceil(sample.time / width) * width);
      buckets.set(time, [...(buckets.get(time) ?? []), sample]);
    }
    for (const [time, samples] of buckets) {
      const point = points.get(time) ?? { time, commands: 0, errors: 0, p50: 0, p99: 0, memory: 0, keys: 0 };
      const seconds = sum(samples, ({ length }) => length) / 1000;
      point.commands += sum(samples, ({ commands }) => commands) / seconds;
      point.errors += (sum(samples, ({ errors }) => errors) * 60) / seconds;
      point.p50 = Math.max(point.p50, ...samples.map(({ p50 }) => p50));
      point.p99 = Math.max(point.p99, ...samples.map(({ p99 }) => p99));
      point.memory += samples.at(-1)?.memory ?? 0;
      if (!node.primary || answers.length === 1) point.keys += samples.at(-1)?.keys ?? 0;
      points.set(time, point);
    }
  }
  return [...points.values()].sort((a, b) => a.time - b.time);
}

/** After the first load each node is asked only for what is new. */
export function useTimeline(rangeMs: number, only: string) {
  const kept = useRef(new Map<string, Sample[]>());
  async function load() {
    const from = await askNodes(chosenNodes(only), async (node) => {
      const name = `${rangeMs} ${node.id}`;
      const old = kept.current.get(name) ?? [];
      // Use the node's own clock for the start of the range, because the browser's may differ.
      const now = old.length ? 0 : Number(/server_time_usec:(\d+)/.exec(String((await callOn(node, ["INFO", "server"]))[0]))?.[1]) / 1000;
      const [fresh] = await callOn(node, ["LATENCY", "TIMELINE", old.at(-1)?.time ?? Math.floor(now - rangeMs)]);
      const all = [...old, ...list(fresh).map(parse)].slice(-rangeMs / INTERVAL_MS);
      kept.current.set(name, all);
      return all;
    });
    return { from, points: join(from, rangeMs) };
  }
  return useQuery(load, [rangeMs, only], INTERVAL_MS);
}
