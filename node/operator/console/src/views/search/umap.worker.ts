// Runs UMAP in a web worker, and reports the positions while they settle.
import { UMAP } from "umap-js";
import { distance } from "../../lib/vectors";
import type { Position } from "../../ui/drawScene";

export interface UmapReport {
  /** The progress, from 0 to 1. */
  done: number;
  positions: Position[];
}

const REPORT_EVERY_MS = 500;
/** Few neighbours and strong repulsion keep a point's true nearest neighbours close to it, which is what users look for in the map. */
const OPTIONS = { nNeighbors: 10, minDist: 0.05, repulsionStrength: 4, nEpochs: 200 };
const POINTS_MIN = 4;

/** A seeded random generator, so that the same data always gives the same map. */
function seeded(state = 1) {
  return () => (state = (state * 48271) % 2147483647) / 2147483647;
}

/** Centres the cloud and scales most of it into the unit ball. A few far islands would otherwise shrink all the rest. */
function fit(points: number[][]): Position[] {
  const middle = (values: number[], share: number) => values.sort((a, b) => a - b)[Math.floor((values.length - 1) * share)] ?? 0;
  const centre = [0, 1, 2].map((axis) =>
    middle(
      points.map((point) => point[axis] ?? 0),
      0.5,
    ),
  );
  const moved = points.map((point) => centre.map((at, axis) => (point[axis] ?? 0) - at));
  const reach =
    middle(
      moved.map((point) => Math.hypot(...point)),
      0.9,
    ) || 1;
  return moved.map((point) => {
    const far = Math.hypot(...point) / reach;
    const scale = (far > 1 ? (1 + 0.35 * Math.tanh((far - 1) / 0.35) + 0.02 * (far - 1)) / far : 1) / reach;
    return point.map((value) => value * scale * 0.95) as Position;
  });
}

onmessage = ({ data: { vectors, dimensions } }: MessageEvent<{ vectors: Float32Array[]; dimensions: number }>) => {
  const report = (done: number, points: number[][]) => postMessage({ done, positions: fit(points) } satisfies UmapReport);
  if (vectors.length < POINTS_MIN)
    return report(
      1,
      vectors.map((_, i) => [i, i % 2]),
    );
  const nNeighbors = Math.min(OPTIONS.nNeighbors, vectors.length - 1);
  const umap = new UMAP({ ...OPTIONS, nNeighbors, nComponents: dimensions, distanceFn: distance, random: seeded() });
  // umap-js only indexes into its rows, so typed arrays work and take half the memory.
  const epochs = umap.initializeFit(vectors as unknown as number[][]);
  for (let epoch = 1, reported = 0; epoch <= epochs; epoch++) {
    umap.step();
    if (epoch < epochs && performance.now() - reported < REPORT_EVERY_MS) continue;
    report(epoch / epochs, umap.getEmbedding());
    reported = performance.now();
  }
};
