#!/usr/bin/env python3
"""A cache whose value sizes drift, with deletes, searches and careless queries. It runs for an hour unless told otherwise.

    tests/bench/drift.py [--seconds 3600] [--rate 10] [--maxmemory 1024] [--json] [-- SETTINGS OF THE NODE]

The load is that of moonlib/drift.py, at --rate megabytes of values a second (0 means as fast as it goes). All times are CPU times,
so the machine need not be quiet.

resident    the largest resident size, as a multiple of maxmemory. It is the kernel's high-water mark, so no peak is missed.
compaction  its share of the node's CPU time, which is what it takes from the rate of a saturated node.
slice       the longest time for which compaction held a shard.
for reads   keys that were evicted while only queries ran.

Exit 1 if they exceed 1.25, 5 %, 1 ms or 0.
"""
import argparse
import os
import sys
import time

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.drift import DriftingCache
from moonlib.server import start_moon

REPORTS = 12


def report(cache, seconds):
    resident, share, longest = cache.peak() / cache.limit, cache.compaction_share(), cache.figure("active_defrag_slice_max_usec")
    holds = resident <= 1.25 and share <= 0.05 and longest <= 1000 and cache.evicted_for_reads == 0
    print(f"{seconds:7.0f}{cache.written / 2**30:12.1f}{resident:10.3f}{100 * share:14.1f}{longest:10.0f}{cache.evicted_for_reads:11}"
          f"{'' if holds else '  missed'}", flush=True)
    return holds


def main():
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3600)
    parser.add_argument("--rate", type=float, default=10, help="megabytes a second")
    parser.add_argument("--maxmemory", type=int, default=1024, help="megabytes")
    parser.add_argument("--json", action="store_true", help="store JSON documents instead of strings")
    options = parser.parse_args(sys.argv[1:split])
    limit = options.maxmemory << 20
    with start_moon(2, args=[*DriftingCache.settings(limit), *sys.argv[split + 1:]]) as node, node.client() as client:
        cache, start = DriftingCache(node, client, limit, options.json), time.monotonic()
        print("seconds  written GB  resident  compaction %  slice µs  for reads")
        for number in range(1, REPORTS + 1):
            while time.monotonic() - start < options.seconds * number / REPORTS:
                cache.turn()
                if options.rate:
                    time.sleep(max(0, start + cache.written / 2**20 / options.rate - time.monotonic()))
            holds = report(cache, time.monotonic() - start)
        if cache.figure("evicted_keys") == 0:
            sys.exit("The cache never became full. Raise --seconds or --rate.")
    return 0 if holds else 1


if __name__ == "__main__":
    sys.exit(main())
