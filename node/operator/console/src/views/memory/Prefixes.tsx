// Which prefixes and keys take the memory, from MEMORY USAGE of scanned keys.
import { hierarchy, treemap } from "d3-hierarchy";
import { useMemo, useState } from "react";
import { batch, call, checked } from "../../lib/api";
import { display, fromRaw, toRaw } from "../../lib/bytes";
import { clip, count, percent, plural, size } from "../../lib/format";
import { useQuery, useSize } from "../../lib/hooks";
import { buildTree, type Folder, keyHref, scan, SCALED_MIN } from "../../lib/keys";
import { num } from "../../lib/reply";
import { go } from "../../lib/route";
import { useTenants } from "../../lib/tenants";
import { color, COLORS } from "../../lib/theme";
import { Card, Empty, LinkButton, Loaded, Spinner, Swatch } from "../../ui/basics";
import { KeyLink, Table } from "../../ui/Table";

interface Part {
  label: string;
  size: number;
  count: number;
  color: string;
  open?: () => void;
}

const FIRST_SAMPLE = 10_000;
const SAMPLE_MAX = 1_000_000;
const PARTS_MAX = 60;

async function measure(limit: number, signal: AbortSignal, onProgress: (keys: number) => void) {
  const sizes = new Map<string, number>();
  let complete = true;
  for await (const keys of scan("*", signal)) {
    const replies = await batch(keys.map((key) => ["MEMORY", "USAGE", key]));
    keys.forEach((key, i) => num(replies[i]) > 0 && sizes.set(toRaw(key), num(replies[i])));
    if (!sizes.size) checked(replies[0]);
    onProgress(sizes.size);
    complete = sizes.size < limit;
    if (!complete) break;
  }
  const largest = [...sizes].sort((a, b) => b[1] - a[1]).slice(0, 50);
  const total = num(await call("DBSIZE"));
  return {
    sizes,
    largest,
    total,
    scale: complete ? 1 : Math.max(1, total / sizes.size),
    root: buildTree(sizes.keys(), (key) => sizes.get(key) ?? 0),
  };
}

/**
 * Returns the largest folders and keys in a folder, plus one part for the rest. In a sample, a folder's size is multiplied by `scale`. A
 * single key is not scaled; similar keys that were not sampled count towards the rest.
 */
function partsOf(
  folder: Folder,
  sizes: Map<string, number>,
  scale: number,
  named: (text: string) => string,
  enter: (child: Folder) => void,
): Part[] {
  const scaled = (child: Folder) => (child.count < SCALED_MIN ? child : { size: child.size * scale, count: child.count * scale });
  const all = [
    ...Array.from(folder.folders.values(), (child) => ({ ...scaled(child), name: `${child.prefix}*`, open: () => enter(child) })),
    ...folder.keys.map((name) => ({ name, size: sizes.get(name) ?? 0, count: 1, open: () => go(keyHref(fromRaw(name))) })),
  ].sort((a, b) => b.size - a.size);
  const parts: Part[] = all
    .slice(0, PARTS_MAX)
    .map((part, i) => ({ ...part, label: clip(named(display(fromRaw(part.name)))) || '""', color: color(i % (COLORS - 1)) }));
  const rest = (field: "size" | "count") => parts.reduce((left, part) => left - part[field], scaled(folder)[field]);
  return rest("count") >= 0.5
    ? [...parts, { label: "All others", size: rest("size"), count: rest("count"), color: color(COLORS - 1) }]
    : parts;
}

export function Prefixes() {
  const { named } = useTenants();
  const [limit, setLimit] = useState(FIRST_SAMPLE);
  const [progress, setProgress] = useState(0);
  const [path, setPath] = useState<Folder[]>([]);
  const query = useQuery((signal) => measure(limit, signal, setProgress), [limit]);
  const { sizes, root, total = 0, scale = 1, largest = [] } = query.data ?? {};
  const folder = path.at(-1) ?? root;
  const parts = useMemo(
    () => (folder && sizes ? partsOf(folder, sizes, scale, named, (child) => setPath([...path, child])) : []),
    [named, folder, sizes, scale, path],
  );
  const whole = parts.reduce((sum, part) => sum + part.size, 0);
  const about = (part: Part) => (scale > 1 && part.count >= SCALED_MIN ? "≈ " : "");
  const canGrow = sizes && sizes.size >= limit && sizes.size < total && limit < SAMPLE_MAX;
  const action = path.length ? (
    <button onClick={() => setPath(path.slice(0, -1))}>Up</button>
  ) : (
    <button disabled={query.loading} onClick={canGrow ? () => setLimit(limit * 10) : query.reload}>
      {canGrow ? "Measure more" : "Measure again"}
    </button>
  );
  return (
    <>
      <Card
        title="Memory by prefix"
        hint={sizes && `${count(sizes.size)} of ${plural(total, "key")} measured${scale > 1 ? ", scaled to all" : ""}`}
        span={7}
        actions={action}
      >
        {query.loading ? (
          <Spinner>Measuring: {plural(progress, "key")}</Spinner>
        ) : (
          <Loaded query={query}>{() => (parts.length ? <Treemap parts={parts} /> : <Empty title="This database has no keys" />)}</Loaded>
        )}
      </Card>
      <Card title="Prefixes" hint={folder?.prefix && `in ${clip(named(display(fromRaw(folder.prefix))), 40)}`} span={5}>
        <Table
          rows={parts}
          height={340}
          columns={[
            [
              "Name",
              (part) => (
                <>
                  <Swatch color={part.color} />
                  {part.open ? <LinkButton onClick={part.open}>{part.label}</LinkButton> : part.label}
                </>
              ),
              "mono wide",
            ],
            ["Keys", (part) => about(part) + count(part.count), "right"],
            ["Size", (part) => about(part) + size(part.size), "right"],
            ["Share", (part) => percent(part.size / whole), "right dim"],
          ]}
        />
      </Card>
      <Card title="Largest keys" hint="of those measured" span={5}>
        <Table
          rows={largest}
          height={300}
          columns={[
            ["Key", ([name]) => <KeyLink name={fromRaw(name)} />, "mono wide"],
            ["Size", ([, bytes]) => size(bytes), "right"],
          ]}
        />
      </Card>
    </>
  );
}

function Treemap({ parts }: { parts: Part[] }) {
  const { ref, width, height } = useSize<HTMLDivElement>();
  type Item = Partial<Part> & { children?: Part[] };
  const tiles = treemap<Item>().size([width, height]).paddingInner(3).round(true)(
    hierarchy<Item>({ children: parts }).sum((part) => part.size ?? 0),
  );
  return (
    <div ref={ref} className="treemap" role="img" aria-label="Treemap of the table Prefixes">
      {tiles.leaves().map(({ x0, y0, x1, y1, data, value = 0 }, i) => (
        <div
          key={i}
          title={`${data.label}: ${size(value)}`}
          onClick={data.open}
          style={{ left: x0, top: y0, width: x1 - x0, height: y1 - y0, color: data.color }}
        >
          {x1 - x0 > 64 && y1 - y0 > 48 && (
            <span>
              <b className="mono">{data.label}</b>
              <br />
              {size(value)}
            </span>
          )}
        </div>
      ))}
    </div>
  );
}
