// The package has no types. This is the part that layout.worker.ts uses.
declare module "d3-force-3d" {
  interface Force {
    strength(value: number): Force;
    distance(value: number): Force;
  }
  interface Simulation {
    force(name: string, force: Force): Simulation;
    stop(): Simulation;
    alpha(value: number): Simulation;
    tick(): Simulation;
  }
  export function forceSimulation(nodes: object[], dimensions: number): Simulation;
  export function forceLink(links: { source: number; target: number }[]): Force;
  export const forceManyBody: () => Force, forceX: () => Force, forceY: () => Force, forceZ: () => Force;
}
