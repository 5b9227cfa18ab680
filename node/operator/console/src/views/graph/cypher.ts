// Runs Cypher and reads the compact reply, in which every value comes with its type and names come as numbers.
import { callAll } from "../../lib/api";
import type { Bytes } from "../../lib/bytes";
import { list, num, pairs, type Reply, text } from "../../lib/reply";

export interface GraphNode {
  id: string;
  labels: string[];
  properties: [string, string][];
  caption: string;
}
export interface GraphEdge {
  id: string;
  properties: [string, string][];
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
}
export type Schema = Record<"labels" | "types" | "properties" | "procedures", string[]>;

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
    const properties = this.properties(values);
    this.edges.set(text(id), { id: text(id), type, from: text(from), to: text(to), properties });
    return `[:${type}${braces(properties)}]`;
  }
}

const braces = (properties: [string, string][]) => (properties.length ? ` {${properties.map((pair) => pair.join(": ")).join(", ")}}` : "");

export const quoteName = (name: string) => (/^[\p{L}_][\p{L}\p{N}_]*$/u.test(name) ? name : `\`${name.replaceAll("`", "``")}\``);

const NAME_LISTS = ["db.labels()", "db.relationshipTypes()", "db.propertyKeys()"];
const listing = (graph: Bytes, procedure: string) => ["GRAPH.RO_QUERY", graph, `CALL ${procedure}`];
const firstColumn = (table: Reply) => list(list(table)[1]).map((row) => text(list(row)[0]));

export async function readSchema(graph: Bytes): Promise<Schema> {
  const replies = await callAll([...NAME_LISTS, "dbms.procedures() YIELD name"].map((procedure) => listing(graph, procedure)));
  const [labels = [], types = [], properties = [], procedures = []] = replies.map(firstColumn);
  return { labels, types, properties, procedures };
}

/** The rows of all queries are joined, so they must have the same columns. */
export async function runCypher(
  graph: string,
  queries: string[],
  { mayWrite, validAt }: { mayWrite?: boolean; validAt?: number },
): Promise<GraphResult> {
  const options = [...(validAt === undefined ? [] : ["VALID_AT", validAt]), "--compact", "--iso-times"];
  const replies = await callAll([
    ...queries.map((query) => [mayWrite ? "GRAPH.QUERY" : "GRAPH.RO_QUERY", graph, query, ...options]),
    ...NAME_LISTS.map((procedure) => listing(graph, procedure)),
  ]);
  const [labels = [], types = [], properties = []] = replies.splice(queries.length).map(firstColumn);
  const reader = new Reader(labels, types, properties);
  const tables = replies.map((reply) => list(reply).slice(0, -1));
  const rows = tables.flatMap(([, body]) => list(body).map((row) => list(row).map(reader.value)));
  return {
    columns: list(tables[0]?.[0]).map((column) => text(list(column)[1])),
    rows,
    nodes: [...reader.nodes.values()],
    edges: [...reader.edges.values()],
    statistics: list(list(replies[0]).at(-1)).map(text),
  };
}

/** The span of valid_from and valid_to among the first 100,000 nodes and edges, with a margin at both ends. */
export async function validTimes(graph: string) {
  const bounds = "WITH x LIMIT 100000 RETURN min(x.valid_from), max(x.valid_from), min(x.valid_to), max(x.valid_to)";
  const { rows } = await runCypher(graph, [`MATCH (x) ${bounds}`, `MATCH ()-[x]->() ${bounds}`], {});
  const times = rows
    .flat()
    .map((cell) => (/^-?\d+$/.test(cell) ? Number(cell) : Date.parse(cell.replace(/\[.*/, ""))))
    .filter(Number.isFinite);
  const [from, to] = [Math.min(...times), Math.max(...times)];
  const margin = Math.max(1, (to - from) / 20);
  return times.length ? { from: from >= 0 ? Math.max(0, from - margin) : from - margin, to: to + margin } : null;
}
