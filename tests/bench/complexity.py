#!/usr/bin/env python3
"""Measures how the cost of every data command grows with its value, compared with redis-server: CPU time, WAL bytes and bytes sent to
replicas.

    MOON_REFERENCE_BIN=… tests/bench/complexity.py [--sizes 1000 1000000] [--only WORD …] [--json FILE]

The commands come from COMMAND, their recipes from complexity.txt. Exit 1 if a command has no recipe, fails, or grows faster than in
the reference. README.md says when it fails.
"""
import argparse
import json
import os
import shlex
import socket
import sys
import tempfile
import time

from servers import Failed, Server, binaries, encode, find_reference, version_of

HERE = os.path.dirname(os.path.abspath(__file__))
ARGUMENTS = ["--appendonly", "yes", "--appendfsync", "no", "--auto-aof-rewrite-percentage", "0", "--enable-debug-command", "yes",
             "--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "3600"]
MEASURES = ("cpu_us", "wal_bytes", "replica_bytes")
# Differences below these limits are only noise, or a number that has more digits.
FLOORS = {"cpu_us": 10, "wal_bytes": 256, "replica_bytes": 256}
FASTER = 4  # The cost may grow this many times as fast as the reference's.
ALONE_GROWTH_MAX = 20  # The limit on cost growth for commands that the reference server lacks.
BATCH_US, REPEATS_MAX, FILL_STEP = 20_000, 200, 20_000


class Refused(Failed):
    """The server replied with an error."""


class Connection:
    def __init__(self, server):
        self.socket = socket.create_connection(("127.0.0.1", server.port), timeout=600)
        self.replies = self.socket.makefile("rb")

    def read(self):
        line = self.replies.readline()
        if not line:
            raise Failed("the server closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind == b"$":
            return None if rest == b"-1" else self.replies.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.read() for _ in range(int(rest))]
        return Refused(rest.decode(errors="replace")) if kind == b"-" else rest

    def run(self, commands):
        self.socket.sendall(b"".join(map(encode, commands)))
        replies = [self.read() for _ in commands]
        for reply in replies:
            if isinstance(reply, Refused):
                raise reply
        return replies

    def info(self):
        text = self.run([["INFO", "persistence", "replication", "memory"]])[0].decode()
        return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def data_commands(connection):
    """Returns the names of the commands that have keys, or that read or write data."""
    rows = [sub for row in connection.run([["COMMAND"]])[0] for sub in row[9] or [row]]
    return {row[0].decode().upper().replace("|", " ") for row in rows if row[8] or {b"write", b"readonly"} & set(row[2])}


def read_recipes():
    """Parses complexity.txt. Returns the fillers with their recipes, and the prefixes of command names that are measured elsewhere. Each
    recipe ends with " # " and the name of its section."""
    sections, elsewhere, section = [], [], ""
    with open(os.path.join(HERE, "complexity.txt"), encoding="ascii") as f:
        for line in map(str.strip, f):
            if line.startswith("fill "):
                section, filler = line[5:].split(": ", 1)
                sections.append((filler, []))
            elif line.startswith("elsewhere "):
                elsewhere += line.split(":")[0][10:].split(", ")
            elif line and line[0] != "#":
                sections[-1][1].append(f"{line} # {section}")
    return sections, tuple(elsewhere)


def name_of(command, names):
    words = command.lstrip("+=").split()
    return " ".join(words[:2]) if " ".join(words[:2]) in names else words[0]


def start_feed(server):
    """Connects once as a replica. From then on the server counts the bytes that it would replicate."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as s, s.makefile("rb") as replies:
        s.sendall(encode(["PSYNC", "?", "-1"]))
        while not replies.readline().startswith(b"$"):
            pass


def fill(connection, filler, size):
    """Fills a value and returns its number of elements. `filler` is Lua code for element i of SIZE, or a command that scripts cannot call.
    A prefix such as "1/50" creates only that share of the elements."""
    share, _, rest = filler.partition(" ")
    if share.startswith("1/"):
        size, filler = max(size // int(share[2:]), 200), rest
    connection.run([["FLUSHALL"], ["DEBUG", "SET-ACTIVE-EXPIRE", "0"]])
    if filler[0].isupper():
        connection.run([filler.replace("{i}", str(i)).split() for i in range(size)])
        return size
    for first in range(1, size + 1, FILL_STEP):
        script = f"local call, SIZE = redis.call, {size} for i = {first}, {min(first + FILL_STEP - 1, size)} do {filler} end"
        connection.run([["EVAL", script, "0"]])
    return size


def counters(server, connection):
    while (info := connection.info())["lazyfree_pending_objects"] != "0":
        time.sleep(0.002)
    return server.cpu_us(), int(info["aof_current_size"]), int(info["master_repl_offset"])


def measure(server, connection, recipe, size):
    """Measures one run of the recipe. A cheap recipe is repeated, and the cheapest of three batches counts."""
    dump = connection.run([["DUMP", "k"]])[0] if "{dump}" in recipe else None

    def commands(i):
        text = recipe.lstrip("+=").replace("{i}", str(i)).replace("{m}", str(size // 2)).replace("{n}", str(size))
        return [[dump if word == "{dump}" else word for word in shlex.split(part, comments=True)] for part in text.split(" ; ")]

    def batch(first, repeats):
        ready = [command for i in range(first, first + repeats) for command in commands(i)]
        before = counters(server, connection)
        connection.run(ready)
        return [(after - was) / repeats for after, was in zip(counters(server, connection), before)]

    found = batch(1, 1)
    repeats = min(int(BATCH_US / max(found[0], 1)), REPEATS_MAX)
    if repeats > 0:
        found = min(batch(2 + turn * repeats, repeats) for turn in range(3))
    return dict(zip(MEASURES, found))


def measure_all(server, sections, sizes):
    """Maps each recipe to its figures at each size, or to its error."""
    connection, found = Connection(server), {}
    start_feed(server)
    for filler, recipes in sections:
        for size in sizes:
            try:
                filled = fill(connection, filler, size)
            except Refused as error:
                found.update(dict.fromkeys(recipes, str(error)))
                break
            for recipe in recipes:
                try:
                    if not isinstance(found.setdefault(recipe, []), str):
                        found[recipe].append(measure(server, connection, recipe, filled))
                except Refused as error:
                    found[recipe] = str(error)
    return found


def growth(figures, what):
    return max(figures[1][what], FLOORS[what]) / max(figures[0][what], FLOORS[what])


def grows_faster(what, ours, theirs):
    if isinstance(theirs, str):
        return growth(ours, what) > ALONE_GROWTH_MAX
    return growth(ours, what) > FASTER * max(growth(theirs, what), 1) and ours[1][what] > FASTER * theirs[1][what]


def verdict(recipe, ours, theirs, sizes):
    """Describes what is wrong, or returns an empty text."""
    if isinstance(ours, str):
        return ours
    faster = [what for what in (MEASURES[:1] if recipe[0] == "=" else MEASURES) if grows_faster(what, ours, theirs)]
    if recipe[0] in "+=" and growth(ours, "cpu_us") <= FASTER * sizes[1] / sizes[0]:
        faster = [what for what in faster if what != "cpu_us"]
    return "grows faster: " + " ".join(faster) if faster else ""


def cells(figures):
    return " ".join(f"{'-' if isinstance(figures, str) else f'{figures[0][what]:.0f}/{figures[1][what]:.0f}':>14}" for what in MEASURES)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sizes", type=int, nargs=2, default=[1000, 1_000_000])
    parser.add_argument("--only", nargs="+", help="recipes that have one of these words")
    parser.add_argument("--json")
    options = parser.parse_args()
    every, elsewhere = read_recipes()
    sections = [(filler, chosen) for filler, recipes in every
                if (chosen := [r for r in recipes if not options.only or set(options.only) & set(r.lstrip("+=").split())])]
    reference, found, names = find_reference(os.path.dirname(os.path.dirname(HERE))), {}, set()
    with tempfile.TemporaryDirectory(prefix="moon-complexity-") as folder:
        for side, binary, more in (("moon", binaries()[0], ["--shards", "1", "--admin-port", "0"]), ("reference", reference, [])):
            server = Server(side, binary, os.path.join(folder, side), os.sched_getaffinity(0), ARGUMENTS + more).start()
            try:
                names = names or data_commands(Connection(server))
                found[side] = measure_all(server, sections, options.sizes)
            finally:
                server.stop()
    verdicts = {recipe: verdict(recipe, ours, found["reference"][recipe], options.sizes) for recipe, ours in found["moon"].items()}
    print(f"{version_of(reference)}\nat {options.sizes[0]}/{options.sizes[1]} elements: {', '.join(MEASURES)}; Moon | reference")
    for recipe, wrong in verdicts.items():
        print(f"{recipe.split()[-1]:8} {recipe.split(' #')[0][:40]:40} {cells(found['moon'][recipe])} | {cells(found['reference'][recipe])} {wrong}")
    covered = {name_of(command, names) for _, recipes in every for recipe in recipes for command in recipe.split(" ; ")}
    missing = sorted(name for name in names - covered if not name.startswith(elsewhere))
    print(f"{len(verdicts)} recipes, {sum(map(bool, verdicts.values()))} wrong; without a recipe: {', '.join(missing) or 'none'}")
    if options.json:
        with open(options.json, "w", encoding="ascii") as f:
            json.dump({**found, "verdicts": verdicts, "missing": missing}, f, indent=1)
    return 1 if missing or any(verdicts.values()) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failed as failure:
        sys.exit(f"complexity: {failure}")
