// Wrappers for the FT.* commands that the search view uses.
import { batch, call, checked } from "../../lib/api";
import { type Bytes, fromArray, toArray, toRaw } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { messageOf } from "../../lib/format";
import { bytes, isNested, list, num, pairs, record, type Reply, text } from "../../lib/reply";
import { readVector, writeVector } from "../../lib/vectors";
import { type Hit, inBatches, type Space } from "./space";

/** `name` is used in queries, `source` is the field of the hash or the path in the JSON document. */
export type IndexField = ReturnType<typeof parseField>;
export type Index = Awaited<ReturnType<typeof describeIndex>>;

export const PAGE = 10;
/** With this many candidates a search compares all vectors, so its answer is exact. */
const EF_EXACT = 65_535;

/** The constant of reciprocal rank fusion, and how much of each ranking is fused. */
const RRF = 60;

function parseField(reply: Reply) {
  const { attribute, identifier, type, flags, algorithm, dim, distance_metric, data_type } = record(reply);
  const details = [algorithm, dim && `${text(dim)} × ${text(data_type)}`, distance_metric, ...list(flags)]
    .filter(Boolean)
    .map(text)
    .join(" · ");
  const vector = { dim: num(dim), dataType: text(data_type), metric: text(distance_metric), isFlat: text(algorithm) === "FLAT" };
  return { name: text(attribute), source: text(identifier), type: text(type), details, ...vector };
}

export async function describeIndex(name: string) {
  const info = record(await call("FT.INFO", name));
  const errors = record(info["Index Errors"]);
  const definition = record(info.index_definition);
  return {
    name,
    fields: list(info.attributes).map(parseField),
    isJson: text(definition.key_type) === "JSON",
    prefixes: list(definition.prefixes).map(text),
    documents: num(info.num_docs),
    memory: num(info.total_index_memory_sz_mb) * 2 ** 20,
    indexed: num(info.percent_indexed),
    failures: num(info.hash_indexing_failures),
    lastFailure: `${text(errors["last indexing error key"])}: ${text(errors["last indexing error"])}`,
  };
}

/** Returns the time range in which the index can be searched with AS_OF, or undefined if no rule keeps the history of all its keys. */
export async function historyOf(index: Index) {
  const [rules, time] = await batch([["TEMPORAL.RULES"], ["TIME"]]);
  const horizons = (index.prefixes.length ? index.prefixes : [""]).map((prefix) =>
    Math.min(
      ...list(rules)
        .map(record)
        .filter((rule) => prefix.startsWith(text(rule.prefix)))
        .map((rule) => num(rule.horizon_ms)),
    ),
  );
  const [from, to] = [Math.max(...horizons), num(list(time)[0]) * 1000 || Date.now()];
  return Number.isFinite(from) ? { from, to: Math.max(from, to) } : null;
}

export const namesOf = (index: Index, ...types: string[]) =>
  index.fields.filter(({ type }) => types.includes(type)).map(({ name }) => name);
export const readableFields = (index: Index) => namesOf(index, "TEXT", "TAG", "NUMERIC", "GEO", "GEOSHAPE");
const titleOf = (index: Index) => readableFields(index).slice(0, 1);
const inQuery = (field: IndexField) => `@${field.name.replace(/[^\p{L}\p{N}_]/gu, "\\$&")}`;
const blobOf = (field: IndexField, vector: Float32Array) => fromArray(writeVector(field.dataType, vector));

const isSyntaxError = (error: unknown) => /syntax error/i.test(messageOf(error));

/** Returns the server's syntax error for a query, or an empty string. */
export const mistakeIn = (index: Index, query: string) =>
  call("FT.EXPLAIN", index.name, query || "*", "DIALECT", 2).then(
    () => "",
    (error) => (isSyntaxError(error) ? messageOf(error) : ""),
  );

/** Input such as "c++ (cross" is not a valid query, so it is retried as plain text. */
const callSearch = (index: Index, query: string, ...options: Command) =>
  call("FT.SEARCH", index.name, query, ...options).catch((error) =>
    isSyntaxError(error) && !query.includes("=>") ? call("FT.SEARCH", index.name, query, ...options, "LENIENT") : Promise.reject(error),
  );

async function search(index: Index, query: string, fields: string[], options: Command, asOf?: number) {
  const shown = fields.length ? ["RETURN", fields.length, ...fields] : ["NOCONTENT"];
  const reply = record(await callSearch(index, query, ...options, ...shown, ...(asOf ? ["AS_OF", asOf] : []), "DIALECT", 2));
  const hits = list(reply.results)
    .map(record)
    .map(({ id, score, extra_attributes }) => {
      const fields = record(extra_attributes);
      return { key: bytes(id), score: num(fields.__distance ?? score), fields, title: text(fields[titleOf(index)[0] ?? ""]) };
    });
  return { total: num(reply.total_results), hits };
}

