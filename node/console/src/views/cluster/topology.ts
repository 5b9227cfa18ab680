// The cluster as this node sees it.
import { batch, checked } from "../../lib/api";
import { parseInfo } from "../../lib/live";
import { lines, list, num, pairs, record, type Reply, text } from "../../lib/reply";

export const SLOTS = 16384;

export interface Member {
  id: string;
  address: string;
  isPrimary: boolean;
  health: string;
  offset: number;
}
/** A primary with its replicas. Ranges include both ends. */
export interface Group {
  ranges: [number, number][];
  slots: number;
  members: Member[];
}
export interface Migration {
  slots: string;
  from: string;
  to: string;
  state: string;
}
export type Topology = Awaited<ReturnType<typeof readTopology>>;

function parseGroup(reply: Reply): Group {
  const { slots, nodes } = record(reply);
  const ranges = pairs(slots).map(([first, last]): [number, number] => [num(first), num(last)]);
  const members = list(nodes)
    .map(record)
    .map((node) => ({
      id: text(node.id),
      address: `${text(node.endpoint) || text(node.ip)}:${text(node.port || node["tls-port"])}`,
      isPrimary: text(node.role) === "master",
      health: text(node.health),
      offset: num(node["replication-offset"]),
    }));
  return {
    ranges,
    slots: ranges.reduce((sum, [first, last]) => sum + last - first + 1, 0),
    members: members.sort((a, b) => Number(b.isPrimary) - Number(a.isPrimary)),
  };
}

/** Slots that move key by key: CLUSTER NODES marks them with [slot->-target] or [slot-<-source]. */
function openSlots(line: string): Migration[] {
  const [own = ""] = line.split(" ");
  return Array.from(line.matchAll(/\[(\d+)-([<>])-(\w+)\]/g), ([, slots = "", arrow, other = ""]) =>
    arrow === ">" ? { slots, from: own, to: other, state: "migrating" } : { slots, from: other, to: own, state: "importing" },
  );
}

export async function readTopology() {
  const [info, shards, myId, nodes, jobs] = await batch(
    ["INFO", "SHARDS", "MYID", "NODES", "GETSLOTMIGRATIONS"].map((word) => ["CLUSTER", word]),
  );
  const firstSlot = (group: Group) => group.ranges[0]?.[0] ?? SLOTS;
  const atomic = list(jobs)
    .map(record)
    .map((job) => ({ slots: text(job.slot_ranges), from: text(job.source_node), to: text(job.target_node), state: text(job.state) }));
  return {
    info: parseInfo(checked(info)),
    groups: list(checked(shards))
      .map(parseGroup)
      .sort((a, b) => firstSlot(a) - firstSlot(b)),
    myId: text(myId),
    migrations: [...atomic, ...lines(nodes).flatMap(openSlots)],
  };
}
