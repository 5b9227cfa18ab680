#!/usr/bin/env python3
"""Estimates the speed-up on more cores than this machine has. It is a model and not a measurement: README.md lists its assumptions.

    tests/bench/model.py [--shards 16,64] [--batches 2000]

A load runs on a node of N shards with one CPU, so that no thread waits for another, and INFO reports how long each run token was held.
`tokens` is the speed-up that those times allow: a request's total time, divided by the time for which it holds the busiest token or the
scripts' right to take more shards. `threads` also includes the cost of every thread having clients. It is N times the CPU time of one
shard, divided by that of N threads on the available CPUs, where they sleep and wake more often than on N CPUs.
"""
import argparse
import contextlib
import os
import random
import re
import socket
import tempfile

from servers import Server, binaries, encode

DRAW = random.Random(1)
SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
CONNS, PIPELINE = 32, 16
TURN_BATCHES = 25 * CONNS


def key(kind):
    return f"{kind}:{DRAW.randrange(100_000):012}"


def simple():
    return [("GET", key("key")) if DRAW.random() < 0.5 else ("SET", key("key"), "v" * 64)]


def mixed():
    if DRAW.random() >= 0.2:
        return simple()
    if DRAW.random() < 0.5:
        return [("EVAL", SCRIPT, "2", key("ctr"), key("ctr"))]
    return [("MULTI",), ("INCR", key("ctr")), ("INCR", key("ctr")), ("EXEC",)]


LOADS = {"GET and SET": simple, "a fifth on two keys": mixed}


def batch_of(load):
    return b"".join(encode(command) for _ in range(PIPELINE) for command in load()) + encode(("ECHO", "END"))


class Loaded:
    """A node with its clients, and the CPU time that it has used for their batches, excluding spinning."""

    def __init__(self, folder, shards, cpus, *settings):
        self.node = Server("moon", binaries()[0], folder, cpus, ["--shards", str(shards), "--appendonly", "no", *settings]).start()
        self.conns = [socket.create_connection(("127.0.0.1", self.node.port)) for _ in range(CONNS)]
        self.cpu_us = 0

    def run(self, batches):
        before = self.node.cpu_us() - self.node.spin_us()
        for at in range(0, len(batches) - CONNS + 1, CONNS):
            for conn, batch in zip(self.conns, batches[at:]):
                conn.sendall(batch)
            for conn in self.conns:
                got = b""
                while not got.endswith(b"END\r\n"):
                    got += conn.recv(1 << 16)
                assert b"\n-" not in got, got
        self.cpu_us += self.node.cpu_us() - self.node.spin_us() - before

    def shards(self):
        lines = re.findall(r"^shard\d+:(.*)", self.node.bulk("INFO", "shards").decode(), re.M)
        return [{name: float(n) for name, n in re.findall(r"(\w+)=([\d.]+)", line)} for line in lines]


def speed_ups(batches, count):
    """Estimates the speed-ups for the columns `tokens` and `threads`. The nodes are measured alternately, because the speed of a virtual
    machine drifts."""
    cpus = os.sched_getaffinity(0)
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        nodes = []
        for i, how in enumerate(((1, {min(cpus)}), (count, {min(cpus)}), (count, cpus, "--shard-threads", "all"))):
            nodes.append(Loaded(f"{folder}/{i}", *how))
            stack.callback(nodes[-1].node.stop)
        for at in range(0, len(batches), TURN_BATCHES):
            for node in DRAW.sample(nodes, len(nodes)):
                node.run(batches[at:at + TURN_BATCHES])
        alone, counted, spread = nodes
        shards = counted.shards()
    busiest = max(s["keys"] for s in shards) / sum(s["keys"] for s in shards)
    held_us = (counted.cpu_us + sum(s["hold_extra_usec"] for s in shards)) * busiest
    tokens = alone.cpu_us / max(held_us, sum(s["roam_usec"] for s in shards))
    return tokens, min(tokens, count * alone.cpu_us / spread.cpu_us)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--shards", default="16,64")
    parser.add_argument("--batches", type=int, default=16000)
    options = parser.parse_args()
    print(f"{'load':22} {'cores':>5} {'tokens':>7} {'threads':>8}")
    for name, load in LOADS.items():
        batches = [batch_of(load) for _ in range(options.batches)]
        for count in map(int, options.shards.split(",")):
            tokens, threads = speed_ups(batches, count)
            print(f"{name:22} {count:5} {tokens:7.1f} {threads:8.1f}", flush=True)


if __name__ == "__main__":
    main()
