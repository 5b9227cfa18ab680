#!/usr/bin/env python3
"""How long graph algorithms take on one shard, and how long GET takes meanwhile. Argument: nodes (each has 10 random edges)."""
import select
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from moonlib.resp import encode
from moonlib.server import start_moon

CALLS = ["pageRank() YIELD node", "WCC() YIELD node", "labelPropagation() YIELD node", "betweenness({samplingSize: 32}) YIELD node",
         "BFS(a) YIELD nodes", "SPpaths({sourceNode: a, targetNode: b, weightProp: 'w', pathCount: 3}) YIELD path"]


def report(name, client, done):
    waits, began = [], time.perf_counter()
    while not waits or not done():
        asked = time.perf_counter()
        client.call("GET", "key")
        waits.append((time.perf_counter() - asked) * 1e6)
        time.sleep(0.0002)
    waits.sort()
    print(f"{name:18}{time.perf_counter() - began:6.2f} s   GET p99 {waits[len(waits) * 99 // 100]:5.0f} µs, slowest {waits[-1]:5.0f} µs")


def main(nodes):
    with start_moon() as node, node.client(timeout=300) as worker, node.client() as bystander:
        worker.call("GRAPH.QUERY", "g", f"UNWIND range(1, {nodes}) AS i CREATE ()")
        for _ in range(10):
            worker.call("GRAPH.QUERY", "g", f"MATCH (a) WITH a, toInteger(rand() * {nodes}) AS i MATCH (b) WHERE id(b) = i CREATE (a)-[:R {{w: rand()}}]->(b)")
        time.sleep(1)  # Old versions are freed in the background.
        end = time.monotonic() + 1
        report("idle", bystander, lambda: time.monotonic() > end)
        for call in CALLS:
            worker.send(encode(["GRAPH.RO_QUERY", "g", f"MATCH (a), (b) WHERE id(a) = 0 AND id(b) = 1 CALL algo.{call} RETURN count(*)"]))
            report(call.split("(")[0], bystander, lambda: select.select([worker.socket], [], [], 0)[0])
            reply = worker.read_raw()
            assert reply.startswith(b"*"), reply


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 100_000)
