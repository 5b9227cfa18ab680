import type { Fields } from "../../lib/live";
import { Try } from "../../ui/basics";

const isNearlyFull = (info: Fields) =>
  Number(info.maxmemory) > 0 && Number(info.used_memory) - Number(info.mem_not_counted_for_evict) > 0.9 * Number(info.maxmemory);

const WARNINGS: { applies: (info: Fields) => boolean; what: string; why: string; next: string }[] = [
  {
    applies: (info) => info.loading === "1",
    what: "The node is loading its data.",
    why: "Commands on keys are refused until it is done.",
    next: "INFO persistence",
  },
  {
    applies: (info) => info.aof_last_write_status === "err",
    what: "The journal cannot be written.",
    why: "Writes are refused. Check the disk and the node's log.",
    next: "INFO persistence",
  },
  {
    applies: (info) => info.rdb_last_bgsave_status === "err",
    what: "The last save failed.",
    why: "Check the disk and the node's log, then save again.",
    next: "BGSAVE",
  },
  {
    applies: (info) => isNearlyFull(info) && info.maxmemory_policy === "noeviction",
    what: "Memory is over 90 % of its limit.",
    why: "Nothing is evicted, so writes fail at the limit.",
    next: "CONFIG GET maxmemory*",
  },
  {
    applies: (info) => info.master_link_status === "down",
    what: "This replica has no link to its primary.",
    why: "Its data may be stale.",
    next: "INFO replication",
  },
  {
    applies: (info) => Number(info.connected_clients) > 0.9 * Number(info.maxclients),
    what: "Over 90 % of maxclients are connected.",
    why: "At the limit new clients are refused.",
    next: "CLIENT LIST",
  },
];

export function Warnings({ info }: { info: Fields }) {
  return WARNINGS.filter(({ applies }) => applies(info)).map(({ what, why, next }) => (
    <div key={what} className="note">
      <span>
        <b>{what}</b> {why}
      </span>
      <Try command={next} />
    </div>
  ));
}
