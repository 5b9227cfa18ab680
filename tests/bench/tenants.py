#!/usr/bin/env python3
"""Measures what one tenant's worst loads cost another tenant. It takes under a minute and needs a quiet machine.

    tests/bench/tenants.py [LOAD ...] [--seconds 2] [-- SETTINGS OF THE NODE]

Each load gets a new node with one shard on the first CPU, as a cache of 128 MB with two workspaces. The quiet tenant sends a GET or a
SET every half millisecond, first alone and then during the load, whose clients run at a lower priority on the other CPUs.

p99       of the quiet tenant's requests, each from when it was sent. A client that waits sends nothing meanwhile.
stalled   the share of the time in which one of them had waited for over ten times the p99 alone. Where it is above 1 %, clients
          that send at a fixed rate whatever happens see a worse p99.

CPU       the longest iteration of the shard's event loop that was sampled, in CPU time. It stays true on a busy machine.

Exit 1 if the quiet tenant loses a key or its script, gets an error, or its p99 grows more than 3 times.
"""
import argparse
import contextlib
import itertools
import multiprocessing
import os
import re
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.resp import Disconnected, encode
from moonlib.server import start_moon
from moonlib.workspaces import Workspace

BOUND, KEYS, PAUSE_SECONDS, CLIENTS = 3, 20_000, 0.0005, 4
CPUS = sorted(os.sched_getaffinity(0))
NODE = ["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru"]
DOCUMENTS = [("FT.CREATE", "i", "SCHEMA", "t", "TAG"), *(("HSET", i, "t", ",".join(map(str, range(i, i + 50)))) for i in range(5000))]
BIG_SET = [("SADD", "s", *range(i, i + 1000)) for i in range(0, 100_000, 1000)]
# Each load has the commands that prepare it, and a function from a running number to the next pipeline.
LOADS = {
    "pipelines": ([], lambda n: [("SET", f"{n}:{i}", "x" * 1000) for i in range(1000)]),
    "values": ([], lambda n: [("SET", n, bytes(4 << 20))]),
    "replies": ([("SET", "big", bytes(1 << 20))], lambda _: [("GET", "big")] * 20),
    "unread": ([("SET", "big", bytes(100_000))], lambda _: [("GET", "big")] * 1000),
    "collections": (BIG_SET, lambda _: [("SUNIONSTORE", "t", "s", "s"), ("SORT", "s", "LIMIT", 0, 1), ("KEYS", "*")]),
    "scripts": ([], lambda _: [("EVAL", "for i = 1, 1e7 do end", 0)]),
    "script-cache": ([], lambda n: [("SCRIPT", "LOAD", f"return '{n}' --" + "x" * 1_000_000)]),
    "searches": (DOCUMENTS, lambda _: [("FT.AGGREGATE", "i", "*", *"LOAD 1 @t APPLY split(@t) AS a APPLY @a AS b GROUPBY 2 @a @b".split())]),
    "graphs": ([("GRAPH.QUERY", "g", "UNWIND range(1, 1000) AS i CREATE (:N {i: i})")],
               lambda _: [("GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c) RETURN count(a.i + b.i + c.i)")]),
}


def send_for_ever(client, load, number):
    with contextlib.suppress(Disconnected, OSError):
        for n in itertools.count(number, CLIENTS):
            commands = LOADS[load][1](n)
            if load == "unread":
                client.send(b"".join(map(encode, commands)))
                time.sleep(0.05)
            else:
                client.pipeline_raw(commands)


def be_greedy(clients, load):
    os.nice(19)
    for number, client in enumerate(clients):
        threading.Thread(target=send_for_ever, args=(client, load, number)).start()
    threading.Event().wait()


def latencies(client, seconds):
    """Returns the sorted durations of the requests."""
    took, end = [], time.perf_counter() + seconds
    for n in itertools.count():
        request, reply = (("SET", n % KEYS, "q" * 100), b"+OK\r\n") if n % 2 else (("GET", n % KEYS), b"$100\r\n")
        begin = time.perf_counter()
        answer = client.call_raw(*request)
        took.append(time.perf_counter() - begin)
        assert answer.startswith(reply), (request, answer)
        if begin > end:
            break
        time.sleep(PAUSE_SECONDS)
    return sorted(took)


def p99(took):
    return took[len(took) * 99 // 100]


def measure(load, seconds, settings):
    os.sched_setaffinity(0, CPUS[:1])
    with start_moon(1, args=[*NODE, *settings]) as node:
        os.sched_setaffinity(0, CPUS[1:] or CPUS)
        quiet, greedy = Workspace(node, "BYTES", "32mb").client(), Workspace(node, "BYTES", "32mb")
        clients = [greedy.client() for _ in range(CLIENTS)]
        clients[0].pipeline(LOADS[load][0])
        quiet.pipeline([("SET", i, "q" * 100) for i in range(KEYS)])
        script = quiet.call("SCRIPT", "LOAD", "return 1")
        alone = p99(latencies(quiet, seconds / 2))
        greedy.admin.call("CONFIG", "RESETSTAT")
        process = multiprocessing.get_context("fork").Process(target=be_greedy, args=(clients, load))
        process.start()
        try:
            beside = latencies(quiet, seconds)
            keeps = quiet.call("DBSIZE") == KEYS and quiet.call("SCRIPT", "EXISTS", script) == [1]
            info = greedy.admin.call("INFO", "everything")
        finally:
            process.kill()
            process.join()
    stalled = sum(max(0, one - 10 * alone) for one in beside) / seconds
    resident, longest = (float(re.search(name + rb"([\d.]+)", info)[1]) for name in (b"used_memory_rss:", b"pass_max_usec="))
    holds = keeps and p99(beside) <= BOUND * alone
    print(f"{load:13}{alone * 1e6:9.0f}{p99(beside) * 1e6:10.0f}{p99(beside) / alone:7.1f}{beside[-1] * 1e3:9.1f}{100 * stalled:10.1f}"
          f"{longest / 1e3:9.1f}{resident / 2**20:9.0f}  {'all' if keeps else 'LOST':6}{'' if holds else 'missed'}", flush=True)
    return holds


def main():
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help=", ".join(LOADS))
    parser.add_argument("--seconds", type=float, default=2)
    options = parser.parse_args(sys.argv[1:split])
    if unknown := set(options.loads) - set(LOADS):
        parser.error(f"there is no load {unknown.pop()}")
    print("load         alone µs beside µs  times   max ms stalled %   CPU ms   RSS MB  keys")
    results = [measure(load, options.seconds, sys.argv[split + 1:]) for load in options.loads or LOADS]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
