#!/usr/bin/env python3
"""Compares search with RediSearch and the vector sets of Redis 8: server CPU per query, in interleaved rounds on the same data.

    tests/bench/search.py --corpus FOLDER --peer PORT [--rows knn,text]

`make bench` runs this too when MOON_SEARCH_CORPUS and MOON_SEARCH_PEER are set. The peer is an empty Redis 8 with RediSearch
on 127.0.0.1. Loading it takes minutes, so the data and the cost of loading stay in it for the next run.

The corpus: docs.jsonl.gz (a line: title, text, section, size), queries.txt (a query a line), vectors-384.f16 and queries-384.f16
(rows of half floats), truth-100.i32 (the 100 nearest rows of each query).
"""
import argparse
import array
import collections
import gzip
import itertools
import json
import math
import operator
import os
import pathlib
import re
import select
import statistics
import struct
import sys
import tempfile
import time

sys.path.insert(1, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.resp import Client, encode  # noqa: E402
from servers import Failed, Server, binaries, cpu_us_of  # noqa: E402

DIM, K, RECALL = 384, 10, 0.95
EFS = (10, 12, 14, 16, 20, 24, 28, 32, 40, 48, 64, 96, 128, 256)
COSTS_KEY = "bench:costs"


class Corpus:
    def __init__(self, folder, docs_max=None, vectors_max=None):
        folder = pathlib.Path(folder)
        with gzip.open(folder / "docs.jsonl.gz") as f:
            self.docs = [json.loads(line) for line in itertools.islice(f, docs_max)]
        self.typed = (folder / "queries.txt").read_text(encoding="utf-8").splitlines()
        self.vectors, self.queries = (folder / "vectors-384.f16").read_bytes(), (folder / "queries-384.f16").read_bytes()
        self.truth = array.array("i", (folder / "truth-100.i32").read_bytes())
        self.count = min(len(self.vectors) // (2 * DIM), vectors_max or math.inf)

    def nearest(self, query):
        """Returns the query's K true nearest neighbours among the loaded documents. There are fewer if too few of its 100 known neighbours
        are loaded."""
        return [doc for doc in self.truth[100 * query:100 * query + 100] if doc < self.count][:K]

    def cosine(self, query, doc):
        a, b = row_of(self.queries, query), row_of(self.vectors, doc)
        return sum(map(operator.mul, a, b)) / math.hypot(*a) / math.hypot(*b)

    def recall(self, found, truth):
        """Measures recall by distance: a document is a hit if it is as near as the last true neighbour. Queries with an incomplete ground
        truth are left out."""
        known = [(q, docs, true) for q, (docs, true) in enumerate(zip(found, truth)) if len(true) == K or len(true) >= len(docs) > 0]
        hits = sum(doc in true or self.cosine(q, doc) >= self.cosine(q, true[-1]) - 1e-6 for q, docs, true in known for doc in docs)
        return hits / sum(len(true) for _, _, true in known)


def row_of(rows, i):
    return struct.unpack_from(f"<{DIM}e", rows, 2 * DIM * i)


def blob_of(rows, i):
    return struct.pack(f"<{DIM}f", *row_of(rows, i))


class Side:
    """One of the servers being compared."""

    def __init__(self, name, port):
        self.name, self.port, self.client = name, port, Client(port, timeout=600)
        self.pid = self.info("process_id")
        if self.client.call("DBSIZE") and not self.client.call("EXISTS", COSTS_KEY):
            raise Failed(f"the server on port {port} has keys of somebody else: start an empty one")

    def info(self, name):
        return int(re.search(rf"\n{name}:(\d+)", self.client.call("INFO").decode())[1])

    def run(self, commands, depth=16):
        """Runs the commands in pipelines, and returns the server's CPU time per command in µs."""
        commands, count, before = iter(commands), 0, cpu_us_of(self.pid)
        while batch := list(itertools.islice(commands, depth)):
            count += len(batch)
            for reply in self.client.pipeline_raw(batch):
                if reply.startswith(b"-"):
                    raise Failed(f"{self.name}: {batch[0][0]}: {reply.decode().strip()}")
        return (cpu_us_of(self.pid) - before) / count

    def rest(self):
        """Waits for the end of what the server does in the background."""
        before = -math.inf
        while (now := cpu_us_of(self.pid)) - before > 10_000:
            before = now
            time.sleep(1)

    def load(self, name, commands):
        """Loads a data set unless the server already has it. Returns the CPU µs and the bytes of memory that loading it took."""
        if not self.client.call("HEXISTS", COSTS_KEY, name):
            print(f"loading {name} into {self.name} …", file=sys.stderr, flush=True)
            cpu, used = cpu_us_of(self.pid), self.info("used_memory")
            self.run(commands, 250)
            self.rest()
            self.client.call("HSET", COSTS_KEY, name, json.dumps([cpu_us_of(self.pid) - cpu, self.info("used_memory") - used]))
        return json.loads(self.client.call("HGET", COSTS_KEY, name))

    def vector_bytes(self):
        info = self.client.call("FT.INFO", "vectors")
        return float(info[info.index(b"vector_index_sz_mb") + 1]) * 2**20

    def found(self, commands):
        """Runs the searches, and returns the document numbers in each reply."""
        return [[int(key[2:]) for key in reply if isinstance(key, bytes)] for reply in self.client.pipeline(commands)]


def text_commands(corpus):
    yield "FT.CREATE texts PREFIX 1 d: SCHEMA title TEXT text TEXT section TAG SORTABLE size NUMERIC SORTABLE".split()
    for i, d in enumerate(corpus.docs):
        yield "HSET", f"d:{i}", "title", d["title"], "text", d["text"].replace("\n", " "), "section", d["section"], "size", d["size"]


def vector_commands(corpus):
    yield f"FT.CREATE vectors PREFIX 1 v: SCHEMA n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM {DIM} DISTANCE_METRIC COSINE".split()
    for i in range(corpus.count):
        yield "HSET", f"v:{i}", "n", i % 1000, "v", blob_of(corpus.vectors, i)


def set_commands(corpus):
    for i in range(corpus.count):
        yield "VADD", "set", "FP32", blob_of(corpus.vectors, i), f"v:{i}"


def knn(blob, options="", only="*"):
    return "FT.SEARCH", "vectors", f"{only}=>[KNN {K} @v $q {options} AS d]", "SORTBY", "d", "NOCONTENT", "PARAMS", 2, "q", blob, "DIALECT", 2


def text_queries(corpus):
    """Returns the queries by class. Their words come from the typed queries and from the commonest words of the documents."""
    typed = [words for line in corpus.typed if len(words := re.findall(r"\b[a-z]{6,}\b", line)) >= 2][:96]
    sample = [d["text"].lower() for d in corpus.docs[:3000]]
    common = collections.Counter(w for text in sample for w in sorted(set(re.findall(r"\b[a-z]{6,}\b", text))))
    pairs = collections.Counter(p for text in sample for p in re.findall(r"\b[a-z]{6,} [a-z]{6,}\b", text))
    return {
        "a common word": [w for w, _ in common.most_common(16)],
        "a word": [w[0] for w in typed],
        "two words": [f"{w[0]} {w[1]}" for w in typed],
        "all of the words": [" ".join(w) for w in typed],
        "any of the words": ["|".join(w) for w in typed],
        "a phrase": [f'"{p}"' for p, _ in pairs.most_common(48)],
        "a prefix": [f"{w[0][:4]}*" for w in typed],
        "a typo": [f"%{w[0][:3]}{w[0][4:]}%" for w in typed],
        "word, tag and range": [f"{w[0]} @section:{{utils|net}} @size:[100 5000]" for w in typed],
    }


def print_row(name, ours, theirs, note=""):
    print(f"| {name} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} | {note} |", flush=True)


class Bench:
    def __init__(self, corpus, moon, peer, rounds, show=print_row):
        self.corpus, self.moon, self.peer, self.rounds, self.show = corpus, moon, peer, rounds, show
        self.blobs = [blob_of(corpus.queries, q) for q in range(500)]

    def in_turns(self, *runs):
        """Runs each (side, commands) alternately, and returns the median cost of each."""
        costs = [[side.run(commands) for side, commands in runs] for _ in range(self.rounds)]
        return [statistics.median(column) for column in zip(*costs)]

    def load_both(self, name, commands):
        return [side.load(name, commands(self.corpus)) for side in (self.moon, self.peer)]

    def text(self):
        ours, theirs = self.load_both("texts", text_commands)
        count = len(self.corpus.docs)
        self.show("indexing a text", ours[0] / count, theirs[0] / count)
        self.show("bytes per text, with its hash", ours[1] / count, theirs[1] / count)
        classes = {name: [("FT.SEARCH", "texts", q, "NOCONTENT", "DIALECT", 2) for q in queries] for name, queries in text_queries(self.corpus).items()}
        classes["GROUPBY"] = ["FT.AGGREGATE texts * GROUPBY 1 @section REDUCE COUNT 0 AS n REDUCE AVG 1 @size AS size".split()] * 4
        for name, commands in classes.items():
            totals = [statistics.mean(reply[0] for reply in side.client.pipeline(commands)) for side in (self.moon, self.peer)]
            self.show(name, *self.in_turns((self.moon, commands), (self.peer, commands)), f"{totals[0]:,.0f} and {totals[1]:,.0f} found")

    def tuned(self, side, command):
        """Finds the smallest ef that reaches the target recall. Returns that run, and a label with its recall and ef."""
        truth = [self.corpus.nearest(q) for q in range(len(self.blobs))]
        for ef in EFS:
            commands = [command(blob, ef) for blob in self.blobs]
            if (recall := self.corpus.recall(side.found(commands), truth)) >= RECALL:
                return (side, commands), f"{recall:.3f} (ef {ef})"
        raise Failed(f"{side.name} has no recall of {RECALL} at any ef")

    def tuned_knn(self, side):
        return self.tuned(side, lambda blob, ef: knn(blob, f"EF_RUNTIME {ef}"))

    def knn(self):
        ours, theirs = self.load_both("vectors", vector_commands)
        count = self.corpus.count
        self.show("indexing a vector", ours[0] / count, theirs[0] / count)
        self.show("bytes of index per vector", self.moon.vector_bytes() / count, self.peer.vector_bytes() / count)
        runs, notes = zip(self.tuned_knn(self.moon), self.tuned_knn(self.peer))
        self.show("KNN 10", *self.in_turns(*runs), "recall " + " and ".join(notes))

    def vsim(self):
        ours, theirs = self.moon.load("vectors", vector_commands(self.corpus)), self.peer.load("set", set_commands(self.corpus))
        self.show("indexing a vector, beside VADD", ours[0] / self.corpus.count, theirs[0] / self.corpus.count)
        # Use NOTHREAD: it is cheaper, and the CPU time of a thread that has exited would not be counted.
        vsim = self.tuned(self.peer, lambda blob, ef: ("VSIM", "set", "FP32", blob, "COUNT", K, "EF", ef, "NOTHREAD"))
        runs, notes = zip(self.tuned_knn(self.moon), vsim)
        self.show("KNN 10, beside VSIM", *self.in_turns(*runs), "recall " + " and ".join(notes))

    def filtered(self, permilles=(1, 10, 20, 50, 100, 200, 500)):
        """Measures filtered searches, each server with its default ef. The peer's exhaustive search gives the ground truth."""
        self.load_both("vectors", vector_commands)
        blobs = self.blobs[:64]
        for permille in permilles:
            only = f"(@n:[0 ({permille}])"
            truth = self.peer.found([knn(blob, "HYBRID_POLICY ADHOC_BF", only) for blob in blobs])
            commands = [knn(blob, only=only) for blob in blobs]
            recalls = [self.corpus.recall(side.found(commands), truth) for side in (self.moon, self.peer)]
            ours, theirs = self.in_turns((self.moon, commands), (self.peer, commands))
            self.show(f"KNN 10, filter passes {permille / 10:g} %", ours, theirs, f"recall {recalls[0]:.3f} and {recalls[1]:.3f}")

    def latency(self):
        self.load_both("texts", text_commands)
        heavy = {"GROUPBY": "FT.AGGREGATE texts * GROUPBY 1 @section REDUCE AVG 1 @size", "wide patterns": "FT.SEARCH texts co*|li*|pa* NOCONTENT"}
        for name, query in heavy.items():
            rounds = [[get_p99(side, q) for side in (self.moon, self.peer) for q in (None, query.split())] for _ in range(self.rounds)]
            idle, ours, their_idle, theirs = map(statistics.median, zip(*rounds))
            self.show(f"GET p99 beside {name}", ours, theirs, f"idle {idle:.0f} and {their_idle:.0f}; {ours / idle:.1f} times idle")


def get_p99(side, heavy, seconds=0.5):
    """Returns the p99 of single GETs in µs, while another connection keeps a heavy query running."""
    times, get = [], encode(("GET", "nothing"))
    with Client(side.port, timeout=600) as other:
        if heavy:
            other.send(encode(heavy))
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            time.sleep(0.0002)
            begin = time.perf_counter()
            side.client.send(get)
            side.client.read_raw()
            times.append(time.perf_counter() - begin)
            if select.select([other.socket], [], [], 0)[0]:
                other.send(encode(heavy))
                other.read_raw()
        if heavy:
            other.read_raw()
    return sorted(times)[len(times) * 99 // 100] * 1e6


ROWS = {f.__name__: f for f in (Bench.text, Bench.knn, Bench.filtered, Bench.vsim, Bench.latency)}


def measure(options, port):
    bench = Bench(Corpus(options.corpus), Side("Moon", port), Side("the peer", options.peer), options.rounds)
    print("| µs, or bytes | Moon | peer | ratio | |\n|---|---|---|---|---|")
    for name in options.rows.split(","):
        ROWS[name](bench)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--corpus", metavar="FOLDER", default=os.environ.get("MOON_SEARCH_CORPUS"))
    parser.add_argument("--peer", metavar="PORT", type=int, default=os.environ.get("MOON_SEARCH_PEER"))
    parser.add_argument("--moon", metavar="PORT", type=int, help="a node that runs already, for a profile; else MOON_BIN is started")
    parser.add_argument("--rows", default=",".join(ROWS), help="%(default)s")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    if not options.corpus or not options.peer:
        parser.error("name the corpus and the peer: --corpus and --peer, or MOON_SEARCH_CORPUS and MOON_SEARCH_PEER")
    if not set(options.rows.split(",")) <= set(ROWS):
        parser.error(f"--rows takes some of {','.join(ROWS)}")
    if options.moon:
        measure(options, options.moon)
        return
    with tempfile.TemporaryDirectory(prefix="moon-search-") as folder:
        server = Server("moon", binaries()[0], f"{folder}/moon", os.sched_getaffinity(0), ["--shards", "1", "--appendonly", "no", "--admin-port", "0"]).start()
        try:
            measure(options, server.port)
        finally:
            server.stop()


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as error:
        sys.exit(f"search: {error}")
