// Runs Cypher and reads the compact reply, in which every value comes with its type and names come as numbers.
import { callAll } from "../../lib/api";
import { list, num, pairs, type Reply, text } from "../../lib/reply";

export interface GraphNode {
  id: string;
  labels: string[];
  properties: [string, string][];
  caption: string;
}
export interface GraphEdge {
  type: string;
  from: string;
  to: string;
}
export interface GraphResult {
  columns: string[];
  rows: string[][];
  nodes: GraphNode[];
  edges: GraphEdge[];
  statistics: string[];
  labels: string[];
}

const TYPE = { null: 1, array: 6, edge: 7, node: 8, path: 9, map: 10 };
const CAPTIONS = ["name", "title", "_key"];

/** Writes values as text, and collects the nodes and edges in them. */
class Reader {
  readonly nodes = new Map<string, GraphNode>();
  readonly edges = new Map<string, GraphEdge>();
  constructor(
    private labels: string[],
    private types: string[],
    private propertyNames: string[],
  ) {}

  value = (cell: Reply = null): string => {
    const [type, value] = list(cell);
    switch (num(type)) {
      case TYPE.null:
        return "null";
      case TYPE.array:
      case TYPE.path:
        return `[${list(value).map(this.value).join(", ")}]`;
      case TYPE.map:
        return braces(pairs(value).map(([name, item]) => [text(name), this.value(item)])).trim() || "{}";
      case TYPE.node:
        return this.node(list(value));
      case TYPE.edge:
        return this.edge(list(value));
      default:
        return text(value);
    }
  };

  private properties(reply?: Reply): [string, string][] {
    return list(reply)
      .map(list)
      .map(([name, ...cell]) => [this.propertyNames[num(name)] ?? "", this.value(cell)]);
  }

  private node([id, labelIds, values]: Reply[]): string {
    const labels = list(labelIds).map((label) => this.labels[num(label)] ?? "");
    const properties = this.properties(values);
    const caption = (properties.find(([name]) => CAPTIONS.includes(name)) ?? properties[0])?.[1] ?? `#${text(id)}`;
    this.nodes.set(text(id), { id: text(id), labels, properties, caption });
    return `(${["", ...labels].join(":")}${braces(properties)})`;
  }

  private edge([id, typeId, from, to, values]: Reply[]): string {
    const type = this.types[num(typeId)] ?? "";
    this.edges.set(text(id), { type, from: text(from), to: text(to) });
    return `[:${type}${braces(this.properties(values))}]`;
  }
}

const braces = (properties: [string, string][]) => (properties.length ? ` {${properties.map((pair) => pair.join(": ")).join(", ")}}` : "");

export async function runCypher(graph: string, query: string, mayWrite: boolean): Promise<GraphResult> {
  const [reply, ...names] = await callAll([
    [mayWrite ? "GRAPH.QUERY" : "GRAPH.RO_QUERY", graph, query, "--compact", "--iso-times"],
    ...["labels", "relationshipTypes", "propertyKeys"].map((procedure) => ["GRAPH.RO_QUERY", graph, `CALL db.${procedure}()`]),
  ]);
  const [labels = [], types = [], properties = []] = names.map((table) => list(list(table)[1]).map((row) => text(list(row)[0])));
  const reader = new Reader(labels, types, properties);
  const [header, body] = list(reply).slice(0, -1);
  const rows = list(body).map((row) => list(row).map(reader.value));
  return {
    columns: list(header).map((column) => text(list(column)[1])),
    rows,
    nodes: [...reader.nodes.values()],
    edges: [...reader.edges.values()],
    statistics: list(list(reply).at(-1)).map(text),
    labels,
  };
}
