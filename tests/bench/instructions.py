#!/usr/bin/env python3
"""Counts the server's user-mode instructions per command with callgrind, which gives the same figure on a loaded machine. Each figure is
the difference between a longer and a shorter run, so that startup and shutdown cancel out.

    tests/bench/instructions.py [--shards N] [--pipeline 64] [--functions 15] [--workspace "TAGGED KEYS 1000000"] [TEST…]

TEST is get, set, mset, mget2, mget10 … (mgetN reads N random keys), or the name of a row of bench.py, such as 'FCALL trivial p16'.
MOON_BIN names the server, and MOON_REFERENCE_BIN another one to compare with. It uses epoll, because callgrind does not see the kernel's
work for io_uring.
"""
import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

from rows import ROWS as ALL_ROWS
from servers import Failed, Server, binaries

KEYS = 100_000
ROWS = {row.name: row for row in ALL_ROWS}


class Counted(Server):
    """A server under callgrind, which writes its counts when it ends."""

    def __init__(self, binary, folder, shards):
        self.out = os.path.join(folder, "callgrind.out")
        super().__init__("moon", "valgrind", os.path.join(folder, "data"), os.sched_getaffinity(0),
                         ["--io", "epoll", "--appendonly", "no", "--shards", str(shards),
                          "--activedefrag", "no"])  # Valgrind's own memory would count as fragmentation.
        self.tool = ["--tool=callgrind", f"--callgrind-out-file={self.out}", binary]

    def argv(self):
        return [self.binary, *self.tool, *super().argv()[1:]]


def bench(ctl, server, words, *options):
    done = subprocess.run([ctl, "bench", "-p", str(server.port), "-r", str(KEYS), "-o", "json", "--warmup", "0", *options, *words],
                          capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"moonctl bench: {done.stderr.strip()}")


def words_of(test):
    if row := ROWS.get(test):
        return row.load
    if match := re.fullmatch(r"mget(\d+)", test):
        return ["MGET"] + ["__key__"] * int(match.group(1))
    return ["-t", test]


def bind_everybody(server, options):
    workspace = server.bulk("WS", "CREATE", "bench", *options).decode()
    server.must("ACL", "SETUSER", "default", f"workspace={workspace}")


def run(binary, ctl, args, test, requests):
    """Runs a server for that many requests, and returns {function: instructions} for its whole lifetime."""
    with tempfile.TemporaryDirectory(prefix="moon-instructions-") as folder:
        server = Counted(binary, folder, args.shards)
        server.start()
        try:
            if args.workspace:
                bind_everybody(server, args.workspace.split())
            bench(ctl, server, ["-t", "load"], "-P", "64", "-c", "4")
            for words in ROWS[test].before if test in ROWS else ():
                server.must(*words)
            bench(ctl, server, words_of(test), "-P", str(args.pipeline), "-c", "8", "-n", str(requests))
        finally:
            server.stop()
        return functions(server.out)


def functions(path):
    done = subprocess.run(["callgrind_annotate", "--threshold=100", "--auto=no", path], capture_output=True, text=True, check=True)
    found = {}
    for line in done.stdout.splitlines():
        if match := re.match(r"\s*([\d,]+) \([ \d.]+%\)\s+(.+)$", line):
            name = re.sub(r"^\S*?:|\s\[.*\]$|'\d+$", "", match.group(2))
            found[name] = found.get(name, 0) + int(match.group(1).replace(",", ""))
    return found


def measure(binary, ctl, args, test):
    few, many = args.requests // 4, args.requests
    a, b = (run(binary, ctl, args, test, n) for n in (few, many))
    per = {name: (b.get(name, 0) - a.get(name, 0)) / (many - few) for name in set(a) | set(b)}
    total = per.pop("PROGRAM TOTALS")
    return total, sorted(per.items(), key=lambda item: -item[1])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tests", nargs="*", default=["get", "set"], metavar="TEST")
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--pipeline", type=int, default=64)
    parser.add_argument("--requests", type=int, default=80_000)
    parser.add_argument("--functions", type=int, default=0, help="show the dearest of them")
    parser.add_argument("--workspace", help="run inside one, made with these options of WS CREATE")
    args = parser.parse_args()
    if shutil.which("callgrind_annotate") is None:
        raise Failed("valgrind is needed: apt-get install valgrind")
    ours, ctl = binaries()
    reference = os.environ.get("MOON_REFERENCE_BIN")
    for test in args.tests:
        begun = time.monotonic()
        total, dearest = measure(ours, ctl, args, test)
        text = f"{test} p{args.pipeline}, {args.shards} shards: {total:.1f} instructions"
        if reference:
            before = measure(reference, ctl, args, test)[0]
            text += f", reference {before:.1f}: {100 * (total / before - 1):+.2f} %"
        print(f"{text} ({time.monotonic() - begun:.0f} s)", flush=True)
        for name, count in dearest[:args.functions]:
            print(f"  {count:9.1f}  {name}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as error:
        print(f"instructions: {error}", file=sys.stderr)
        sys.exit(1)
