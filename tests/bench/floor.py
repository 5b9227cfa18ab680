#!/usr/bin/env python3
"""Shows how far GET is from its floor: the CPU time and the latency of Moon, of floor.c, and of the peers, on pinned CPUs.

    tests/bench/floor.py [--keys 1000000] [--rounds 5] [--depths 1,16,64] [--rate 30000]

MOON_BIN names the server, and MOON_REFERENCE_BIN the peers, separated by colons. `--rate 0` leaves out the latency.
"""
import argparse
import os
import statistics
import subprocess
import sys

import bench
import report
from rows import PERSISTENCE
from servers import Failed, Server

HERE = os.path.dirname(os.path.abspath(__file__))


def floor_server(runner, keys):
    folder = f"{bench.ROOT}/build/bench"
    os.makedirs(folder, exist_ok=True)
    subprocess.run(["cc", "-O2", "-D_GNU_SOURCE", "-o", f"{folder}/floor.bin", f"{HERE}/floor.c", "-luring"], check=True)
    return Server("floor", [f"{folder}/floor.bin", str(keys)], f"{folder}/floor", {runner.cores[0]}, [])


def compare(name, servers, rounds, measure):
    """Prints each server's median, and the median of Moon's figure over that server's. The servers take turns."""
    taken = [[measure(server) for server in servers] for _ in range(rounds)]
    cells = [f"{server.side} {statistics.median(each[i] for each in taken):.3g}"
             + (f" ({statistics.median(each[0] / each[i] for each in taken):.2f})" if i else "") for i, server in enumerate(servers)]
    print(f"{name}: {', '.join(cells)}", flush=True)


def measure_all(runner, servers, args):
    def get(server, *more):
        return runner.answered_run(server, ["-t", "get"], ["-c", "50", "-d", "1", "--warmup", "0.2", *more])

    for depth in args.depths.split(","):
        compare(f"CPU per GET at depth {depth}, µs", servers, args.rounds, lambda server, depth=depth: report.cpu(get(server, "-P", depth)))
    if args.rate:
        compare(f"p50 at {args.rate} a second, µs", servers, args.rounds, lambda server: get(server, "--rate", str(args.rate))["latency_us"]["p50"])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--depths", default="1,16,64")
    parser.add_argument("--rate", type=int, default=30_000)
    args = parser.parse_args()
    runner = bench.Bench(bench.parse_options(["--keys", str(args.keys)]))
    peers = runner.reference_servers(PERSISTENCE["off"])
    for peer in peers:
        peer.side = os.path.basename(peer.binary)
    servers = [runner.moon_server("moon", 1, PERSISTENCE["off"]), floor_server(runner, args.keys), *peers]
    try:
        for server in servers:
            server.start()
            if server.side != "floor":
                runner.generate(server, ["-t", "load"], ["-P", "64"])
        measure_all(runner, servers, args)
    finally:
        for server in servers:
            server.stop()


if __name__ == "__main__":
    try:
        main()
    except Failed as error:
        sys.exit(f"floor: {error}")
