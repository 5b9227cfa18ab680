// The HNSW layers of one node, with the path that a search takes through them. In each layer the query is at the centre.
import { useState } from "react";
import { type Bytes, display } from "../../lib/bytes";
import { clip, count, plural } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { bytes, list, num, record, type Reply } from "../../lib/reply";
import { color } from "../../lib/theme";
import { Card, Empty, Loaded, Select, Swatch } from "../../ui/basics";
import { Table } from "../../ui/Table";
import { GOLDEN_ANGLE } from "./Rings";
import type { Probe, Space } from "./space";

type Trace = ReturnType<typeof parseTrace>;

const [WIDTH, DEPTH, GAP] = [290, 48, 108];

function parseTrace(reply: Reply) {
  const { vectors, linked, m, steps: all } = record(reply);
  const steps = list(all)
    .map(list)
    .map(([name = null, layer, from, distance, followed]) => ({
      key: name === null ? undefined : bytes(name),
      layer: num(layer),
      from: num(from),
      distance: num(distance),
      followed: followed === 1,
    }));
  const lowest = steps.filter(({ layer }) => layer === 0);
  const best = lowest.find((step) => lowest.every((other) => step.distance <= other.distance));
  const path = new Set<number>();
  for (let at = best ? steps.indexOf(best) : -1; at >= 0; at = steps[at]?.from ?? -1) path.add(at);
  return {
    vectors: num(vectors),
    linked: num(linked),
    m: num(m),
    steps,
    path,
    best: best?.distance ?? Infinity,
    top: steps[0]?.layer ?? 0,
  };
}

/** Positions the steps of a search. A step keeps its angle when the search descends a layer, and the path turns a little with each hop. */
function placeSteps({ steps, path, top }: Trace) {
  const distances = steps.map(({ distance }) => distance);
  const [least, most] = [Math.min(...distances), Math.max(...distances)];
  const angles: number[] = [];
  return steps.map(({ layer, from, distance }, i) => {
    const before = angles[from] ?? 2.6;
    const angle = (angles[i] = from >= 0 && steps[from]?.layer !== layer ? before : path.has(i) ? before - 0.55 : i * GOLDEN_ANGLE);
    const r = 0.04 + 0.92 * ((distance - least) / (most - least || 1));
    return { x: r * WIDTH * Math.cos(angle), y: (top - layer) * GAP + r * DEPTH * Math.sin(angle) };
  });
}

function Drawing({ trace, onLike }: { trace: Trace; onLike: (key: Bytes) => void }) {
  const { steps, path, top } = trace;
  const at = placeSteps(trace);
  const links = (wanted: (i: number) => boolean) =>
    steps.map(({ from }, i) => (at[from] && wanted(i) ? `M${at[from].x},${at[from].y}L${at[i]?.x},${at[i]?.y}` : "")).join("");
  const descends = (i: number) => steps[i]?.layer !== steps[steps[i]?.from ?? -1]?.layer;
  return (
    <svg
      className="plot layers"
      viewBox={`${-WIDTH - 60} ${-DEPTH - 6} ${2 * WIDTH + 66} ${top * GAP + 2 * DEPTH + 12}`}
      role="img"
      aria-label="The path of the search"
    >
      {Array.from({ length: top + 1 }, (_, i) => (
        <g key={i} transform={`translate(0 ${i * GAP})`}>
          <ellipse rx={WIDTH} ry={DEPTH} />
          <path d="M-6 0H6M0-3V3" stroke="var(--dim)" />
          <text x={-WIDTH - 10} y={4} textAnchor="end">
            Layer {top - i}
          </text>
        </g>
      ))}
      <path d={links((i) => !path.has(i))} stroke="var(--dim)" opacity={0.2} />
      <path className="line" d={links((i) => path.has(i) && !descends(i))} stroke={color(3)} />
      <path className="line" d={links((i) => path.has(i) && descends(i))} stroke={color(3)} strokeDasharray="4 4" />
      {steps.map(({ key, distance, followed }, i) => (
        <circle
          key={i}
          className="dot"
          cx={at[i]?.x}
          cy={at[i]?.y}
          r={path.has(i) ? 4.5 : followed ? 2.8 : 2}
          fill={color(path.has(i) ? 3 : followed ? 0 : 7)}
          onClick={() => key !== undefined && onLike(key)}
        >
          <title>{`${key === undefined ? "a removed vector" : clip(display(key), 80)}: about ${distance.toFixed(3)}`}</title>
        </circle>
      ))}
    </svg>
  );
}

function Figures({ trace: { steps, path, linked, m, top } }: { trace: Trace }) {
  const inLayer = (layer: number) => steps.filter((step) => step.layer === layer);
  return (
    <Table
      rows={Array.from({ length: top + 1 }, (_, i) => top - i)}
      columns={[
        ["Layer", (layer) => String(layer)],
        // Estimate the count: each HNSW layer has 1/M of the nodes of the layer below.
        ["Nodes", (layer) => (layer ? `≈ ${count(Math.max(inLayer(layer).length, linked / m ** layer))}` : count(linked)), "right"],
        ["Visited", (layer) => count(inLayer(layer).filter(({ followed }) => followed).length), "right"],
        ["Hops", (layer) => count(Math.max(0, steps.filter((step, i) => step.layer === layer && path.has(i)).length - 1)), "right"],
        ["Nearest", (layer) => Math.min(...inLayer(layer).map(({ distance }) => distance)).toFixed(3), "right"],
      ]}
    />
  );
}

export function Layers({ space, probe, ef, onLike }: { space: Space; probe: Probe; ef: number; onLike: (key: Bytes) => void }) {
  const [chosen, setChosen] = useState("");
  const query = useKept(useQuery(async () => (await space.trace(probe.vector, ef)).map(parseTrace), [[...probe.vector], ef]));
  const traces = query.data ?? [];
  const names = traces.map(({ vectors }, i) => `Node ${i + 1} · ${plural(vectors, "vector")}`);
  const trace = traces[names.indexOf(chosen)] ?? traces.toSorted((a, b) => a.best - b.best || 0)[0];
  const choice = traces.length > 1 && (
    <Select label="Node" none="Node of the best hit" options={names} value={chosen} onChange={setChosen} />
  );
  const why = space.isFlat ? "A FLAT index has no graph." : "A node gets its graph when it has more than 2,000 vectors.";
  return (
    <>
      <Card
        title="HNSW layers"
        hint={`the search for ${probe.name}; nearer to the centre is nearer to it`}
        span={trace?.steps.length ? 8 : 12}
        actions={choice}
      >
        <Loaded query={query}>
          {() =>
            trace?.steps.length ? (
              <>
                <Drawing trace={trace} onLike={onLike} />
                <div className="legend">
                  {(
                    [
                      [3, "Path to the nearest"],
                      [0, "Visited"],
                      [7, "Compared and passed over"],
                    ] as const
                  ).map(([category, name]) => (
                    <span key={name}>
                      <Swatch color={color(category)} />
                      {name}
                    </span>
                  ))}
                </div>
              </>
            ) : (
              <Empty title={`This search compares all ${plural(trace?.vectors ?? 0, "vector")} of the node, and is exact`}>{why}</Empty>
            )
          }
        </Loaded>
      </Card>
      {!!trace?.steps.length && (
        <Card title="Path by layer" span={4}>
          <Figures trace={trace} />
          <p>
            A search begins in the top layer, hops to nearer nodes while there are any, and goes down. In layer 0 it follows many
            candidates.
          </p>
        </Card>
      )}
    </>
  );
}
