#!/usr/bin/env python3
"""Server CPU for a job of BullMQ, asynq and Sidekiq, under `appendfsync everysec`: the peers, and Moon on 1, 2 and 16 shards.

    tests/bench/queues.py [--rounds 3] [--jobs 10000] [QUEUE…]

A job is added, fetched and finished. A tenth as many jobs warm the server up first. The first run builds the programs, as
tests/clients does. MOON_REFERENCE_BIN is as for bench.py.
"""
import argparse
import os
import subprocess
import sys
import tempfile
from statistics import median

from rows import PERSISTENCE
from servers import Server, binaries, find_references

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path += [TESTS, os.path.join(TESTS, "clients")]
from built import command  # noqa: E402

QUEUES = {"bullmq": ("node", "bullmq_load.mjs"), "asynq": ("go", "bin/asynqload"), "sidekiq": ("ruby", "sidekiq_load.rb")}
SHARDS = (1, 2, 16)


def run_jobs(queue, server, jobs):
    argv, cwd = command(*QUEUES[queue])
    subprocess.run([*argv, str(server.port), str(jobs)], cwd=cwd, check=True, timeout=300)


def job_us(queue, jobs, binary, *settings):
    with tempfile.TemporaryDirectory() as folder:
        server = Server("", binary, folder + "/data", os.sched_getaffinity(0), [*PERSISTENCE["everysec"], *settings]).start()
        try:
            run_jobs(queue, server, jobs // 10)
            before = server.cpu_us()
            run_jobs(queue, server, jobs)
            return (server.cpu_us() - before) / jobs
        finally:
            server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("queues", nargs="*", default=list(QUEUES))
    options = parser.parse_args()
    moon, peers = binaries()[0], find_references(os.path.dirname(TESTS))
    print("µs a job   best peer   1 shard  2 shards 16 shards   over one shard (target ≤ 1.2)")
    for queue in options.queues:
        rounds = [[min(job_us(queue, options.jobs, peer) for peer in peers),
                   *(job_us(queue, options.jobs, moon, "--shards", str(shards)) for shards in SHARDS)] for _ in range(options.rounds)]
        print(f"{queue:10}", *(f"{median(column):9.0f}" for column in zip(*rounds)), " ",
              *(f"{median(each[i] / each[1] for each in rounds):5.2f}" for i in (2, 3)), flush=True)


if __name__ == "__main__":
    main()
