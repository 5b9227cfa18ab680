// The nodes and edges of a result, and an inspector for one of them. A click on a node brings in its neighbours.
import { useEffect, useMemo, useState } from "react";
import { plural } from "../../lib/format";
import { useLatest } from "../../lib/hooks";
import { Card, Facts, LinkButton, Segments } from "../../ui/basics";
import type { Link, Position } from "../../ui/drawScene";
import { categorize, Legend, Scene } from "../../ui/Scene";
import { Table } from "../../ui/Table";
import type { GraphEdge, GraphNode } from "./cypher";
import type { LayoutRequest, Place } from "./layout.worker";

interface Props {
  nodes: GraphNode[];
  edges: GraphEdge[];
  onExpand: (id: string) => void;
  onQuery: (query: string) => void;
}
type Chosen = { node?: string; edge?: string };

function useLayout(nodes: GraphNode[], links: Link[], dimensions: number): Position[] {
  const [places, setPlaces] = useState(new Map<string, Place>());
  const before = useLatest(places);
  useEffect(() => {
    const worker = new Worker(new URL("./layout.worker.ts", import.meta.url), { type: "module" });
    const names = nodes.map(({ id }) => `${dimensions} ${id}`);
    worker.onmessage = ({ data }: MessageEvent<Place[]>) => setPlaces(new Map(names.map((name, i) => [name, data[i] ?? {}])));
    worker.postMessage({ places: names.map((name) => before.current.get(name) ?? {}), links, dimensions } satisfies LayoutRequest);
    return () => worker.terminate();
  }, [nodes, links, dimensions, before]);
  const placed = nodes.map(({ id }) => places.get(`${dimensions} ${id}`) ?? {});
  const mean = (axis: keyof Place) => placed.reduce((sum, place) => sum + (place[axis] ?? 0), 0) / placed.length;
  const centre = { x: mean("x"), y: mean("y"), z: mean("z") };
  const known = placed.map(({ x = 0, y = 0, z = 0 }) => ({ x: x - centre.x, y: y - centre.y, z: z - centre.z }));
  const reach = known.reduce((most, { x, y, z }) => Math.max(most, Math.abs(x) / 1.6, Math.hypot(y, z)), 130);
  return known.map(({ x, y, z }) => [x / reach, y / reach, z / reach]);
}

export function Drawing({ nodes, edges: all, onExpand, onQuery }: Props) {
  const [space, setSpace] = useState("2D");
  const [chosen, setChosen] = useState<Chosen>({});
  const { edges, links } = useMemo(() => {
    const places = new Map(nodes.map(({ id }, i) => [id, i]));
    const edges = all.filter(({ from, to }) => places.has(from) && places.has(to));
    return { edges, links: edges.map(({ from, to, type }) => ({ from: places.get(from) ?? -1, to: places.get(to) ?? -1, label: type })) };
  }, [nodes, all]);
  const categories = categorize(nodes.map(({ labels }) => labels[0] ?? ""));
  const points = useLayout(nodes, links, parseInt(space)).map((position, i) => ({
    position,
    name: nodes[i]?.caption ?? "",
    category: categories.of(nodes[i]?.labels[0]),
  }));
  function choose(next: Chosen) {
    setChosen(next);
    if (next.node !== undefined) onExpand(next.node);
  }
  return (
    <>
      <Card
        title="Drawing"
        hint={`${plural(nodes.length, "node")} · ${plural(edges.length, "edge")} · a click on a node adds its neighbours`}
        span={8}
        actions={<Segments label="Dimensions" options={["2D", "3D"]} value={space} onChange={setSpace} />}
      >
        <Scene
          label="Nodes and edges of the result"
          points={points}
          links={links}
          selected={nodes.findIndex(({ id }) => id === chosen.node)}
          selectedLink={edges.findIndex(({ id }) => id === chosen.edge)}
          flat={space === "2D"}
          onSelect={(point, link) => choose({ node: nodes[point]?.id, edge: edges[link]?.id })}
        />
        <Legend names={categories.names} />
      </Card>
      <Inspector {...{ nodes, edges, chosen, onQuery }} onChoose={choose} />
    </>
  );
}

function Inspector({
  nodes,
  edges,
  chosen,
  onChoose,
  onQuery,
}: Omit<Props, "onExpand"> & { chosen: Chosen; onChoose: (next: Chosen) => void }) {
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const [node, edge] = [byId.get(chosen.node ?? ""), edges.find(({ id }) => id === chosen.edge)];
  const toNode = (id: string) => <LinkButton onClick={() => onChoose({ node: id })}>{byId.get(id)?.caption || `#${id}`}</LinkButton>;
  const back = <button onClick={() => onChoose({})}>Back</button>;
  if (edge)
    return (
      <Card title="Edge" hint={edge.type} span={4} actions={back}>
        <div>
          {toNode(edge.from)} <span className="dim">→</span> {toNode(edge.to)}
        </div>
        <Facts items={[["id()", edge.id], ...edge.properties]} />
      </Card>
    );
  if (!node)
    return (
      <Card title="Nodes" span={4}>
        <Table
          rows={nodes}
          height={500}
          columns={[
            ["Node", ({ id }) => toNode(id), "wide"],
            ["Labels", ({ labels }) => labels.join(", "), "right dim"],
          ]}
        />
      </Card>
    );
  const arrow = ({ from, to }: GraphEdge) => (from === to ? "↻" : from === node.id ? "→" : "←");
  const focus = () => onQuery(`MATCH (n) WHERE id(n) = ${node.id} OPTIONAL MATCH (n)-[e]-(m) RETURN n, e, m LIMIT 300`);
  return (
    <Card
      title="Node"
      hint={node.labels.join(", ")}
      span={4}
      actions={
        <>
          <button onClick={focus}>Only its neighbours</button>
          {back}
        </>
      }
    >
      <Facts items={[["id()", node.id], ...node.properties]} />
      <Table
        rows={edges.filter(({ from, to }) => from === node.id || to === node.id)}
        height={300}
        empty="No edges"
        columns={[
          ["Edge", (own) => <LinkButton onClick={() => onChoose({ edge: own.id })}>{`${arrow(own)} ${own.type}`}</LinkButton>, "mono"],
          ["Node", ({ from, to }) => toNode(from === node.id ? to : from), "wide"],
        ]}
      />
    </Card>
  );
}
