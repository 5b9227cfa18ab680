// FT.* as the view needs it.
import { call, request, database } from "../../lib/api";
import { type Bytes, display } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { bytes, list, num, record, type Reply, text } from "../../lib/reply";
import type { Position } from "../../ui/drawScene";

/** `name` is used in queries, `source` is the field of the hash. */
export interface IndexField {
  name: string;
  source: string;
  type: string;
  details: string;
}
export interface Hit {
  key: Bytes;
  score: number;
  fields: Record<string, Reply>;
}
export interface Projection {
  total: number;
  keys: Bytes[];
  labels: (Bytes | null)[] | null;
  points: Position[];
  variance: number[];
}
export type Index = Awaited<ReturnType<typeof describeIndex>>;

export const PAGE = 10;

function parseField(reply: Reply): IndexField {
  const { attribute, identifier, type, flags, algorithm, dim, distance_metric } = record(reply);
  const details = [algorithm, dim && `${text(dim)} dimensions`, distance_metric, ...list(flags)].filter(Boolean).map(text).join(" · ");
  return { name: text(attribute), source: text(identifier), type: text(type), details };
}

export async function describeIndex(name: string) {
  const info = record(await call("FT.INFO", name));
  const errors = record(info["Index Errors"]);
  return {
    name,
    fields: list(info.attributes).map(parseField),
    prefixes: list(record(info.index_definition).prefixes).map(text),
    documents: num(info.num_docs),
    memory: num(info.total_index_memory_sz_mb) * 2 ** 20,
    indexed: num(info.percent_indexed),
    failures: num(info.hash_indexing_failures),
    lastFailure: `${text(errors["last indexing error key"])}: ${text(errors["last indexing error"])}`,
  };
}

export const readableFields = (index: Index) =>
  index.fields.filter(({ type }) => !["VECTOR", "SPARSE"].includes(type)).map(({ name }) => name);

async function search(index: Index, query: string, fields: string[], options: Command) {
  const reply = record(await call("FT.SEARCH", index.name, query, "RETURN", fields.length, ...fields, ...options, "DIALECT", 2));
  const hits = list(reply.results)
    .map(record)
    .map(({ id, score, extra_attributes }): Hit => ({ key: bytes(id), score: num(score), fields: record(extra_attributes) }));
  return { total: num(reply.total_results), hits };
}

export const findDocuments = (index: Index, query: string, offset: number) =>
  search(index, query, readableFields(index), ["WITHSCORES", "LIMIT", offset, PAGE]);

/** The k documents that match the filter and are nearest to the vector stored in `key`. The score is the distance. */
export async function findNearest(index: Index, field: IndexField, filter: string, key: Bytes, k: number): Promise<Hit[]> {
  const vector = await call("HGET", key, field.source);
  if (vector === null) throw new Error(`${display(key)} has no field ${field.source}.`);
  const query = `${filter === "*" ? filter : `(${filter})`}=>[KNN ${k} @${field.name.replace(/[^\p{L}\p{N}_]/gu, "\\$&")} $vector AS __distance]`;
  const { hits } = await search(
    index,
    query,
    ["__distance", ...readableFields(index).slice(0, 1)],
    ["SORTBY", "__distance", "LIMIT", 0, k, "PARAMS", 2, "vector", bytes(vector)],
  );
  return hits.map((hit) => ({ ...hit, score: num(hit.fields.__distance) }));
}

export const projectVectors = (index: string, field: string, query: string, label: string, limit: number) =>
  request<Projection>("POST", "projection", { index, field, query, label: label || undefined, limit, db: database.get() });
