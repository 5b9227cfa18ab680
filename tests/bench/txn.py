#!/usr/bin/env python3
"""Measures the server CPU of TXN compared with MULTI/EXEC, and of a small write to a large value. Starts its own servers, without a WAL.

    tests/bench/txn.py [ELEMENTS]
"""
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
from moonlib.resp import ReplyError
from moonlib.server import start_moon, start_oracle
from moonlib.slots import key_on

A, B = key_on(0, 2), key_on(1, 2)
TRANSFER = [("DECRBY", A, 1), ("INCRBY", B, 1)]


def txn(commands):
    return [("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")]


def multi(commands):
    return [("MULTI",), *commands, ("EXEC",)]


def cpu_us(server):
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{server.pid}/task").glob("*/schedstat")) / 1000


def cost(server, trips, repeats):
    """Returns the lowest cost of these round trips in three rounds."""
    rounds = []
    with server.client(timeout=120) as client:
        for _ in range(3):
            before = cpu_us(server)
            replies = [reply for _ in range(repeats) for trip in trips for reply in client.pipeline(trip)]
            client.call("PING")
            rounds.append((cpu_us(server) - before) / repeats)
            assert not any(isinstance(reply, ReplyError) for reply in replies), replies[-3:]
    return min(rounds)


def transfers(name, server, has_txn=True):
    cases = {"MULTI, 50 a trip": ([multi(TRANSFER) * 50], 50), "WATCH, read, MULTI": ([[("WATCH", A, B), ("GET", A)], multi(TRANSFER)], 1)}
    if has_txn:
        commands = txn([("GET", A), *TRANSFER])
        cases |= {"TXN, 50 a trip": ([txn(TRANSFER) * 50], 50), "TXN with a read": ([commands[:2], commands[2:]], 1)}
    for case, (trips, count) in cases.items():
        print(f"{name:14} {case:20} {cost(server, trips, 100 if count > 1 else 1000) / count:8.1f} µs")


def large_values(server, elements):
    with server.client(timeout=120) as client:
        for first in range(0, elements, 10000):
            some = range(first, first + 10000)
            client.pipeline([("HSET", "hash", *(i for i in some for _ in "fv")), ("RPUSH", "list", *some),
                             ("GRAPH.QUERY", "graph", "UNWIND range(1, 10000) AS i CREATE (:N {i: i})")])
    for command in ("HSET", "hash", 5, 1), ("RPUSH", "list", 1), ("GRAPH.ADDNODE", "graph", "N"):
        print(f"{command[0]:14} of {elements}:", *(f"{wrap.__name__} {cost(server, [wrap([command]) * 50], 40) / 50:.1f} µs" for wrap in (multi, txn)))
    print(f"a whole copy of the hash: {cost(server, [txn([('HPERSIST', 'hash', 'FIELDS', 1, 5)])], 1) / 1000:.0f} ms")
    for keys in 1000, 10000:
        print(f"{keys} SETs in one TXN: {cost(server, [txn([('SET', i, i) for i in range(keys)])], 3) / keys:.1f} µs each")


def main():
    with start_oracle() as server:
        transfers("redis-server", server, has_txn=False)
    with start_moon(shards=2) as server:
        transfers("Moon, 2 shards", server)
    with start_moon(shards=1) as server:
        transfers("Moon, 1 shard", server)
        large_values(server, int(sys.argv[1]) if len(sys.argv) > 1 else 1000000)


if __name__ == "__main__":
    main()
