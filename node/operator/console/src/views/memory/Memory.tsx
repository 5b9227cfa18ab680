import { sumInfo, useNodes } from "../../lib/cluster";
import { percent, plural, size } from "../../lib/format";
import { Bar, Card, Loaded, Page, Tile } from "../../ui/basics";
import { Missing, NodeChoice, useChosenNode } from "../../ui/nodes";
import { Table } from "../../ui/Table";
import { HotKeys } from "./HotKeys";
import { Prefixes } from "./Prefixes";

/** The fields resident_… of INFO memory. A kind that is not listed here is shown by its name. */
const KINDS: Record<string, string> = {
  program: "Program code",
  data: "Keys and values",
  tables: "Hash tables of keys",
  indexes: "Search indexes",
  history: "History of keys",
  engines: "Other engine data",
  scripts: "Scripts and functions",
  work: "Commands at work",
  connections: "Connections",
  system: "Threads and cluster",
  wal: "WAL buffers",
  fragmentation: "Fragmentation",
};

export default function Memory() {
  const node = useChosenNode();
  const query = useNodes([["INFO", "memory"]], 2000, node);
  const info = query.data ? sumInfo(query.data) : {};
  const of = (field: string) => size(info[field] ?? NaN);
  const { used_memory: used = NaN, used_memory_rss: resident = NaN, maxmemory } = info;
  const kinds = Object.entries(info)
    .flatMap(([field, bytes]) => (field.startsWith("resident_") ? [{ kind: field.slice("resident_".length), bytes }] : []))
    .sort((a, b) => b.bytes - a.bytes);
  const nodes = query.data?.answers.length ?? 0;
  return (
    <Page
      title="Memory & hot keys"
      hint={nodes > 1 && `totals of ${plural(nodes, "node")}, replicas included`}
      actions={
        <>
          <Missing from={query.data} />
          <NodeChoice />
        </>
      }
    >
      <Tile
        label="Used"
        value={of("used_memory")}
        detail={maxmemory ? `${percent(used / maxmemory)} of ${of("maxmemory")}` : "no limit set"}
      />
      <Tile label="Keys and values" value={of("used_memory_dataset")} detail={`and ${of("used_memory_tables")} of tables`} />
      <Tile label="Peak" value={of("used_memory_peak")} detail="since the start" />
      <Tile label="Resident" value={of("used_memory_rss")} detail="as the system counts it" />
      <Prefixes />
      <HotKeys node={node} />
      <Card title="Memory by kind" hint="adds up to the resident size">
        <Loaded query={query}>
          {() => (
            <Table
              rows={kinds}
              columns={[
                ["Kind", ({ kind }) => KINDS[kind] ?? kind],
                ["In INFO", ({ kind }) => `resident_${kind}`, "mono dim"],
                ["", ({ bytes }) => <Bar share={bytes / (kinds[0]?.bytes ?? 1)} />, "wide"],
                ["Size", ({ bytes }) => size(bytes), "right"],
                ["Share", ({ bytes }) => percent(bytes / resident), "right dim"],
              ]}
            />
          )}
        </Loaded>
      </Card>
    </Page>
  );
}
