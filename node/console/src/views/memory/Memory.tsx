import { percent, size } from "../../lib/format";
import { live } from "../../lib/live";
import { useStore } from "../../lib/store";
import { Page, Tile } from "../../ui/basics";
import { HotKeys } from "./HotKeys";
import { Prefixes } from "./Prefixes";

export default function Memory() {
  return (
    <Page title="Memory & hot keys">
      <Totals />
      <Prefixes />
      <HotKeys />
    </Page>
  );
}

function Totals() {
  const { info } = useStore(live);
  const of = (field: string) => size(Number(info[field]));
  const share = Number(info.maxmemory)
    ? `${percent(Number(info.used_memory) / Number(info.maxmemory))} of ${of("maxmemory")}`
    : "no limit set";
  return (
    <>
      <Tile label="Used" value={of("used_memory")} detail={`${share} · peak ${of("used_memory_peak")}`} />
      <Tile label="Keys and values" value={of("used_memory_dataset")} detail={`and ${of("used_memory_tables")} of tables`} />
      <Tile
        label="Search indexes"
        value={of("search_used_memory")}
        detail={`journal ${of("used_memory_journal")} · clients ${of("used_memory_clients")}`}
      />
      <Tile label="Resident" value={of("used_memory_rss")} detail={`fragmentation ratio ${info.mem_fragmentation_ratio ?? "–"}`} />
    </>
  );
}
