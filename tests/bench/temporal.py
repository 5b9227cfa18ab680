#!/usr/bin/env python3
"""Measures what the history of keys costs one shard, in CPU time of the server. MOON_BIN names the server."""
import os
import re
import tempfile
from contextlib import contextmanager

from instructions import bench
from servers import Server, binaries

MOON, CTL = binaries()
HOUR, WRITES = "3600000", 2_000_000


@contextmanager
def started(log="no"):
    with tempfile.TemporaryDirectory(prefix="moon-temporal-") as folder:
        server = Server("moon", MOON, os.path.join(folder, "data"), os.sched_getaffinity(0),
                        ["--shards", "1", "--appendonly", log, "--auto-aof-rewrite-percentage", "0"])
        server.start()
        try:
            yield server
        finally:
            server.stop()


def history_bytes(server):
    return int(re.search(rb"temporal_used_memory:(\d+)", server.bulk("INFO", "modules"))[1])


def mark(server):
    return re.search(r"\d+", str(server.command("TEMPORAL.SNAPSHOT_AT")))[0]


def measure(server, name, count, *words):
    cpu, held = server.cpu_us(), history_bytes(server)
    bench(CTL, server, words, "-P", str(min(count, 64)), "-c", "1", "-n", str(count))
    print(f"{name:50} {(server.cpu_us() - cpu) / count:12.2f} µs {(history_bytes(server) - held) / count:12.0f} B", flush=True)


def strings(log):
    with started(log) as server:
        words = ("SET", "kept:__key__", "x" * 64)
        measure(server, f"SET, appendonly {log}, no rule", WRITES, *words)
        server.must("TEMPORAL.RETAIN", "other:", HOUR)
        measure(server, "  a rule for other keys", WRITES, *words)
        server.must("TEMPORAL.RETAIN", "kept:", HOUR)
        measure(server, "  retained", WRITES, *words)
        measure(server, "  TEMPORAL.GET", WRITES // 2, "TEMPORAL.GET", "kept:__key__", "AS_OF", mark(server))


def large_hash():
    with started() as server:
        server.must("EVAL", "for i = 1, 1000000 do redis.call('HSET', 'h', i, i) end", "0")
        server.must("TEMPORAL.RETAIN", "h", HOUR)
        measure(server, "first HSET of a hash of a million fields", 1, "HSET", "h", "1", "x")
        measure(server, "  later ones", WRITES // 10, "HSET", "h", "1", "y")
        measure(server, "  the first EXPIRE, which copies it", 1, "EXPIRE", "h", "9999")


def search():
    write = "for i = 1, 100000, ARGV[1] do redis.call('HSET', 'd' .. i, 't', 'w' .. i % 1000 .. ' w' .. ARGV[1] .. 'x') end"
    with started() as server:
        server.must("FT.CREATE", "docs", "TEMPORAL", "RETAIN", HOUR, "SCHEMA", "t", "TEXT")
        server.must("EVAL", write, "0", "1")
        before, words = mark(server), ("FT.SEARCH", "docs", "w7")
        server.must("EVAL", write, "0", "100")
        measure(server, "FT.SEARCH, 100 of 100,000 documents", 10000, *words)
        measure(server, "  AS_OF, the first", 1, *words, "AS_OF", before)
        measure(server, "  the same time again", 10000, *words, "AS_OF", before)
        measure(server, "  another time, 1,000 documents differ", 1, *words, "AS_OF", mark(server))


if __name__ == "__main__":
    strings("no")
    strings("yes")
    large_hash()
    search()
