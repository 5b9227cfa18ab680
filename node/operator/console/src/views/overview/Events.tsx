// The timeline of events: those of the cluster, and those derived from this node's INFO.
import { call } from "../../lib/api";
import { rowsOf, useInCluster } from "../../lib/cluster";
import { clock, duration, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { type Fields, live } from "../../lib/live";
import { useStore } from "../../lib/store";
import { Card } from "../../ui/basics";
import type { Mark } from "../../ui/charts";
import { Table } from "../../ui/Table";

const DAY_MS = 86_400_000;

function ownEvents(info: Fields): Mark[] {
  const now = Number(info.server_time_usec) / 1000;
  const started = now - Number(info.uptime_in_seconds) * 1000;
  const backupAge = Number(info.backup_age_seconds);
  return [
    { time: started, label: "This node started" },
    { time: Number(info.rdb_saves) > 0 ? Number(info.rdb_last_save_time) * 1000 : NaN, label: "This node saved its data" },
    { time: backupAge >= 0 ? now - backupAge * 1000 : NaN, label: "A backup was made" },
  ].filter(({ time }) => time > 0);
}

/** Returns the events, the latest first. */
export function useEvents() {
  const inCluster = useInCluster();
  const { info } = useStore(live);
  const { data = [], error } = useQuery(async () => (inCluster ? rowsOf(await call("CLUSTER", "EVENTS")) : []), [inCluster], 3000);
  const marks = [...data.map(({ time, event = "" }) => ({ time: Number(time), label: event })).reverse(), ...ownEvents(info)];
  // Sort by two-second intervals. INFO's times are whole seconds, so an exact sort would make an event jump back and forth.
  return { marks: marks.sort((a, b) => Math.floor(b.time / 2000) - Math.floor(a.time / 2000)), error };
}

export function Events({ events: { marks, error }, span }: { events: ReturnType<typeof useEvents>; span: number }) {
  const age = ({ time }: Mark) => Math.max(0, Date.now() - time);
  return (
    <Card title="Events" hint={error ?? "latest first"} span={span}>
      <Table
        rows={marks}
        height={202}
        empty="Nothing has happened"
        columns={[
          ["Time", (mark) => (age(mark) < DAY_MS ? clock(mark.time).slice(0, 5) : timestamp(mark.time).slice(0, 16)), "dim"],
          ["Event", (mark) => mark.label, "wide wrap"],
          ["Ago", (mark) => duration(age(mark) / 1000), "right dim"],
        ]}
      />
    </Card>
  );
}