export const findDocuments = (index: Index, query: string, offset: number, asOf?: number) =>
  search(index, query, readableFields(index), ["WITHSCORES", "LIMIT", offset, PAGE], asOf);

export const findByWords = async (index: Index, query: string, k: number, asOf?: number): Promise<Hit[]> =>
  (await search(index, query, titleOf(index), ["WITHSCORES", "LIMIT", 0, k], asOf)).hits;

/** The server's hybrid search takes no AS_OF. For a past time its two rankings are fetched, and fused here by the same rule. */
async function fusePast(index: Index, field: IndexField, query: string, vector: Float32Array, k: number, asOf: number): Promise<Hit[]> {
  const rankings = [findByWords(index, query, RRF, asOf), spaceOfIndex(index, field).nearest(vector, { k: RRF, ef: 0, asOf })];
  const fused = new Map<string, Hit>();
  for (const ranking of await Promise.all(rankings))
    ranking.forEach((hit, i) => fused.set(toRaw(hit.key), { ...hit, score: (fused.get(toRaw(hit.key))?.score ?? 0) + 1 / (RRF + i + 1) }));
  return [...fused.values()].sort((a, b) => b.score - a.score).slice(0, k);
}

export async function findHybrid(
  index: Index,
  field: IndexField,
  query: string,
  vector: Float32Array,
  k: number,
  asOf?: number,
): Promise<Hit[]> {
  if (asOf) return fusePast(index, field, query, vector, k, asOf);
  const [title = field.name] = titleOf(index);
  const options = ["LIMIT", 0, k, "PARAMS", 2, "vector", blobOf(field, vector), "RETURN", 1, title];
  // This form replies with a total, then keys and their fields, then the size of each ranking.
  const reply = list(await callSearch(index, query, "HYBRID", "VECTOR", inQuery(field), "$vector", "FUSION", "RRF", ...options));
  return pairs(reply.slice(1))
    .filter(([, fields]) => isNested(fields))
    .map(([key, fields]) => ({
      key: bytes(key),
      score: num(record(fields).__rrf_score),
      title: titleOf(index).length ? text(record(fields)[title]) : "",
    }));
}

/** The reply of JSON.GET has the matches of the path in an array, and a match may hold several vectors. The first counts. */
function firstVector(json: string): Float32Array {
  let value: unknown = JSON.parse(json);
  while (Array.isArray(value) && Array.isArray(value[0])) value = value[0];
  return Float32Array.from(Array.isArray(value) ? (value as number[]) : []);
}

export function spaceOfIndex(index: Index, field: IndexField): Space {
  const read = (key: Bytes, source: string): Command => [index.isJson ? "JSON.GET" : "HGET", key, source];
  const parse = (reply: Reply) => (index.isJson ? firstVector(String(reply)) : readVector(field.dataType, toArray(toRaw(bytes(reply)))));
  return {
    id: `index ${index.name} ${field.name}`,
    size: index.documents,
    dim: field.dim,
    metric: field.metric,
    isFlat: field.isFlat,
    labels: namesOf(index, "TAG"),
    sample: async (limit) => (await search(index, "*", [], ["LIMIT", 0, limit])).hits.map(({ key }) => key),
    async labelsOf(keys, label) {
      const { source = label } = index.fields.find(({ name }) => name === label) ?? {};
      const replies = await inBatches(keys.map((key) => read(key, source)));
      return replies.map((reply) => (index.isJson ? String([JSON.parse(String(reply))].flat(2)[0] ?? "") : text(reply)));
    },
    vectorsOf: async (keys) =>
      (await batch(keys.map((key) => read(key, field.source)))).map((reply) =>
        checked(reply) === null ? new Float32Array() : parse(reply),
      ),
    async nearest(vector, { k, ef, exact, asOf }) {
      const effort = field.isFlat ? "" : exact ? ` EF_RUNTIME ${EF_EXACT}` : ef ? ` EF_RUNTIME ${ef}` : "";
      const options = ["SORTBY", "__distance", "LIMIT", 0, k, "PARAMS", 2, "vector", blobOf(field, vector)];
      return (
        await search(
          index,
          `*=>[KNN ${k} ${inQuery(field)} $vector${effort} AS __distance]`,
          ["__distance", ...titleOf(index)],
          options,
          asOf,
        )
      ).hits;
    },
    trace: async (vector, ef) =>
      list(await call("FT.TRACE", index.name, field.name, blobOf(field, vector), ...(ef ? ["EF_RUNTIME", ef] : []))),
  };
}
