#!/usr/bin/env python3
"""Measures what a backup costs a node's clients, and what a restore costs compared with a restart.

    tests/bench/backup.py [latency replica restore] [--keys 3m] [--rate 10000] [--seconds 70] [--store-in DIR] [--json FILE]

The node has one shard on the first CPU, 16-byte keys and 64-byte values. The clients and moonctl share the other CPUs.

latency  Clients send SETs at a fixed rate. Pairs of short windows, in random order, compare their p99 while full backups
         run and while moonctl is stopped. The result is the median of the pairs' ratios, with its 95 % confidence
         interval. The bound holds only if the whole interval is below it. moonctl has a lower priority and stores
         into /dev/shm, as if it ran on a machine of its own. This needs a quiet machine.
replica  The same for a primary whose backups are read from its replica. The replica has a lower priority, too.
restore  CPU time of a restart from a checkpoint, and of a restore of the same data into a new node. The target's time is what
         limits a core of the target; moonctl and its scratch node use cores of the machine that runs them.

Exit 1 if a bound in BOUNDS is missed, or is inside the confidence interval.
"""
import argparse
import json
import math
import os
import random
import re
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from durable import facts, load
from growth import number
from servers import Failed, Server, binaries, free_port

P99, P99_LOW, P99_HIGH = "p99 during a backup, times", "  95 % interval, from", "  95 % interval, to"
BOUNDS = {P99: 1.2, f"replica: {P99}": 1.2, "restore on the target, times a restart": 1.0}
CPUS = sorted(os.sched_getaffinity(0))
OTHER_CPUS = set(CPUS[1:] or CPUS)
WINDOW_SECONDS = 0.3
SETTLE_SECONDS = 0.05
PAIRS_MIN = 6
ROUNDS = 3


def placed(gives_way=False):
    return ["taskset", "-c", ",".join(map(str, OTHER_CPUS)), *(["chrt", "--idle", "0"] if gives_way else [])]


def moonctl(ctl, server, *words):
    done = subprocess.run([*placed(), ctl, *map(str, words), "-p", str(server.port)], capture_output=True, text=True, check=False)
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
    """Makes full backups back to back. pause() suspends moonctl, which leaves the node idle after at most one more reply."""

    def __init__(self, ctl, server, store):
        super().__init__(daemon=True)
        self.argv = [*placed(gives_way=True), ctl, "backup", "create", store, "--full", "-p", str(server.port), "--timeout", "600s"]
        self.store, self.process, self.is_paused, self.ends, self.error = store, None, False, False, None
        self.changed = threading.Condition()

    def run(self):
        while self.error is None:
            with self.changed:
                self.changed.wait_for(lambda: self.ends or not self.is_paused)
                if self.ends:
                    return
                self.process = subprocess.Popen(self.argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)
            complaint = self.process.communicate()[1]
            if self.process.returncode != 0:
                self.error = Failed(f"moonctl backup: {complaint.strip()}")
            subprocess.run([*placed(gives_way=True), "rm", "-rf", self.store], check=True)

    def pause(self, is_paused):
        with self.changed:
            self.is_paused = is_paused
            if self.process is not None:
                self.process.send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)
            self.changed.notify()

    def stop(self):
        self.ends = True
        self.pause(False)
        self.join()
        if self.error is not None:
            raise self.error


def sent_bytes(server):
    return int(re.search(rb"total_net_output_bytes:(\d+)", server.bulk("INFO", "stats"))[1])


def window(ctl, server, options):
    """Measures one time window. Returns the clients' p99 latency in microseconds, and the MB that the node sent."""
    before = sent_bytes(server)
    report = moonctl(ctl, server, "bench", "-t", "set", "-r", options.keys, "-c", 16, "--rate", options.rate, "-d", WINDOW_SECONDS,
                     "--warmup", SETTLE_SECONDS, "-o", "json")
    return json.loads(report)["tests"][0]["latency_us"]["p99"], (sent_bytes(server) - before) / 1e6


