#!/usr/bin/env python3
"""A cluster with replicas, a second site, an archive and a CDC consumer, under a light load on every type of value.

    tests/bench/copies.py [--minutes 60] [--pairs 20]

Scrubs and comparisons run at their defaults. The data has a fixed size, so memory must level off. Only p99 needs a quiet
machine, and --pairs 0 leaves it out.

resident    each process's resident size in MB: the median of the second quarter of the run, and of the last.
comparing   the share of a core that a node spent on describing and checking keys.
scrubbing   the same for reading its files again.
p99         that of SET while a primary and its replica compare and scrub without a rest, divided by that while they do neither. It is
            the median of pairs of windows.

Exit 1 if a process grew by more than 5 % and 2 MB, if the two shares together exceed 2 %, if a copy differed or was never compared, or if
p99 is above 1.1.
"""
import argparse
import contextlib
import json
import os
import re
import statistics
import sys
import tempfile
import time
from pathlib import Path

from backup import PAIRS_MIN, interval_of_median

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.cluster import soon, start_cluster
from moonlib.copies import Anywhere, Running, done, make_engines, moon_writes
from moonlib.groups import groups_of, in_sync
from moonlib.server import start_moon

KEYS, ROUND_S, SAMPLES, REPORTS = 100_000, 0.2, 240, 12
FILL = "for i = 1, 250 do redis.call('SET', KEYS[1] .. i, string.rep('x', 40)) end"
# The values that moon_writes() keeps adding to are deleted and made anew after this many rounds.
CYCLE = 100
GROWING = [*(f"{name}:{n}" for name in ("long", "list", "log", "seen") for n in range(23)),
           *(name % n for name in ("graph:%d", "queue:%d", "json:%d", "bloom:%d", "cuckoo:%d", "{series:%d}", "{series:%d}:sums") for n in range(5))]


def figure(server, name):
    with server.client() as client:
        return float(re.search(rf"\n{name}:(-?[\d.]+)".encode(), client.call("INFO", "all"))[1])


def resident_mb(pid):
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text(encoding="ascii"))[1]) / 1024


def load(client, consumer, rounds, cursor):
    """Writes one round, and reads the changes so far. Returns the next cursor."""
    if rounds % CYCLE == 0:
        for key in GROWING:
            client.call("DEL", key)
        make_engines(client)
    for words in moon_writes(rounds % CYCLE):
        client.call(*words)
    cursor = consumer.call("CDC.READ", "*", cursor, "LIMIT", 1000)[0]
    consumer.call("CDC.SLOT", "ADVANCE", "audit", cursor)
    return cursor


