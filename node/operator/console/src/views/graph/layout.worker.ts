// Computes a graph layout in a web worker, and reports the positions while they settle.
import { forceLink, forceManyBody, forceSimulation, forceX, forceY, forceZ } from "d3-force-3d";

/** A position in the force simulation's units. */
export type Place = { x?: number; y?: number; z?: number };

export interface LayoutRequest {
  /** Where each node was before; empty for a new one. */
  places: Place[];
  links: { from: number; to: number }[];
  dimensions: number;
}

const TICKS = 250;
const REPORT_EVERY_MS = 150;

onmessage = ({ data: { places: nodes, links, dimensions } }: MessageEvent<LayoutRequest>) => {
  const springs = links.filter(({ from, to }) => from !== to).map(({ from, to }) => ({ source: from, target: to }));
  const isFresh = nodes.every(({ x }) => x === undefined);
  // Start a new node next to an already placed neighbour, so that the other nodes need not move.
  springs.forEach(({ source, target }, i) => {
    const [known, added] = nodes[source]?.x === undefined ? [nodes[target], nodes[source]] : [nodes[source], nodes[target]];
    if (known?.x !== undefined && added && added.x === undefined)
      Object.assign(added, { x: known.x + 20 * Math.cos(i * 2.4), y: (known.y ?? 0) + 20 * Math.sin(i * 2.4), z: known.z });
  });
  // The pull is weaker along x, because the canvas is wider than high.
  const simulation = forceSimulation(nodes, dimensions)
    .stop()
    .alpha(isFresh ? 1 : 0.3)
    .force("link", forceLink(springs).distance(130).strength(0.7))
    .force("charge", forceManyBody().strength(-300))
    .force("x", forceX().strength(0.07))
    .force("y", forceY().strength(0.16))
    .force("z", forceZ().strength(0.16));
  let reported = performance.now();
  for (let tick = 1; tick <= TICKS; tick++) {
    simulation.tick();
    if (tick < TICKS && performance.now() - reported < REPORT_EVERY_MS) continue;
    postMessage(nodes.map(({ x, y, z }): Place => ({ x, y, z })));
    reported = performance.now();
  }
};
