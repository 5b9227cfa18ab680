#!/usr/bin/env python3
"""Compares a node with ten times more data than memory against the same data all in memory: values of 1,000 bytes, Zipf reads, 20 %
writes.

    make all proc-programs && tests/bench/offload.py [--gigabytes 10] [--only offload] [--save]

The node has one shard and no WAL, and the load runs on another CPU. Files go to TMPDIR. Latencies: p50, p99, p99.9 in ms."""
import argparse
import json
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from moonlib.server import moon_binary, start_moon

LOAD = pathlib.Path(moon_binary()).parent / "tests/proc/proc_zipf"
CPUS = sorted(os.sched_getaffinity(0))


def info(client):
    return dict(line.split(":", 1) for line in client.call("INFO").decode().splitlines() if ":" in line)


def measure(node, options, name, *load):
    c = node.client(timeout=60)
    before = info(c)
    argv = ["taskset", "-c", CPUS[-1], LOAD, node.port, int(options.gigabytes * 1e6), *load, options.exponent]
    result = json.loads(subprocess.check_output(list(map(str, argv))))
    after = info(c)

    def grown(*fields):
        return sum(float(after.get(field, 0)) - float(before.get(field, 0)) for field in fields)

    hits = 1 - grown("offload_disk_hits") / max(1, grown("keyspace_hits"))
    cpu = grown("used_cpu_sys", "used_cpu_user") * 1e6 / result["requests"]
    latencies = f"  hot {result['hot']}  cold {result['cold']}" if load[1] == 1 else ""
    print(f"  {name:9}{result['requests'] / result['seconds']:9,.0f}/s {cpu:6.2f} µs CPU  hits {hits:.1%}{latencies}", flush=True)


def run(options, args):
    with start_moon(args=args, prefix=["taskset", "-c", str(CPUS[0])]) as node:
        measure(node, options, "fill", 8, 32, 0)
        for name, connections, pipeline in (("warm-up", 50, 16), ("c50 p16", 50, 16), ("c50 p1", 50, 1), ("c8 p1", 8, 1)):
            measure(node, options, name, connections, pipeline, options.seconds)
        c = node.client(timeout=1000)
        if options.save:
            began = time.monotonic()
            c.call("SAVE")
            print(f"  SAVE {time.monotonic() - began:.1f} s")
        print("  " + " ".join(f"{k}:{v}" for k, v in info(c).items() if k.startswith(("offload", "used_memory_rss_h", "used_memory_peak_h"))), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=10)
    parser.add_argument("--seconds", type=float, default=6)
    parser.add_argument("--exponent", type=float, default=1.13, help="the default gives about 90 %% hits")
    parser.add_argument("--only", choices=["offload", "memory"])
    parser.add_argument("--save", action="store_true", help="time a dump at the end")
    options = parser.parse_args()
    for name, args in (("offload", ["--disk-offload", "yes", "--maxmemory", int(options.gigabytes / 10 * 2**30)]), ("memory", [])):
        if options.only in (None, name):
            print(name)
            run(options, args)


if __name__ == "__main__":
    main()
