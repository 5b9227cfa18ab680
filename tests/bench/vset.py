#!/usr/bin/env python3
"""Compares the vector sets of servers on this machine: server CPU, memory, and recall against each server's own exact search (TRUTH).

    tests/bench/vset.py FOLDER PORT [PORT ...]

FOLDER has vectors-384.f16 and queries-384.f16, rows of half floats. Each server on 127.0.0.1 gets the key bench:vset, and keeps
it for the next run.
"""
import argparse
import statistics
import struct
import sys
import time
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
from moonlib.resp import Client

KEY, DIM, QUERIES, ROUNDS = "bench:vset", 384, 100, 3
CASES = [(), ("EF", 32), ("FILTER", ".n < 100"), ("FILTER", ".n < 10"), ("FILTER", ".n < 1")]


def read_blobs(path, count):
    return [struct.pack(f"<{DIM}f", *row) for row in struct.iter_unpack(f"<{DIM}e", path.read_bytes()[:2 * DIM * count])]


class Side:
    def __init__(self, port):
        self.port, self.client = port, Client(port, timeout=600)
        self.pid = self.info("process_id")

    def info(self, name):
        return int(self.client.call("INFO").decode().split(f"\n{name}:")[1].split()[0])

    def cpu_us(self):
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{self.pid}/task").glob("*/schedstat")) / 1000

    def run(self, commands):
        """Runs the commands, and returns their replies and the CPU time per command."""
        before = self.cpu_us()
        replies = [reply for i in range(0, len(commands), 50) for reply in self.client.pipeline(commands[i:i + 50])]
        return replies, (self.cpu_us() - before) / len(commands)

    def load(self, vectors):
        if self.client.call("VCARD", KEY) == len(vectors):
            return
        cpu, used, last = self.cpu_us(), self.info("used_memory"), 0
        self.run([("VADD", KEY, "FP32", blob, i, "SETATTR", f'{{"n": {i % 1000}}}') for i, blob in enumerate(vectors)])
        while self.cpu_us() - last > 10_000:  # Wait for the graph links that are built in the background, because their cost counts too.
            last = self.cpu_us()
            time.sleep(1)
        assert self.client.call("VCARD", KEY) == len(vectors)
        print(f"{self.port}: VADD {(last - cpu) / len(vectors):.0f} µs, {(self.info('used_memory') - used) / len(vectors):.0f} B", flush=True)

    def recall(self, commands):
        """Measures recall by score: an element is a hit if it is as near as the last true neighbour."""
        found, truth = ([list(map(float, reply[1::2])) for reply in self.run([(*c, "WITHSCORES", *exact) for c in commands])[0]]
                        for exact in ((), ("TRUTH",)))
        return sum(score >= true[-1] - 1e-6 for scores, true in zip(found, truth) for score in scores) / sum(map(len, truth))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("ports", type=int, nargs="+")
    parser.add_argument("--count", type=int, default=20_000)
    args = parser.parse_args()
    sides = [Side(port) for port in args.ports]
    vectors, queries = read_blobs(args.folder / "vectors-384.f16", args.count), read_blobs(args.folder / "queries-384.f16", QUERIES)
    for side in sides:
        side.load(vectors)
    for options in CASES:
        commands = [("VSIM", KEY, "FP32", blob, "NOTHREAD", *options) for blob in queries]
        costs = zip(*([side.run(commands)[1] for side in sides] for _ in range(ROUNDS)))
        for side, cost in zip(sides, costs):
            print(f"{side.port}: VSIM", *options, f"{statistics.median(cost):.0f} µs, recall {side.recall(commands):.3f}", flush=True)


if __name__ == "__main__":
    main()
