// Lays a graph out away from the page's thread, and reports positions while they settle.
import { forceLink, forceManyBody, forceSimulation, forceX, forceY, forceZ } from "d3-force-3d";

export interface LayoutRequest {
  count: number;
  links: [number, number][];
  dimensions: number;
}

const TICKS = 250;
const REPORT_EVERY_MS = 150;

onmessage = ({ data: { count, links, dimensions } }: MessageEvent<LayoutRequest>) => {
  const nodes = Array.from({ length: count }, (): { x?: number; y?: number; z?: number } => ({}));
  // The pull is weaker along x, because the canvas is wider than high.
  const simulation = forceSimulation(nodes, dimensions)
    .stop()
    .force("link", forceLink(links.map(([source, target]) => ({ source, target }))))
    .force("charge", forceManyBody().strength(-120))
    .force("x", forceX().strength(0.05))
    .force("y", forceY().strength(0.12))
    .force("z", forceZ().strength(0.12));
  let reported = performance.now();
  for (let tick = 1; tick <= TICKS; tick++) {
    simulation.tick();
    if (tick < TICKS && performance.now() - reported < REPORT_EVERY_MS) continue;
    const reach = nodes.reduce((most, { x = 0, y = 0, z = 0 }) => Math.max(most, Math.abs(x) / 1.6, Math.hypot(y, z)), 60);
    postMessage(nodes.map(({ x = 0, y = 0, z = 0 }) => [x / reach, y / reach, z / reach]));
    reported = performance.now();
  }
};