def watch(client, consumer, pids, seconds):
    """Runs the load, and returns each process's resident sizes."""
    sizes, began, rounds, cursor = {name: [] for name in pids}, time.monotonic(), 0, "@audit"
    print("minutes" + "".join(f"{name:>11}" for name in pids))
    for sample in range(1, SAMPLES + 1):
        while time.monotonic() < began + seconds * sample / SAMPLES:
            cursor = load(client, consumer, rounds, cursor)
            rounds += 1
            time.sleep(ROUND_S)
        for name, pid in pids.items():
            sizes[name].append(resident_mb(pid))
        if sample % (SAMPLES // REPORTS) == 0:
            print(f"{(time.monotonic() - began) / 60:7.1f}" + "".join(f"{found[-1]:11.1f}" for found in sizes.values()), flush=True)
    return sizes


def judge(name, sizes, server, seconds):
    early, late = (statistics.median(sizes[i * SAMPLES // 4:(i + 1) * SAMPLES // 4]) for i in (1, 3))
    line, holds = f"{name:11}{early:8.1f} ->{late:6.1f}", late <= max(early * 1.05, early + 2)
    if server is not None:
        shares = [figure(server, f"{work}_cpu_milliseconds") / 10 / seconds for work in ("compare", "scrub")]
        is_compared = name.startswith("primary") or figure(server, "compare_age_seconds") >= 0
        holds &= sum(shares) <= 2 and is_compared and figure(server, "compare_slots_found") == figure(server, "scrub_damage_found") == 0
        line += "".join(f"{share:10.3f} %" for share in shares) + f"{figure(server, 'compare_keys'):14.0f}"
    print(line + ("" if holds else "  missed"))
    return holds


def fill(client):
    for i in range(KEYS // 250):
        client.call("EVAL", FILL, 1, f"{{{i}}}")


def fill_backlogs(client, primaries):
    """A backlog takes its memory as it fills. Under this light load that lasts up to half an hour, and would look like a leak."""
    while any(figure(server, "repl_backlog_histlen") < figure(server, "repl_backlog_size") for server in primaries):
        fill(client)


def p99_us(nodes, checks):
    """Measures a window. A scrub begins within a second, and one that has begun goes on to its end."""
    def work():
        return [figure(node.server, "scrub_bytes") for node in nodes]

    for node in nodes:
        node.call("CONFIG", "SET", "compare-interval", int(checks), "scrub-interval", int(checks))
    while True:
        before = work()
        time.sleep(1.2)
        if (work() != before) == checks:
            break
    report = done("bench", "-p", nodes[0].port, "-t", "set", "-r", KEYS, "-c", 16, "--rate", 5000, "-d", 1, "--warmup", 0.1, "-o", "json")
    return json.loads(report)["tests"][0]["latency_us"]["p99"]


def latency_holds(pairs):
    with start_cluster(primaries=1, replicas=1, shards=1, appendonly="yes") as cluster:
        nodes = in_sync(cluster.nodes)
        fill(nodes[0])
        windows = [[p99_us(nodes, checks) for checks in (False, True)] for _ in range(max(pairs, PAIRS_MIN))]
    ratios = [checked / plain for plain, checked in windows]
    ratio, (low, high) = statistics.median(ratios), interval_of_median(ratios)
    print(f"p99 is {statistics.median(plain for plain, _ in windows):.0f} us, and {ratio:.2f} times that with the checks "
          f"(95 %: {low:.2f} to {high:.2f})" + ("" if ratio <= 1.1 else "  missed"), flush=True)
    return ratio <= 1.1


def memory_holds(seconds):
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(start_cluster(primaries=2, replicas=1, shards=2, appendonly="yes"))
        servers = {f"{role} {i}": node.server for i, group in enumerate(groups_of(cluster)) for role, node in zip(("primary", "replica"), in_sync(group))}
        servers["site"] = stack.enter_context(start_moon(shards=2, appendonly="yes"))
        client, port = stack.enter_context(Anywhere(cluster.nodes)), cluster.nodes[0].port
        fill(client)
        cluster.nodes[0].call("CDC.SLOT", "CREATE", "audit", "$", "CLUSTER")
        jobs = {"import": stack.enter_context(Running(folder / "import.log", "import", "follow", f"redis://127.0.0.1:{port}", "-p", servers["site"].port)),
                "archive": stack.enter_context(Running(folder / "backup.log", "backup", "run", folder / "backups", "--every", f"{seconds / 8:.0f}s",
                                                       "--keep-last", 2, "-p", port))}
        soon(lambda: "changes follow" in jobs["import"].said())
        fill_backlogs(client, [servers["primary 0"], servers["primary 1"]])
        pids = {**{name: server.pid for name, server in servers.items()}, **{name: job.process.pid for name, job in jobs.items()}}
        sizes = watch(client, cluster.nodes[0], pids, seconds)
        assert all(job.process.poll() is None for job in jobs.values()) and "GAP" not in jobs["archive"].said()
        print(f"\n{'':11}{'resident':>17}{'comparing':>12}{'scrubbing':>12}{'keys checked':>14}")
        verdicts = [judge(name, found, servers.get(name), time.monotonic() - began) for name, found in sizes.items()]
    return all(verdicts)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60, help="0 leaves out all but p99")
    parser.add_argument("--pairs", type=int, default=20)
    options = parser.parse_args()
    verdicts = [options.pairs == 0 or latency_holds(options.pairs), options.minutes == 0 or memory_holds(options.minutes * 60)]
    return 0 if all(verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
