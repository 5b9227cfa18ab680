// A sample of the vectors as a UMAP projection, with the query and its neighbours, and the distance rings beside it.
import { useEffect, useMemo, useState } from "react";
import { type Bytes, display, toRaw } from "../../lib/bytes";
import { count } from "../../lib/format";
import { useKept, useQuery } from "../../lib/hooks";
import { distance, toUnitLength } from "../../lib/vectors";
import { Card, Empty, Loaded, Problem, Segments, Select, Spinner } from "../../ui/basics";
import type { Position } from "../../ui/drawScene";
import { categorize, Legend, Scene } from "../../ui/Scene";
import { Rings } from "./Rings";
import type { Effort, Hit, Probe, Space } from "./space";
import type { UmapReport } from "./umap.worker";

interface Props {
  space: Space;
  probe?: Probe;
  effort: Effort;
  onLike: (key: Bytes) => void;
}
interface Cloud {
  keys: Bytes[];
  vectors: Float32Array[];
}

const LIMITS: Record<string, number> = { "2,000 points": 2000, "5,000 points": 5000, "20,000 points": 20_000, "50,000 points": 50_000 };
const NUMBERS_AT_ONCE = 200_000;
const IN_RINGS = 50;

const comparable = (space: Space, vector: Float32Array) => (space.metric === "COSINE" ? toUnitLength(vector) : vector);

async function readCloud(space: Space, limit: number, signal: AbortSignal, onProgress: (read: number) => void): Promise<Cloud> {
  const wanted = await space.sample(limit);
  const cloud: Cloud = { keys: [], vectors: [] };
  for (let at = 0, step = Math.min(2000, Math.ceil(NUMBERS_AT_ONCE / space.dim)); at < wanted.length; at += step) {
    onProgress(at);
    (await space.vectorsOf(wanted.slice(at, at + step))).forEach((vector, i) => {
      if (vector.length !== space.dim || !vector.every(Number.isFinite)) return;
      cloud.keys.push(wanted[at + i] ?? "");
      cloud.vectors.push(comparable(space, vector));
    });
    signal.throwIfAborted();
  }
  return cloud;
}

function useUmap(cloud: Cloud | undefined, dimensions: number) {
  const [state, setState] = useState<Partial<UmapReport> & { of?: Cloud; error?: string }>({});
  useEffect(() => {
    if (!cloud?.vectors.length) return;
    const worker = new Worker(new URL("./umap.worker.ts", import.meta.url), { type: "module" });
    worker.onmessage = ({ data }: MessageEvent<UmapReport>) => setState({ ...data, of: cloud });
    worker.onerror = ({ message }) => setState({ of: cloud, error: `The projection failed: ${message || "try fewer points"}.` });
    worker.postMessage({ vectors: cloud.vectors, dimensions });
    return () => {
      worker.terminate();
      setState({});
    };
  }, [cloud, dimensions]);
  return state.of === cloud ? state : {};
}

/** Returns the index of the point that represents a vector on the map: its own point, or else the nearest one in the sample. */
function standIn(cloud: Cloud, vector: Float32Array): number {
  let [best, least] = [-1, Infinity];
  cloud.vectors.forEach((other, i) => {
    const apart = distance(vector, other);
    if (apart < least) [best, least] = [i, apart];
  });
  return best;
}

function useNeighbours({ space, probe, effort }: Props, cloud?: Cloud) {
  async function find() {
    if (!probe) return null;
    const hits = await space.nearest(probe.vector, { ...effort, k: Math.max(IN_RINGS, effort.k) });
    if (!cloud) return { hits, origin: -1, places: [] };
    const known = new Map(cloud.keys.map((key, i) => [toRaw(key), i]));
    const vectors = await space.vectorsOf(hits.map(({ key }) => key));
    const place = ({ key }: Hit, i: number) =>
      known.get(toRaw(key)) ?? (vectors[i]?.length ? standIn(cloud, comparable(space, vectors[i])) : -1);
    return { hits, origin: standIn(cloud, comparable(space, probe.vector)), places: hits.map(place) };
  }
  return useKept(useQuery(find, [probe && [...probe.vector], effort, cloud?.keys.length]));
}

