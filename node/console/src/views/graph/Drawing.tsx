// The nodes and edges of a result, and an inspector for one node.
import { useEffect, useMemo, useState } from "react";
import { plural } from "../../lib/format";
import { Card, Facts, LinkButton, Segments } from "../../ui/basics";
import type { Position } from "../../ui/drawScene";
import { categorize, Legend, Scene } from "../../ui/Scene";
import { Table } from "../../ui/Table";
import type { GraphResult } from "./cypher";
import type { LayoutRequest } from "./layout.worker";

function useLayout({ count, links, dimensions }: LayoutRequest): Position[] {
  const [positions, setPositions] = useState<Position[]>([]);
  useEffect(() => {
    const worker = new Worker(new URL("./layout.worker.ts", import.meta.url), { type: "module" });
    worker.onmessage = ({ data }: MessageEvent<Position[]>) => setPositions(data);
    worker.postMessage({ count, links, dimensions });
    return () => worker.terminate();
  }, [count, links, dimensions]);
  return positions;
}

export function Drawing({ result: { nodes, edges }, onQuery }: { result: GraphResult; onQuery: (query: string) => void }) {
  const [space, setSpace] = useState("2D");
  const [selected, setSelected] = useState(-1);
  const places = useMemo(() => new Map(nodes.map(({ id }, i) => [id, i])), [nodes]);
  const links = useMemo(
    () =>
      edges.map(({ from, to }): [number, number] => [places.get(from) ?? -1, places.get(to) ?? -1]).filter((link) => !link.includes(-1)),
    [edges, places],
  );
  const categories = categorize(nodes.map(({ labels }) => labels[0] ?? ""));
  const points = useLayout({ count: nodes.length, links, dimensions: parseInt(space) }).map((position, i) => ({
    position,
    name: nodes[i]?.caption ?? "",
    category: categories.of(nodes[i]?.labels[0]),
  }));

  return (
    <>
      <Card
        title="Drawing"
        hint={`${plural(nodes.length, "node")} · ${plural(edges.length, "edge")}`}
        span={8}
        actions={<Segments label="Dimensions" options={["2D", "3D"]} value={space} onChange={setSpace} />}
      >
        <Scene
          label="Nodes and edges of the result"
          points={points}
          links={links}
          selected={selected}
          flat={space === "2D"}
          onSelect={setSelected}
        />
        <Legend names={categories.names} />
      </Card>
      <Inspector {...{ nodes, edges, places, selected, onQuery }} onSelect={setSelected} />
    </>
  );
}

interface InspectorProps extends Pick<GraphResult, "nodes" | "edges"> {
  places: Map<string, number>;
  selected: number;
  onSelect: (place: number) => void;
  onQuery: (query: string) => void;
}

function Inspector({ nodes, edges, places, selected, onSelect, onQuery }: InspectorProps) {
  const node = nodes[selected];
  const link = (id: string, place = places.get(id) ?? -1) => (
    <LinkButton onClick={() => onSelect(place)}>{nodes[place]?.caption || `#${id}`}</LinkButton>
  );
  return node ? (
    <Card
      title="Node"
      hint={node.labels.join(", ")}
      span={4}
      actions={
        <>
          <button onClick={() => onQuery(`MATCH (n) WHERE id(n) = ${node.id} OPTIONAL MATCH (n)-[e]-(m) RETURN n, e, m LIMIT 300`)}>
            Neighbours
          </button>
          <button onClick={() => onSelect(-1)}>Back</button>
        </>
      }
    >
      <Facts items={[["id", node.id], ...node.properties]} />
      <Table
        rows={edges.filter(({ from, to }) => from === node.id || to === node.id)}
        height={300}
        empty="No edges in this result"
        columns={[
          ["Edge", ({ from, type }) => `${from === node.id ? "→" : "←"} ${type}`, "mono"],
          ["Node", ({ from, to }) => link(from === node.id ? to : from), "wide"],
        ]}
      />
    </Card>
  ) : (
    <Card title="Nodes" span={4}>
      <Table
        rows={nodes}
        height={460}
        columns={[
          ["Node", ({ id }) => link(id), "wide"],
          ["Labels", ({ labels }) => labels.join(", "), "right dim"],
        ]}
      />
    </Card>
  );
}
