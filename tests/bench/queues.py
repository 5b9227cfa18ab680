#!/usr/bin/env python3
"""Server CPU for the work of the job queues in tests/clients, logs on: the peers, and Moon on 1, 2 and 16 shards.

    tests/bench/queues.py [--rounds 5] [QUEUE…]

Each program runs once to warm the server up, and is then measured. The programs mostly wait, and a node spends some CPU on its
timers meanwhile, whatever the number of jobs. The last two columns leave out what the node uses in an equally long idle time.

The first run builds the programs, as tests/clients does. MOON_REFERENCE_BIN is as for bench.py.
"""
import argparse
import os
import subprocess
import sys
import tempfile
import time
from statistics import median

from rows import PERSISTENCE
from servers import Server, binaries, find_references

TESTS = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
sys.path += [TESTS, os.path.join(TESTS, "clients")]
from built import command  # noqa: E402

QUEUES = {"bullmq": ("node", "frameworks.mjs"), "asynq": ("go", "bin/frameworks"), "sidekiq": ("ruby", "sidekiq_work.rb")}
SHARDS = (1, 2, 16)
IDLE_SECONDS = 3


def cpu_ms(queue, binary, *settings):
    """Returns the server's CPU time for one run of the program: all of it, and without the idle node's share."""
    argv, cwd = command(*QUEUES[queue])
    with tempfile.TemporaryDirectory() as folder:
        server = Server("", binary, folder + "/data", os.sched_getaffinity(0), [*PERSISTENCE["everysec"], *settings]).start()
        try:
            for _ in range(2):
                before, begun = server.cpu_us(), time.monotonic()
                subprocess.run([*argv, str(server.port), "0", "0", folder, queue], cwd=cwd, stdout=subprocess.DEVNULL, check=True, timeout=300)
            used, seconds = server.cpu_us() - before, time.monotonic() - begun
            time.sleep(1)  # The last writes are synced.
            before = server.cpu_us()
            time.sleep(IDLE_SECONDS)
            return used / 1000, (used - (server.cpu_us() - before) * seconds / IDLE_SECONDS) / 1000
        finally:
            server.stop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("queues", nargs="*", default=list(QUEUES))
    options = parser.parse_args()
    moon, peers = binaries()[0], find_references(os.path.dirname(TESTS))
    print(f"{'queue':8} {'ms peer':>8} {'ms Moon':>8}  over one shard (target ≤ 1.2): 2, 16 shards; without idle time: 2, 16 shards")
    for queue in options.queues:
        rounds = [[min(cpu_ms(queue, peer) for peer in peers), *(cpu_ms(queue, moon, "--shards", str(n)) for n in SHARDS)]
                  for _ in range(options.rounds)]
        print(f"{queue:8}", *(f"{median(r[i][0] for r in rounds):8.0f}" for i in (0, 1)),
              *(f"{median(r[i][k] / r[1][k] for r in rounds):6.2f}" for k in (0, 1) for i in (2, 3)), flush=True)


if __name__ == "__main__":
    main()
