#!/usr/bin/env python3
"""Compares REPLICAOF between Moon nodes and between redis-servers: how long a full sync takes, and what one replica costs the primary.

    tests/bench/replication.py [--keys 5000000] [--shards 1] [--seconds 2] [--only moon|reference]

The primary has the first CPUs, one for each shard; the replica and the generator share the others.
"""
import argparse
import json
import os
import subprocess
import tempfile
import time

from servers import RELEASE, Server, binaries, find_reference

REDIS_AT_ITS_BEST = ["--repl-diskless-sync-delay", "0", "--repl-diskless-load", "swapdb"]


def generate(server, cpus, *words):
    """Returns a function that waits for the generator's result."""
    process = subprocess.Popen([binaries()[1], "bench", "-p", str(server.port), "-o", "json", *map(str, words)], stdout=subprocess.PIPE,
                               preexec_fn=lambda: os.sched_setaffinity(0, cpus))
    return lambda: json.loads(process.communicate()[0])["tests"][0]


def sync(primary, replica):
    """Makes the replica do a full sync, and returns the seconds that it took."""
    begin = time.monotonic()
    replica.must("REPLICAOF", "127.0.0.1", str(primary.port))
    while b"master_link_status:up" not in replica.bulk("INFO", "replication"):
        time.sleep(0.01)
    return time.monotonic() - begin


def measure(primary, replica, options):
    def sets():
        before = primary.cpu_us(), replica.cpu_us()
        requests = int(options.seconds * 500000)
        generate(primary, replica.cpus, "-t", "set", "-P", 16, "-r", options.keys, "-n", requests)()
        return (primary.cpu_us() - before[0]) / requests, (replica.cpu_us() - before[1]) / requests

    def paced():
        return generate(primary, replica.cpus, "-t", "set", "-r", options.keys, "--rate", 10000, "-d", options.seconds, "--warmup", 0)

    generate(primary, replica.cpus, "-t", "load", "-P", 64, "-r", options.keys)()
    alone_us, _ = sets()
    before = paced()()
    during = paced()
    seconds = sync(primary, replica)
    during = during()
    assert primary.command("DBSIZE") == replica.command("DBSIZE")
    primary.must("WAIT", "1", "0")
    with_us, replica_us = sets()
    print(f"{primary.side}: full sync {seconds:.2f} s; p99 at 10,000 SET/s {before['latency_us']['p99']} µs, during it {during['latency_us']['p99']} µs; "
          f"CPU per SET at p16 {alone_us:.3f} µs alone, {with_us:.3f} µs with a replica, {replica_us:.3f} µs on the replica")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=5_000_000)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--only", choices=("moon", "reference"))
    options = parser.parse_args()
    cpus = sorted(os.sched_getaffinity(0))
    sides = {"moon": (binaries()[0], ["--shards", str(options.shards), "--appendonly", "no"]),
             "reference": (find_reference(os.path.dirname(os.path.dirname(RELEASE))), REDIS_AT_ITS_BEST)}
    for side in [options.only] if options.only else sides:
        binary, arguments = sides[side]
        with tempfile.TemporaryDirectory() as folder:
            primary = Server(side, binary, f"{folder}/primary", cpus[:options.shards], arguments)
            replica = Server(side, binary, f"{folder}/replica", cpus[options.shards:] or cpus, arguments)
            try:
                measure(primary.start(), replica.start(), options)
            finally:
                replica.stop()
                primary.stop()


if __name__ == "__main__":
    main()
