#!/usr/bin/env python3
"""Measures the cost of persistence: a dump and a checkpoint under full write load, a restart, and the disk space that overwritten keys
take.

    tests/bench/durable.py [save restart disk] [--keys 5m] [--seconds 600] [--json FILE]

Each part starts its own node (16-byte keys, 64-byte values, appendfsync everysec). Exit 1 if a bound in BOUNDS is missed. Event-loop
iterations are measured in CPU time, so they are valid on a loaded machine too. Latencies and the restart time are not.
"""
import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time

from growth import number, shard_line
from servers import Failed, Server, binaries

BOUNDS = {"longest pass, ms": 1.0, "memory, times": 1.05, "p99, times": 2.0, "restart, us per key": 0.5, "disk, times the data": 3.0}
SAVES = {"dump": ("BGSAVE", "rdb_bgsave_in_progress", "rdb_saves"), "checkpoint": ("BGREWRITEAOF", "aof_rewrite_in_progress", "aof_rewrites")}


def facts(server):
    text = server.bulk("INFO", "persistence").decode() + server.bulk("INFO", "memory").decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


class Writers(threading.Thread):
    """Sends SETs of random keys as fast as they are answered, by running the load generator repeatedly until `ends`."""

    def __init__(self, server, ctl, keys, pipeline):
        super().__init__(daemon=True)
        self.argv = [ctl, "bench", "-p", str(server.port), "-t", "set", "-r", str(keys), "-P", str(pipeline), "-c", "16", "-d", "1", "--warmup", "0", "-o", "json"]
        self.ends, self.p99_us, self.requests, self.error = False, [], 0, None

    def run(self):
        while not self.ends:
            done = subprocess.run(self.argv, capture_output=True, text=True, check=False)
            if done.returncode != 0:
                self.error = done.stderr.strip()
                return
            test = json.loads(done.stdout)["tests"][0]
            self.p99_us.append(test["latency_us"]["p99"])
            self.requests += test["requests"]

    def stop(self):
        self.ends = True
        self.join()
        if self.error is not None:
            raise Failed(f"moonctl bench: {self.error}")
        return sorted(self.p99_us)[len(self.p99_us) // 2]


def load(server, ctl, keys):
    done = subprocess.run([ctl, "bench", "-p", str(server.port), "-t", "load", "-r", str(keys), "-P", "64", "-o", "json"], capture_output=True, text=True,
                          check=False)
    if done.returncode != 0:
        raise Failed(f"moonctl bench: {done.stderr.strip()}")


def under_writes(server, ctl, keys, seconds, step):
    """Returns the p99, the longest iteration and the peak memory while `step` runs, or during `seconds`."""
    server.must("CONFIG", "RESETSTAT")
    writers = Writers(server, ctl, keys, 1)
    writers.start()
    most, until = 0, time.monotonic() + seconds
    while time.monotonic() < until or not step():
        most = max(most, int(facts(server)["used_memory"]))
        time.sleep(0.05)
    p99 = writers.stop()
    return {"p99_us": p99, "longest_us": shard_line(server)["pass_max_usec"], "memory": most}


def measure_save(server, ctl, options):
    server.must("CONFIG", "SET", "auto-aof-rewrite-percentage", "0")
    load(server, ctl, options.keys)
    plain, found = under_writes(server, ctl, options.keys, 3, lambda: True), {}
    for name, (command, runs, count) in SAVES.items():
        before = int(facts(server)[count])
        server.must(command)
        row = under_writes(server, ctl, options.keys, 0, lambda r=runs: facts(server)[r] == "0")
        if int(facts(server)[count]) != before + 1:
            raise Failed(f"the {name} failed: {server.log_tail()}")
        found |= {f"{name}: longest pass, ms": row["longest_us"] / 1000, f"{name}: memory, times": row["memory"] / plain["memory"],
                  f"{name}: p99, times": row["p99_us"] / plain["p99_us"]}
    return found | {"without: longest pass in ms": plain["longest_us"] / 1000}


def measure_restart(server, ctl, options):
    server.must("CONFIG", "SET", "auto-aof-rewrite-percentage", "0")
    load(server, ctl, options.keys)
    server.must("BGREWRITEAOF")
    while facts(server)["aof_rewrites"] == "0":
        time.sleep(0.1)
    server.process.kill()
    server.process.wait()
    with open(server.log_path, "wb") as log:
        server.process = subprocess.Popen(server.argv(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)  # pylint: disable=consider-using-with
    keys, until = None, time.monotonic() + 300
    while keys is None and time.monotonic() < until:
        time.sleep(0.1)
        with open(server.log_path, encoding="utf-8", errors="replace") as log:
            keys = re.search(r"(\d+) keys loaded from .* in ([0-9.]+) seconds", log.read())
    if keys is None or int(keys[1]) != options.keys:
        raise Failed(f"not all is there again: {server.log_tail()}")
    return {"restart, us per key": float(keys[2]) * 1e6 / int(keys[1]), "restart: CPU in us per key": server.cpu_us() / int(keys[1])}


def disk_bytes(server):
    log, total = os.path.join(server.folder, "log"), 0
    for name in os.listdir(log):
        try:
            total += os.stat(os.path.join(log, name)).st_blocks * 512
        except FileNotFoundError:  # The file was removed just now.
            pass
    return total


def measure_disk(server, ctl, options):
    keys = min(options.keys, 10**6)
    load(server, ctl, keys)
    live, most = keys * (16 + 64), 0
    writers, until = Writers(server, ctl, keys, 64), time.monotonic() + options.seconds
    writers.start()
    while time.monotonic() < until:
        time.sleep(0.1)
        most = max(most, disk_bytes(server))
    writers.stop()
    while facts(server)["aof_rewrite_in_progress"] != "0":
        time.sleep(0.1)
    logged = writers.requests * 87  # A SET takes 87 bytes in the WAL.
    return {"disk, times the data": disk_bytes(server) / live, "disk: most at a time": most / live, "disk: all that was logged": logged / live,
            "disk: checkpoints": int(facts(server)["aof_rewrites"])}


PARTS = {"save": measure_save, "restart": measure_restart, "disk": measure_disk}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help=" ".join(PARTS))
    parser.add_argument("--keys", type=number, default=5 * 10**6)
    parser.add_argument("--seconds", type=int, default=600, help="of overwriting")
    parser.add_argument("--json", metavar="FILE")
    options = parser.parse_args()
    binary, ctl = binaries()
    os.environ["MOON_PASS_CPU_EVERY"] = "1"
    found = {}
    with tempfile.TemporaryDirectory(prefix="moon-durable-") as folder:
        for part in options.parts:
            server = Server("moon", binary, os.path.join(folder, part), os.sched_getaffinity(0), ["--save", "", "--shards", "1"])
            server.start()
            try:
                found |= PARTS[part](server, ctl, options)
            finally:
                server.stop()
    missed = 0
    for name, value in found.items():
        bound = next((limit for what, limit in BOUNDS.items() if name.endswith(what)), None)
        missed += bound is not None and value > bound
        print(f"{name:45} {value:9.3f}" + (f"   bound {bound}{'' if value <= bound else ': MISSED'}" if bound is not None else ""))
    if options.json:
        with open(options.json, "w", encoding="utf-8") as f:
            json.dump(found, f, indent=1)
    return 1 if missed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"durable.py: {failure}")
