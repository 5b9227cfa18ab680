#!/usr/bin/env python3
"""Compares graph queries with FalkorDB: server CPU per command, in interleaved rounds on the same random graph.

    tests/bench/graph.py --peer PORT

`make bench` runs this too when MOON_GRAPH_PEER is set. The peer is an empty FalkorDB on 127.0.0.1, and is left empty.
"""
import argparse
import os
import random
import statistics
import sys
import tempfile

from search import Side, get_p99, print_row
from servers import Failed, Server, binaries

KEY, DEGREE, BATCH = "bench:graph", 10, 1000
START = "MATCH (a:Person {id: $a})"
READS = {
    "1 hop": f"{START}-[:KNOWS]->(b) RETURN b.name",
    "2 hops": f"{START}-[:KNOWS]->()-[:KNOWS]->(c) RETURN count(DISTINCT c)",
}
WRITES = {
    "create a node": "CREATE (:Person {id: -1 - $a, name: 'new'})",
    "create an edge": f"{START}, (b:Person {{id: $b}}) CREATE (a)-[:LIKES]->(b)",
    "set a property": f"{START} SET a.age = $b",
}
RUNAWAY = "MATCH (a), (b), (c) WHERE a.age + b.age + c.age < 0 RETURN count(*)"


def query(text, **parameters):
    given = " ".join(f"{name}={value}" for name, value in parameters.items())
    return "GRAPH.QUERY", KEY, f"CYPHER {given} {text}" if given else text, "--compact"


def batches(text, rows):
    return [query(f"UNWIND $rows AS r {text}", rows=rows[i:i + BATCH]) for i in range(0, len(rows), BATCH)]


class Bench:
    def __init__(self, sides, nodes, rounds, show=print_row):
        self.sides, self.nodes, self.rounds, self.rng = sides, nodes, rounds, random.Random(1)
        self.show = show

    def pairs(self, count=320):
        return [self.rng.sample(range(self.nodes), 2) for _ in range(count)]

    def load(self):
        before = [side.info("used_memory") for side in self.sides]
        for side in self.sides:
            side.client.call(*query("CREATE INDEX FOR (p:Person) ON (p.id)"))
        people = batches("CREATE (:Person {id: r[0], name: r[1], age: r[2]})", [[i, f"person {i}", i % 90] for i in range(self.nodes)])
        pairs = [list(pair) for pair in dict.fromkeys(map(tuple, self.pairs(self.nodes * DEGREE)))]
        edges = batches("MATCH (a:Person {id: r[0]}), (b:Person {id: r[1]}) CREATE (a)-[:KNOWS]->(b)", pairs)
        for name, commands in (("nodes", people), ("edges", edges)):
            self.show(f"UNWIND of {BATCH:,} {name}", *(side.run(commands, 1) for side in self.sides))
        for side in self.sides:
            side.rest()
        self.show(f"bytes per node with {DEGREE} edges", *((side.info("used_memory") - b) / self.nodes for side, b in zip(self.sides, before)))

    def compare(self, name, text, native=None):
        def costs(depth):
            pairs = self.pairs()
            theirs = [query(text, a=a, b=b) for a, b in pairs]
            return self.sides[0].run([native(a) for a, _ in pairs] if native else theirs, depth), self.sides[1].run(theirs, depth)

        piped, single = ([statistics.median(column) for column in zip(*(costs(depth) for _ in range(self.rounds)))] for depth in (16, 1))
        self.show(name, *piped, f"one at a time {single[0]:.0f} and {single[1]:.0f}")

    def run(self):
        self.load()
        for name, text in READS.items():
            commands = [query(text, a=a) for a, _ in self.pairs(20)]
            ours, theirs = ([sorted(reply[1]) for reply in side.client.pipeline(commands)] for side in self.sides)
            if ours != theirs:
                raise Failed(f"{name}: the servers answer differently")
            self.compare(name, text)
        self.compare("GRAPH.NEIGHBORS, versus a query by id", "MATCH (a)-[e:KNOWS]->(b) WHERE id(a) = $a RETURN e, b",
                     lambda a: ("GRAPH.NEIGHBORS", KEY, a, "TYPE", "KNOWS", "DIRECTION", "OUT"))
        for name, text in WRITES.items():
            self.compare(name, text)

    def latency(self):
        rounds = [[get_p99(side, q) for side in self.sides for q in (None, (*query(RUNAWAY), "TIMEOUT", 200))] for _ in range(self.rounds)]
        idle, ours, their_idle, theirs = map(statistics.median, zip(*rounds))
        self.show("GET p99 beside a runaway query", ours, theirs, f"idle {idle:.0f} and {their_idle:.0f}; {ours / idle:.1f} times idle")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--peer", metavar="PORT", type=int, default=os.environ.get("MOON_GRAPH_PEER"))
    parser.add_argument("--nodes", type=int, default=16_000, help="%(default)s, which fill the room that FalkorDB allocates ahead")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if not options.peer:
        parser.error("name the port of FalkorDB: --peer or MOON_GRAPH_PEER")
    peer = Side("FalkorDB", options.peer)
    with tempfile.TemporaryDirectory(prefix="moon-graph-") as folder:
        server = Server("moon", binaries()[0], f"{folder}/moon", os.sched_getaffinity(0), ["--shards", "1", "--appendonly", "no", "--admin-port", "0"]).start()
        try:
            print("| µs, or bytes | Moon | FalkorDB | ratio | |\n|---|---|---|---|---|")
            bench = Bench([Side("Moon", server.port), peer], options.nodes, options.rounds)
            bench.run()
            bench.latency()
        finally:
            server.stop()
            peer.client.call("DEL", KEY)


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as error:
        sys.exit(f"graph: {error}")
