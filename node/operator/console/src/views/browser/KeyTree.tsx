// A virtualized key tree: only the visible rows are rendered, and only their types, sizes and TTLs are fetched.
import { useVirtualizer } from "@tanstack/react-virtual";
import { type KeyboardEvent, useEffect, useMemo, useRef, useState } from "react";
import { display, fromRaw } from "../../lib/bytes";
import { clip, compact, duration, size } from "../../lib/format";
import { buildTree, keyHref, SCALED_MIN } from "../../lib/keys";
import { go } from "../../lib/route";
import { useTenants } from "../../lib/tenants";
import { Icon } from "../../ui/basics";
import { flatten, keyId, type Row } from "./rows";
import { describeKeys, type KeyMeta, ttlTone, TypeBadge } from "./types";

interface Props {
  keys?: string[];
  /** While the scan is incomplete: the estimated number of keys in the database for each key found so far. */
  scale: number;
  current?: string;
  edits: number;
  checked: ReadonlySet<string>;
  onCheck: (ids: Set<string>) => void;
}

const ROW_HEIGHT = 30;
const STEPS: Record<string, number> = { ArrowDown: 1, ArrowUp: -1, PageDown: 20, PageUp: -20, End: Infinity, Home: -Infinity };

/** Fetches the metadata of the rows once scrolling stops. If that fails, the rows show only names. */
function useMeta(rows: Row[], edits: number) {
  const [meta, setMeta] = useState(new Map<string, KeyMeta | undefined>());
  const wanted = JSON.stringify(rows.filter((row) => !row.folder).map((row) => row.name));
  useEffect(() => {
    const names = JSON.parse(wanted) as string[];
    let stale = false;
    const timer = setTimeout(async () => {
      const found = await describeKeys(names.map(fromRaw)).catch(() => []);
      if (!stale) setMeta(new Map(names.map((name, i) => [name, found[i]])));
    }, 80);
    return () => {
      stale = true;
      clearTimeout(timer);
    };
  }, [wanted, edits]);
  return meta;
}

export function KeyTree({ keys, scale, current, edits, checked, onCheck }: Props) {
  const ref = useRef<HTMLDivElement>(null);
  const [toggled, setToggled] = useState(new Map<string, boolean>());
  const [active, setActive] = useState(0);
  const tree = useMemo(() => buildTree(keys ?? []), [keys]);
  const currentFolder = current?.slice(0, current.lastIndexOf(":") + 1);
  const rows = useMemo(() => flatten(tree, toggled, currentFolder), [tree, toggled, currentFolder]);
  // eslint-disable-next-line react-hooks/incompatible-library -- This matters only to the React Compiler, which the build does not use.
  const list = useVirtualizer({ count: rows.length, getScrollElement: () => ref.current, estimateSize: () => ROW_HEIGHT, overscan: 8 });
  const first = list.getVirtualItems()[0]?.index ?? 0;
  const visible = rows.slice(first, first + list.getVirtualItems().length);
  const meta = useMeta(visible, edits);

  function open(row: Row, index: number) {
    setActive(index);
    if (row.folder) setToggled(new Map(toggled).set(row.name, !row.folder.open));
    else go(keyHref(fromRaw(row.name)));
  }
  function check({ id }: Row) {
    const next = new Set(checked);
    if (!next.delete(id)) next.add(id);
    onCheck(next);
  }
  function onKey(event: KeyboardEvent) {
    const [row, step] = [rows[active], STEPS[event.key]];
    if (step) {
      const next = Math.max(0, Math.min(rows.length - 1, active + step));
      setActive(next);
      list.scrollToIndex(next);
    } else if (event.key === "a" && (event.ctrlKey || event.metaKey)) onCheck(new Set(keys?.map(keyId)));
    else if (row && event.key === " ") check(row);
    else if (row && ["Enter", row.folder?.open ? "ArrowLeft" : "ArrowRight"].includes(event.key)) open(row, active);
    else return;
    event.preventDefault();
  }
  return (
    <div
      ref={ref}
      className="tree"
      role="tree"
      aria-label="Keys"
      hidden={!rows.length}
      tabIndex={0}
      onKeyDown={onKey}
      aria-activedescendant={visible[active - first] && `row-${active}`}
    >
      <div style={{ height: list.getTotalSize(), paddingTop: first * ROW_HEIGHT }}>
        {visible.map((row, i) => (
          <TreeRow
            key={row.id}
            row={row}
            index={first + i}
            scale={scale}
            meta={meta.get(row.name)}
            state={{ active: first + i === active, checked: checked.has(row.id), current: !row.folder && row.name === current }}
            onOpen={open}
            onCheck={check}
          />
        ))}
      </div>
    </div>
  );
}

interface RowProps {
  row: Row;
  index: number;
  scale: number;
  meta?: KeyMeta;
  state: Record<"active" | "checked" | "current", boolean>;
  onOpen: (row: Row, index: number) => void;
  onCheck: (row: Row) => void;
}

const folderCount = (found: number, scale: number) =>
  scale === 1 ? compact(found) : found < SCALED_MIN ? `${found}+` : `≈ ${compact(found * scale)}`;

function TreeRow({ row, index, scale, meta, state, onOpen, onCheck }: RowProps) {
  const { named } = useTenants();
  return (
    <div
      id={`row-${index}`}
      className={state.active ? "row active" : "row"}
      role="treeitem"
      aria-level={row.depth + 1}
      aria-expanded={row.folder?.open}
      aria-checked={state.checked}
      aria-selected={state.current}
      onClick={() => onOpen(row, index)}
    >
      <i
        className="tick"
        style={{ marginRight: row.depth * 12 }}
        onClick={(event) => {
          event.stopPropagation();
          onCheck(row);
        }}
      />
      {row.folder ? <Icon path={row.folder.open ? "m4 6 4 4 4-4" : "m6 4 4 4-4 4"} /> : <TypeBadge type={meta?.type} />}
      <span className="name mono">{clip(named(display(fromRaw(row.label)))) || '""'}</span>
      {!row.folder && meta && meta.ttl >= 0 && <small className={ttlTone(meta.ttl)}>{duration(meta.ttl / 1000)} ·</small>}
      <small>{row.folder ? folderCount(row.folder.count, scale) : meta && size(meta.size)}</small>
    </div>
  );
}
