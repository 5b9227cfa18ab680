#!/usr/bin/env python3
"""Measures what the admin port costs the shards, and how long a projection takes. MOON_BIN names the node."""
import contextlib
import os
import pathlib
import random
import socket
import struct
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.admin import start_with_admin

SECONDS, CONSOLES, SHARDS = 15, 10, 2
COMMANDS = """SET s 1, GET s, INCR s, APPEND s 1, STRLEN s, EXPIRE s 999, TTL s, EXISTS s, TYPE s, MGET s, DEL x, HSET h a 1, HGET h a,
HGETALL h, HLEN h, RPUSH l a, LRANGE l 0 1, LLEN l, LPOP l, SADD e a, SCARD e, SMEMBERS e, ZADD z 1 a, ZSCORE z a, ZRANGE z 0 1,
XADD t * a 1, XLEN t, PFADD p a, GETBIT s 1, PERSIST s"""


def shard_seconds(node):
    tasks = [task for task in pathlib.Path(f"/proc/{node.pid}/task").iterdir() if name_of(task).startswith("shard")]
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9


def name_of(task):
    with contextlib.suppress(OSError):  # A connection's thread may end at any moment.
        return (task / "comm").read_text()
    return ""


def open_events(admin):
    stream = socket.create_connection((admin.host, admin.port))
    stream.sendall(b"GET /api/v1/events HTTP/1.1\r\n\r\n")
    return stream


def watched(node):
    """Simulates open web consoles, each making the requests of the Overview page."""
    admin = node.admin
    for _ in range(CONSOLES):
        threading.Thread(target=open_events(admin).makefile("rb").read, daemon=True).start()
    with open_events(admin):  # This stream is never read.
        cpu, begin = shard_seconds(node), time.monotonic()
        for second in range(SECONDS):
            admin.metrics()
            for console in range(CONSOLES):
                if (second + console) % 2 == 0:
                    admin.call("LATENCY", "HISTOGRAM")
                if (second + console) % 5 == 0:
                    admin.call("SLOWLOG", "GET", 6)
            time.sleep(max(0, begin + second + 1 - time.monotonic()))
        share = (shard_seconds(node) - cpu) / (time.monotonic() - begin)
    print(f"{CONSOLES} consoles, a stuck one and a scrape a second: {100 * share:.2f} % of one CPU, for {SHARDS} shards together")


def projected(node, client):
    draw = random.Random(1)
    vectors = [struct.pack("384f", *(draw.gauss(0, 1) for _ in range(384))) for _ in range(1000)]
    client.call(*"FT.CREATE v PREFIX 1 v: SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 384 DISTANCE_METRIC COSINE".split())
    for batch in range(50):
        client.pipeline([("HSET", f"v:{batch}:{i}", "v", vector) for i, vector in enumerate(vectors)])
    for limit in (5000, 50000):
        begin = time.monotonic()
        points = node.admin.ask("/api/v1/projection", {"index": "v", "limit": limit}).body["points"]
        print(f"projection of {len(points)} vectors of 384 numbers: {time.monotonic() - begin:.2f} s")


if __name__ == "__main__":
    with start_with_admin(shards=SHARDS) as moon, moon.client() as c:
        c.pipeline([(name, f"{key}{i}", *rest) for i in range(100) for name, key, *rest in map(str.split, COMMANDS.split(","))])
        watched(moon)
        projected(moon, c)
