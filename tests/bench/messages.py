#!/usr/bin/env python3
"""Measures the server CPU time of queues compared with redis-server's streams, and of change capture. One shard, appendfsync everysec.

    tests/bench/messages.py queues|changes
"""
import argparse
import re
import socket
import statistics
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
from moonlib.resp import encode
from moonlib.server import start_moon, start_oracle
from moonlib.watch import used_at_rest

ROUNDS, VALUE = 5, "x" * 64
NO_CHECKPOINTS = ["--auto-aof-rewrite-percentage", 0]
BATCH = re.compile(rb">(\d+)\r\n\$3\r\ncdc\r\n\$\d+\r\n([\d-]+)\r\n")


def cpu_us(server):
    """Returns the server's CPU time in µs as [all other threads, the CDC reader thread]."""
    sums = [0, 0]
    for task in Path(f"/proc/{server.pid}/task").iterdir():
        sums[(task / "comm").read_text() == "cdc\n"] += int((task / "schedstat").read_text().split()[0]) / 1000
    return sums


def cost(server, count, work, *args):
    before = cpu_us(server)
    work(*args)
    return [(now - then) / count for now, then in zip(cpu_us(server), before)]


def cycles(c, count, depth, push, pop, ack):
    for _ in range(count // depth):
        ids = c.pipeline([push] * depth)
        c.pipeline_raw([pop] * depth)
        assert c.pipeline([(*ack, id_) for id_ in ids]) == [1] * depth


def queues():
    with start_moon(appendonly="yes", args=NO_CHECKPOINTS) as moon, start_oracle(["--appendonly", "yes", *NO_CHECKPOINTS]) as redis:
        m, r = moon.client(), redis.client()
        m.call("MQ", "CREATE", "q")
        r.call("XGROUP", "CREATE", "q", "g", 0, "MKSTREAM")
        ours = ("MQ", "PUSH", "q", "f", VALUE), ("MQ", "POP", "q"), ("MQ", "ACK", "q")
        theirs = ("XADD", "q", "*", "f", VALUE), ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "q", ">"), ("XACK", "q", "g")
        for depth, count in (1, 2000), (16, 16000), (128, 32000):
            rounds = [[cost(server, count, cycles, c, count, depth, *words)[0] for server, c, words in ((moon, m, ours), (redis, r, theirs))]
                      for _ in range(ROUNDS)]
            a, b = map(statistics.median, zip(*rounds))
            print(f"pipeline {depth}: Moon {a:.2f} µs, redis-server {b:.2f} µs a message: {b / a:.2f} times", flush=True)
        before = used_at_rest(m)
        for _ in range(200):
            m.pipeline_raw([ours[0]] * 1000)
        print(f"{(used_at_rest(m) - before) / 200_000:.0f} B for a waiting message of 65 B")


def subscribe(server, cursor, count, form):
    """Reads the change stream. It parses only the headers of batches, so that Python keeps up."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as s:
        s.sendall(encode(["HELLO", 3]) + encode(["CDC.SUBSCRIBE", "*", cursor, "FORMAT", form]))
        rest = b""
        while count > 0:
            data, seen = rest + s.recv(1 << 20), 0
            assert len(data) > len(rest), "the node has closed the connection"
            for batch in BATCH.finditer(data):
                count, seen = count - int(batch[1]) + 2, batch.end()
                s.sendall(encode(["CDC.ACK", batch[2]]))
            rest = data[max(seen, len(data) - 200):]


def sets(server, count, depth, cursor, form):
    subscriber = threading.Thread(target=subscribe if form else None, args=(server, cursor, count, form))
    subscriber.start()
    subprocess.run(f"redis-benchmark -h 127.0.0.1 -p {server.port} -t set -r 100000 -d 64 -n {count} -P {depth}".split(), check=True, capture_output=True)
    subscriber.join()


def changes():
    for depth, count in (1, 20_000), (16, 320_000):
        with start_moon(appendonly="yes", args=NO_CHECKPOINTS) as plain, start_moon(appendonly="yes", args=NO_CHECKPOINTS) as moon:
            c = moon.client(timeout=60)
            cases = {"no CDC": (plain, None), "a slot": (moon, None), "JSON subscriber": (moon, "JSON"), "RESP subscriber": (moon, "RESP"),
                     "before-images": (moon, None)}
            costs = {name: [] for name in cases}
            c.call("CONFIG", "SET", "cdc-max-lag", "10gb")
            c.call("CDC.SLOT", "CREATE", "bench")
            for name, (server, form) in list(cases.items()) * ROUNDS:
                c.call("CONFIG", "SET", "cdc-before-images", "yes" if name == "before-images" else "no")
                cursor = form and c.call("CDC.READ", "*", "$")[0]
                costs[name].append(cost(server, count, sets, server, count, depth, cursor, form))
            for name, rounds in costs.items():
                shard, reader = map(statistics.median, zip(*rounds))
                print(f"SET, pipeline {depth}, {name}: shard {shard:.3f} µs, reader {reader:.3f} µs", flush=True)
            backlog = sum(cost(plain, ROUNDS * count, subscribe, plain, 0, ROUNDS * count, "JSON"))
            print(f"a backlog of these as JSON: {1e6 / backlog:,.0f} events per CPU second", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("what", choices=["queues", "changes"])
    {"queues": queues, "changes": changes}[parser.parse_args().what]()