def interval_of_median(values):
    """Returns a confidence interval of at least 95 % for the median. It uses the sign test, which assumes nothing about the distribution
    and needs 6 values."""
    values, count = sorted(values), len(values)
    outside = max(k for k in range(count) if sum(math.comb(count, i) for i in range(k + 1)) <= 0.025 * 2**count)
    return values[outside], values[-1 - outside]


def measure_latency(server, ctl, folder, options):
    windows, order = {False: [], True: []}, random.Random(1)
    with tempfile.TemporaryDirectory(prefix="moon-backup-", dir=options.store_in or folder) as store:
        backups = Backups(ctl, server, os.path.join(store, "repeated"))
        backups.start()
        try:
            until = time.monotonic() + options.seconds
            while (time.monotonic() < until or len(windows[True]) < PAIRS_MIN) and backups.error is None:
                for runs in order.sample([False, True], 2):
                    backups.pause(not runs)
                    windows[runs].append(window(ctl, server, options))
        finally:
            backups.stop()
    (plain, plain_mb), (during, during_mb) = (zip(*windows[runs], strict=True) for runs in (False, True))
    ratios = [b / a for a, b in zip(plain, during, strict=True)]
    low, high = interval_of_median(ratios)
    seconds = WINDOW_SECONDS + SETTLE_SECONDS
    return {"pairs of windows": len(ratios), "p99 without a backup, us": statistics.median(plain), "p99 during a backup, us": statistics.median(during),
            P99: statistics.median(ratios), P99_LOW: low, P99_HIGH: high,
            "sent without a backup, MB/s": statistics.median(plain_mb) / seconds, "sent during a backup, MB/s": statistics.median(during_mb) / seconds}


def measure_replica(server, ctl, folder, options):
    settings = ["--admin-port", "0", "--shards", "1", "--auto-aof-rewrite-percentage", "0", "--cluster-enabled", "yes"]
    primary = Server("primary", server.binary, os.path.join(folder, "primary"), {CPUS[0]}, [*settings, "--cluster-port", str(free_port())]).start()
    replica = Server("replica", [*placed(gives_way=True), server.binary], os.path.join(folder, "replica"), OTHER_CPUS, [*settings, "--cluster-port", str(free_port())]).start()
    try:
        primary.must("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
        replica.must("CLUSTER", "MEET", "127.0.0.1", str(primary.port), primary.arguments[-1])
        while not replica.command("CLUSTER", "REPLICATE", primary.bulk("CLUSTER", "MYID").decode()).startswith(b"+"):
            time.sleep(0.1)
        moonctl(ctl, primary, "health", "--wait", "60s")
        load(primary, ctl, options.keys)
        moonctl(ctl, primary, "health", "--wait", "120s")
        found = measure_latency(primary, ctl, folder, options)
        return {f"replica: {name}": value for name, value in found.items()}
    finally:
        replica.stop()
        primary.stop()


def children_cpu_s():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def restore_once(server, ctl, folder, options):
    """Returns the CPU seconds of a restart, of the node that receives a restore, and of moonctl with its scratch node, and the restore's
    wall time."""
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


PARTS = {"latency": measure_latency, "replica": measure_replica, "restore": measure_restore}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help=" ".join(PARTS))
    parser.add_argument("--keys", type=number, default=3 * 10**6)
    parser.add_argument("--rate", type=number, default=10000, help="commands a second")
    parser.add_argument("--seconds", type=float, default=70, help="of the latency's measurement")
    parser.add_argument("--store-in", metavar="DIR", default="/dev/shm" if os.path.isdir("/dev/shm") else None, help="for the backups during it")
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
    missed = {name: ": MISSED" for name, bound in BOUNDS.items() if found.get(name, 0) > bound}
    for of in ("", "replica: "):
        if found.get(of + P99_LOW, 0) <= BOUNDS[P99] < found.get(of + P99_HIGH, 0):
            missed[of + P99] = ": UNDECIDED, measure for longer or on a quieter machine"
    for name, value in found.items():
        print(f"{name:45} {value:9.3f}" + (f"   bound {BOUNDS[name]}{missed.get(name, '')}" if name in BOUNDS else ""))
    if options.json:
        with open(options.json, "w", encoding="utf-8") as f:
            json.dump(found, f, indent=1)
    return 1 if missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"backup.py: {failure}")
