#!/usr/bin/env python3
"""A model of what more cores give than this machine has. It measures none of them: README.md says what it assumes.

    tests/bench/model.py [--shards 16,64] [--batches 2000]

A load runs on a node of N shards that has one CPU, so that no thread waits for another, and INFO counts for how long it has
held which tokens. `tokens` is the speed-up that these allow: all the time of a request over the time for which the busiest
token, or the right of scripts to roam, is held for it. `threads` also charges what it costs when every thread has clients:
N times the CPU of one shard over that of N threads on the CPUs there are, where they sleep and wake more than on N.
"""
import argparse
import os
import random
import re
import socket
import tempfile

from servers import Server, binaries, encode

DRAW = random.Random(1)
SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])"
CONNS, PIPELINE = 32, 16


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


def run(batches, shards, cpus, *settings):
    """CPU µs without spinning, and the counters of each shard."""
    with tempfile.TemporaryDirectory() as folder:
        node = Server("moon", binaries()[0], folder + "/data", cpus, ["--shards", str(shards), "--appendonly", "no", *settings]).start()
        try:
            conns = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(CONNS)]
            before = node.cpu_us()
            for at in range(0, len(batches) - CONNS + 1, CONNS):
                for conn, batch in zip(conns, batches[at:]):
                    conn.sendall(batch)
                for conn in conns:
                    got = b""
                    while not got.endswith(b"END\r\n"):
                        got += conn.recv(1 << 16)
                    assert b"\n-" not in got, got
            cpu_us = node.cpu_us() - before - node.spin_us()
            lines = re.findall(r"^shard\d+:(.*)", node.bulk("INFO", "shards").decode(), re.M)
            return cpu_us, [{name: float(n) for name, n in re.findall(r"(\w+)=([\d.]+)", line)} for line in lines]
        finally:
            node.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--shards", default="16,64")
    parser.add_argument("--batches", type=int, default=16000)
    options = parser.parse_args()
    cpus = os.sched_getaffinity(0)
    print(f"{'load':22} {'cores':>5} {'tokens':>7} {'threads':>8}")
    for name, load in LOADS.items():
        batches = [batch_of(load) for _ in range(options.batches)]
        alone_us, _ = run(batches, 1, {min(cpus)})
        for count in map(int, options.shards.split(",")):
            cpu_us, shards = run(batches, count, {min(cpus)})
            busiest = max(s["keys"] for s in shards) / sum(s["keys"] for s in shards)
            held_us = (cpu_us + sum(s["hold_extra_usec"] for s in shards)) * busiest
            tokens = alone_us / max(held_us, sum(s["roam_usec"] for s in shards))
            spread_us, _ = run(batches, count, cpus, "--shard-threads", "all")
            print(f"{name:22} {count:5} {tokens:7.1f} {min(tokens, count * alone_us / spread_us):8.1f}", flush=True)


if __name__ == "__main__":
    main()
