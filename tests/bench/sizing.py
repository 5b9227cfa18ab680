#!/usr/bin/env python3
"""Measures the bytes that an item of each type takes in memory and in a checkpoint, and writes the table of docs/operating/sizing.md.

    tests/bench/sizing.py

It takes a few minutes. It counts bytes and no time, so the machine need not be idle. MOON_BIN names another build.
"""
import itertools
import json
import pathlib
import random
import struct
import sys
import time

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[1]))
from figures import fill, number, table
from moonlib.server import ROOT, start_moon

PAGE = pathlib.Path(ROOT, "docs/operating/sizing.md")
RANDOM = random.Random(1)
WORDS = ["".join(RANDOM.choices("abcdefghiklmnoprstuv", k=RANDOM.randint(3, 9))) for _ in range(20_000)]
ZIPF = list(itertools.accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))
GRAPH_NODES = "UNWIND range(1, 50000) AS i CREATE (:Person {id: i, name: 'person ' + toString(i)})"


def key(i):
    return f"key:{i:012}"


def value(size):
    return RANDOM.randbytes(size)


def vector():
    return struct.pack("<384f", *(RANDOM.random() - 0.5 for _ in range(384)))


def text():
    return " ".join(RANDOM.choices(WORDS, cum_weights=ZIPF, k=100))


def document(i):
    return json.dumps({"id": i, "name": f"user {i:06}", "email": f"u{i:06}@example.com", "active": True, "tags": ["red", "blue"],
                       "address": {"city": "Oslo", "zip": "64937", "street": "779 Main Street"}, "score": 84.74}, separators=(",", ":"))


BATCH = 500
# Each entry has the item's name, how many are created, the command that creates the i-th, and setup commands that are not measured.
ITEMS = [
    ("string of 8 bytes", 200_000, lambda i: ("SET", key(i), value(8)), ()),
    ("string of 64 bytes", 200_000, lambda i: ("SET", key(i), value(64)), ()),
    ("string of 64 bytes with a TTL", 200_000, lambda i: ("SET", key(i), value(64), "EX", 100_000), ()),
    ("string of 1,024 bytes", 50_000, lambda i: ("SET", key(i), value(1024)), ()),
    ("hash of 10 fields with 12-byte values", 50_000, lambda i: ("HSET", key(i), *(w for f in range(10) for w in (f"f{f}", value(12)))), ()),
    ("field of a large hash, 16 + 64 bytes", 200_000, lambda i: ("HSET", "k", key(i), value(64)), ()),
    ("member of a large set, 16 bytes", 200_000, lambda i: ("SADD", "k", key(i)), ()),
    ("member of a large sorted set, 16 bytes", 200_000, lambda i: ("ZADD", "k", RANDOM.random(), key(i)), ()),
    ("element of a list, 64 bytes", 200_000, lambda i: ("RPUSH", "k", value(64)), ()),
    ("entry of a stream, 64 bytes", 200_000, lambda i: ("XADD", "k", "*", "f", value(64)), ()),
    ("message in a queue, 64 bytes", 200_000, lambda i: ("MQ", "PUSH", "k", "f", value(64)), [("MQ", "CREATE", "k")]),
    (f"JSON document of {len(document(10_000))} bytes", 50_000, lambda i: ("JSON.SET", key(i), "$", document(i)), ()),
    ("sample of a time series, an integer every second", 200_000, lambda i: ("TS.ADD", "k", 1000 * i, RANDOM.randrange(100)), ()),
    ("hash with 100 words (about 700 bytes), no index", 20_000, lambda i: ("HSET", key(i), "t", text()), ()),
    ("the same in a TEXT index", 20_000, lambda i: ("HSET", key(i), "t", text()), ["FT.CREATE i SCHEMA t TEXT".split()]),
    ("hash with a vector of 384 floats, no index", 20_000, lambda i: ("HSET", key(i), "v", vector()), ()),
    ("the same in an HNSW index", 20_000, lambda i: ("HSET", key(i), "v", vector()),
     ["FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE".split()]),
    ("element of a vector set, 384 dimensions", 20_000, lambda i: ("VADD", "k", "FP32", vector(), key(i)), ()),
    ("graph node with a label and two properties", 100_000, lambda i: ("GRAPH.ADDNODE", "k", "Person", "id", i, "name", f"person {i}"), ()),
    ("graph edge without properties, five for each node", 250_000,
     lambda i: ("GRAPH.ADDEDGE", "k", RANDOM.randrange(50_000), RANDOM.randrange(50_000), "KNOWS"), [("GRAPH.QUERY", "k", GRAPH_NODES)]),
    ("retained change of a 64-byte string", 200_000, lambda i: ("SET", key(i % 1000), value(64)), [("TEMPORAL.RETAIN", "", 86_400_000)]),
]


def info(client):
    return dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)


def sizes(client):
    """Returns the memory use and the checkpoint size, once the node has finished its background work."""
    def cpu():
        return sum(float(info(client)[name]) for name in ("used_cpu_sys", "used_cpu_user"))

    before = -1
    while (now := cpu()) - before > 0.02:
        before = now
        time.sleep(1)
    rewrites = info(client)["aof_rewrites"]
    client.call("BGREWRITEAOF")
    while (fields := info(client))["aof_rewrites"] == rewrites or fields["aof_rewrite_in_progress"] == "1":
        time.sleep(0.05)
    return int(fields["used_memory"]) - int(fields["used_memory_journal"]), int(fields["aof_base_size"])


def measure(name, count, command, setup):
    with start_moon(appendonly="yes", args=["--auto-aof-rewrite-percentage", 0, "--save", "", "--admin-port", 0]) as node, node.client() as client:
        for words in setup:
            client.call(*words)
        for first in range(0, count, BATCH):
            if first == BATCH:  # The first batch also pays for what a node allocates only once.
                before = sizes(client)
            replies = client.pipeline_raw([command(i) for i in range(first, first + BATCH)])
            assert not any(reply.startswith(b"-") for reply in replies), replies[0]
        row = name, *(number((after - earlier) / (count - BATCH)) for earlier, after in zip(before, sizes(client)))
    print(*row, sep="\t", flush=True)
    return row


if __name__ == "__main__":
    rows = [measure(*item) for item in ITEMS]
    PAGE.write_text(fill(PAGE.read_text(encoding="utf-8"), {"items": table(("Bytes for one", "In memory", "In a checkpoint"), rows)}), encoding="utf-8")
