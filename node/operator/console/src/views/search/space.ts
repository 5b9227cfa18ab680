// A collection of vectors for the search views (map, rings and layers): either a field of an index, or a vector set.
import { call, callAll } from "../../lib/api";
import { type Bytes, display, fromArray, toArray, toRaw, unescapeBytes } from "../../lib/bytes";
import type { Command } from "../../lib/commandLine";
import { bytes, list, num, pairs, record, type Reply, text } from "../../lib/reply";
import { readVector, writeVector } from "../../lib/vectors";

/** The score of a search by a vector is its distance. */
export interface Hit {
  key: Bytes;
  score: number;
  title: string;
}

export interface Effort {
  k: number;
  /** The number of candidates in the HNSW search; 0 uses the index's default. */
  ef: number;
  exact?: boolean;
  asOf?: number;
}

export interface Space {
  id: string;
  size: number;
  dim: number;
  metric: string;
  isFlat?: boolean;
  /** What the points can be coloured by. */
  labels: string[];
  sample: (limit: number) => Promise<Bytes[]>;
  labelsOf: (keys: Bytes[], label: string) => Promise<string[]>;
  /** A key without a vector gets an empty one. */
  vectorsOf: (keys: Bytes[]) => Promise<Float32Array[]>;
  nearest: (vector: Float32Array, effort: Effort) => Promise<Hit[]>;
  /** One map for each node, as FT.TRACE gives it. */
  trace: (vector: Float32Array, ef: number) => Promise<Reply[]>;
}

/** The query vector. `name` describes where it came from. */
export interface Probe {
  name: string;
  vector: Float32Array;
}

const BATCH = 2000;

export async function inBatches(commands: Command[]): Promise<Reply[]> {
  const replies: Reply[] = [];
  for (let at = 0; at < commands.length; at += BATCH) replies.push(...(await callAll(commands.slice(at, at + BATCH))));
  return replies;
}

/** Builds the query vector from `like`: either a key, escaped as in URLs, or numbers in square brackets. */
export async function probeOf(space: Space, like: string): Promise<Probe> {
  const isTyped = like.startsWith("[");
  const key = unescapeBytes(like);
  const [vector] = isTyped ? [Float32Array.from(like.match(/[^\s,[\]]+/g) ?? [], Number)] : await space.vectorsOf([key]);
  if (vector?.length === space.dim && vector.every(Number.isFinite)) return { name: isTyped ? "the typed vector" : display(key), vector };
  throw new Error(isTyped ? `A vector here has ${space.dim} numbers, as in [0.1, -0.4, …].` : `${display(key)} has no vector here.`);
}

function attributesOf(reply?: Reply): Record<string, unknown> {
  try {
    return { ...(JSON.parse(String(reply)) as object) };
  } catch {
    return {};
  }
}

/** Decodes a reply of VEMB … RAW. Similarity depends only on the direction, so the vector's length is ignored. */
function readStored(reply: Reply, dim: number): Float32Array {
  const [kind, blob] = list(reply);
  const data = toArray(toRaw(bytes(blob)));
  if (text(kind) === "bin") return Float32Array.from({ length: dim }, (_, i) => (((data[i >> 3] ?? 0) >> (i & 7)) & 1 ? 1 : -1));
  return readVector(text(kind) === "int8" ? "INT8" : "FLOAT32", data);
}

export async function spaceOfSet(key: Bytes): Promise<Space & { first: Bytes }> {
  const [info, names] = await callAll([
    ["VINFO", key],
    ["VRANGE", key, "-", "+", 1],
  ]);
  const [dim, first] = [num(record(info)["vector-dim"]), bytes(list(names)[0])];
  const example = attributesOf(await call("VGETATTR", key, first));
  const query = (vector: Float32Array) => [key, "FP32", fromArray(writeVector("FLOAT32", vector))];
  return {
    id: `set ${toRaw(key)}`,
    size: num(record(info).size),
    dim,
    first,
    metric: "COSINE",
    labels: Object.keys(example).filter((name) => typeof example[name] === "string"),
    sample: async (limit) => list(await call("VRANDMEMBER", key, limit)).map(bytes),
    labelsOf: async (keys, label) =>
      (await inBatches(keys.map((name) => ["VGETATTR", key, name]))).map((reply) => String(attributesOf(reply)[label] ?? "")),
    vectorsOf: async (keys) => (await callAll(keys.map((name) => ["VEMB", key, name, "RAW"]))).map((reply) => readStored(reply, dim)),
    async nearest(vector, { k, ef, exact }) {
      const reply = await call(
        "VSIM",
        ...query(vector),
        "WITHSCORES",
        "WITHATTRIBS",
        "COUNT",
        k,
        ...(exact ? ["TRUTH"] : ef ? ["EF", ef] : []),
      );
      // VSIM gives (1 + cosine) / 2. The other parts of the view use the distance, 1 - cosine.
      return pairs(reply).map(([name, more]) => ({ key: bytes(name), score: 2 * (1 - num(list(more)[0])), title: text(list(more)[1]) }));
    },
    trace: async (vector, ef) => [await call("VSIM", ...query(vector), "TRACE", ...(ef ? ["EF", ef] : []))],
  };
}
