#!/usr/bin/env python3
"""A model of what more cores give than this machine has. It measures none of them: README.md says what it assumes.

    tests/bench/model.py [--shards 16,64] [--batches 2000]

A load runs on a node of N shards that has one CPU, so that no thread waits for another, and INFO counts for how long it has
held which tokens. `tokens` is the speed-up that these allow: all the time of a request over the time for which the busiest
token, or the right of scripts to roam, is held for it. `threads` also charges what it costs when every thread has clients:
N times the CPU of one shard over that of N threads on the CPUs there are, where they sleep and wake more than on N.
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
    """A node, its clients, and the CPU time that it has used for their batches, without spinning."""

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
    """The columns `tokens` and `threads`. The nodes take turns, because the speed of a virtual machine drifts."""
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