export function VectorMap(props: Props) {
  const { space, effort, onLike } = props;
  const [label, setLabel] = useState(space.labels[0] ?? "");
  const [limit, setLimit] = useState("5,000 points");
  const [view, setView] = useState("3D");
  const [read, setRead] = useState(0);
  const cloud = useQuery((signal) => readCloud(space, LIMITS[limit] ?? 0, signal, setRead), [limit]);
  const { data: labels } = useQuery(
    async () => (label && cloud.data ? space.labelsOf(cloud.data.keys, label) : []),
    [label, cloud.data?.keys.length],
  );
  const { positions, done = 0, error } = useUmap(cloud.data, parseInt(view));
  const near = useNeighbours(props, cloud.data);
  const { origin = -1, places = [] } = near.data ?? {};
  const categories = useMemo(() => categorize(labels ?? []), [labels]);
  const points = useMemo(
    () =>
      positions?.map((position, i) => ({
        position,
        name: display(cloud.data?.keys[i] ?? ""),
        category: label ? categories.of(labels?.[i]) : 0,
      })),
    [positions, cloud.data, categories, labels, label],
  );
  const controls = (
    <>
      {space.size > 2000 && <Select label="Points" options={Object.keys(LIMITS)} value={limit} onChange={setLimit} />}
      <Select label="Colour by" none="One colour" options={space.labels} value={label} onChange={setLabel} />
      <Segments label="Dimensions" options={["2D", "3D"]} value={view} onChange={setView} />
    </>
  );
  const state = done === 1 ? "UMAP" : `settling, ${Math.round(done * 100)} %`;
  const map = ({ keys }: Cloud) =>
    error ? (
      <Problem>{error}</Problem>
    ) : !keys.length ? (
      <Empty title="There are no vectors yet" />
    ) : !points ? (
      <Spinner>Finding the neighbours of each vector…</Spinner>
    ) : (
      <>
        <Scene
          label="UMAP projection of the vectors"
          points={points}
          links={places.slice(0, effort.k).flatMap((to) => (to === origin ? [] : { from: origin, to }))}
          selected={origin}
          flat={view === "2D"}
          onSelect={(i) => keys[i] !== undefined && onLike(keys[i])}
        />
        <Legend names={categories.names} />
      </>
    );
  const direction = (i: number) => bearing(positions?.[origin], positions?.[places[i] ?? -1]);
  return (
    <>
      <Card
        title="Vector map"
        span={8}
        actions={controls}
        hint={cloud.data && `${count(cloud.data.keys.length)} of ${count(space.size)} · ${state}`}
      >
        <div className="stage">
          {cloud.loading ? <Spinner>Reading vectors: {count(read)}</Spinner> : <Loaded query={cloud}>{map}</Loaded>}
        </div>
      </Card>
      <RingsCard {...props} near={near} direction={direction} />
    </>
  );
}

function RingsCard({
  space,
  probe,
  effort,
  onLike,
  near,
  direction,
}: Props & { near: ReturnType<typeof useNeighbours>; direction: (index: number) => number | undefined }) {
  return (
    <Card title="Distance rings" hint={probe && `around ${probe.name}`} span={4}>
      <Loaded query={near}>
        {(found) =>
          found ? (
            <Rings hits={found.hits} k={effort.k} metric={space.metric} direction={direction} onLike={onLike} />
          ) : (
            <Empty title="Click a point">Or search, or choose Similar beside a document.</Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

const bearing = (from?: Position, to?: Position) => (from && to && from !== to ? Math.atan2(from[1] - to[1], to[0] - from[0]) : undefined);
