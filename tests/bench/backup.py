#!/usr/bin/env python3
"""What a backup costs the clients of a node, and what a restore costs beside a restart.

    tests/bench/backup.py [latency restore] [--keys 3m] [--rate 10000] [--pairs 9] [--json FILE]

The node has one shard on the first CPU, 16-byte keys and 64-byte values. The clients and moonctl share the other CPUs.

latency  Clients send SETs at a fixed rate. Pairs of runs compare their p99 without a backup and while full backups run
         one after the other; the median of the pairs counts. moonctl gives way to the clients, as if it ran on a
         machine of its own. This needs a quiet machine.
restore  CPU time of a restart from a checkpoint, and of a restore of the same data into a new node. The target's time is what
         limits a core of the target; moonctl and its scratch node use cores of the machine that runs them.

Exit 1 if a bound in BOUNDS is missed.
"""
import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from durable import facts, load
from growth import number
from servers import Failed, Server, binaries

BOUNDS = {"p99 during a backup, times": 1.2, "restore on the target, times a restart": 1.0}
CPUS = sorted(os.sched_getaffinity(0))
OTHER_CPUS = set(CPUS[1:] or CPUS)
WINDOW_SECONDS = 2
ROUNDS = 3


def moonctl(ctl, server, *words, gives_way=False):
    place = ["taskset", "-c", ",".join(map(str, OTHER_CPUS)), *(["chrt", "--idle", "0"] if gives_way else [])]
    done = subprocess.run([*place, ctl, *map(str, words), "-p", str(server.port)], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"moonctl {words[0]}: {done.stderr.strip()}")
    return done.stdout


def new_node(binary, folder):
    return Server("moon", binary, folder, {CPUS[0]}, ["--admin-port", "0", "--shards", "1", "--auto-aof-rewrite-percentage", "0"])


def checkpoint(server):
    before = facts(server)["aof_rewrites"]
    server.must("BGREWRITEAOF")
    while facts(server)["aof_rewrites"] == before:
        time.sleep(0.05)


class Backups(threading.Thread):
    """Makes full backups without a break, until `ends`."""

    def __init__(self, ctl, server, store):
        super().__init__(daemon=True)
        self.ctl, self.server, self.store = ctl, server, store
        self.ends, self.seconds, self.error = False, [], None

    def run(self):
        try:
            while not self.ends:
                begun = time.monotonic()
                moonctl(self.ctl, self.server, "backup", "create", self.store, "--full", gives_way=True)
                self.seconds.append(time.monotonic() - begun)
        except Failed as failure:
            self.error = failure

    def stop(self):
        self.ends = True
        self.join()
        shutil.rmtree(self.store, ignore_errors=True)
        if self.error is not None:
            raise self.error
        return self.seconds


def p99_of_clients(ctl, server, options):
    report = moonctl(ctl, server, "bench", "-t", "set", "-r", options.keys, "-c", 16, "--rate", options.rate, "-d", WINDOW_SECONDS, "--warmup", 0,
                     "-o", "json")
    return json.loads(report)["tests"][0]["latency_us"]["p99"]


def measure_latency(server, ctl, folder, options):
    plain, during, seconds = [], [], []
    for _ in range(options.pairs):
        plain.append(p99_of_clients(ctl, server, options))
        backups = Backups(ctl, server, os.path.join(folder, "repeated"))
        backups.start()
        during.append(p99_of_clients(ctl, server, options))
        seconds += backups.stop()
        os.sync()
    ratios = sorted(b / a for a, b in zip(plain, during, strict=True))
    return {"p99 without a backup, us": statistics.median(plain), "p99 during a backup, us": statistics.median(during),
            "p99 during a backup, times": statistics.median(ratios), "  lowest pair": ratios[0], "  highest pair": ratios[-1],
            "one backup, seconds": statistics.median(seconds)}


def children_cpu_s():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def restore_once(server, ctl, folder, options):
    """CPU seconds of a restart, of the target of a restore, and of moonctl with its scratch node; and the restore's wall time."""
    server.kill()
    restart_s = server.resume().cpu_us() / 1e6
    target = new_node(server.binary, os.path.join(folder, "target")).start()
    try:
        before_us, before_s, begun = target.cpu_us(), children_cpu_s(), time.monotonic()
        moonctl(ctl, target, "restore", os.path.join(folder, "once"), "--work-dir", folder)
        row = restart_s, (target.cpu_us() - before_us) / 1e6, children_cpu_s() - before_s, time.monotonic() - begun
        if any(node.command("DBSIZE") != b":%d\r\n" % options.keys for node in (server, target)):
            raise Failed("the restarted node or the target lacks keys")
        return row
    finally:
        target.stop()


def measure_restore(server, ctl, folder, options):
    checkpoint(server)
    moonctl(ctl, server, "backup", "create", os.path.join(folder, "once"))
    rounds = [restore_once(server, ctl, folder, options) for _ in range(ROUNDS)]
    restart_s, target_s, tools_s, wall_s = map(statistics.median, zip(*rounds, strict=True))
    return {"restart, CPU seconds": restart_s, "restore on the target, CPU seconds": target_s, "restore in moonctl, CPU seconds": tools_s,
            "restore, seconds": wall_s, "restore on the target, times a restart": target_s / restart_s,
            "restore in all, times a restart": (target_s + tools_s) / restart_s}


PARTS = {"latency": measure_latency, "restore": measure_restore}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help=" ".join(PARTS))
    parser.add_argument("--keys", type=number, default=3 * 10**6)
    parser.add_argument("--rate", type=number, default=10000, help="commands a second")
    parser.add_argument("--pairs", type=int, default=9)
    parser.add_argument("--json", metavar="FILE")
    options = parser.parse_args()
    binary, ctl = binaries()
    found = {}
    with tempfile.TemporaryDirectory(prefix="moon-backup-") as folder:
        server = new_node(binary, os.path.join(folder, "source")).start()
        try:
            load(server, ctl, options.keys)
            checkpoint(server)
            for part in options.parts:
                found |= PARTS[part](server, ctl, folder, options)
        finally:
            server.stop()
    missed = [name for name, bound in BOUNDS.items() if found.get(name, 0) > bound]
    for name, value in found.items():
        print(f"{name:45} {value:9.3f}" + (f"   bound {BOUNDS[name]}{': MISSED' if name in missed else ''}" if name in BOUNDS else ""))
    if options.json:
        with open(options.json, "w", encoding="utf-8") as f:
            json.dump(found, f, indent=1)
    return 1 if missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"backup.py: {failure}")
