#!/usr/bin/env python3
"""A quarter of the slots moves from one primary to another under checked writes: `moonctl slots move` between Moon nodes, then
`redis-cli --cluster reshard` between redis-servers.

Every 2 ms a client sends one SET … GET into each sixteenth of those slots, so every freeze of writes delays one of its rounds. It checks
the old values, and accepts no error but MOVED and ASK. Afterwards all keys are read from the target and compared.
"""
import argparse
import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import sys
import time
from binascii import crc_hqx

from servers import binaries, cpu_us_of

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.server import start_oracle

MOVING = SLOTS // 4
TAGS = {crc_hqx(tag, 0) % SLOTS: tag for tag in (b"%06d" % n for n in range(500_000))}
VALUE_BYTES, RANGES, PAUSE_S, BATCH = 1000, 16, 0.002, 500
NOISE = random.Random(1).randbytes(1 << 16)


def key_of(i):
    return b"{%s}%08d" % (TAGS[slot_of(i)], i)


def slot_of(i):
    return i % MOVING


def value_of(i, version=0):
    at = i % (len(NOISE) - VALUE_BYTES)
    return b"%012d%08d" % (i, version) + NOISE[at:at + VALUE_BYTES - 20]


def bulk(text):
    return b"$%d\r\n%s\r\n" % (len(text), text)


def for_all_keys(server, keys, request, reply):
    with socket.create_connection(("127.0.0.1", server.port), timeout=120) as s, s.makefile("rb") as replies:
        for first in range(0, keys, BATCH):
            batch = range(first, min(first + BATCH, keys))
            s.sendall(b"".join(map(request, batch)))
            expected = b"".join(map(reply, batch))
            assert replies.read(len(expected)) == expected, f"a wrong reply for one of the keys {batch}"


class Writer:
    """A cluster client for two nodes whose slots move in rising order."""

    def __init__(self, source, target, keys):
        self.source, self.target = source.client(timeout=60), target.client(timeout=60)
        self.last_moved, self.versions, self.rng = -1, {}, random.Random(2)
        self.ranges = [[] for _ in range(RANGES)]
        for i in range(0, keys, 11):
            self.ranges[slot_of(i) * RANGES // MOVING].append(i)

    def command(self, i):
        return "SET", key_of(i), value_of(i, self.versions.get(i, 0) + 1), "GET"

    def finish(self, i, client, reply):
        while reply.startswith((b"-MOVED", b"-ASK")):
            client = self.target if client is self.source else self.source
            asks = reply.startswith(b"-ASK")
            if not asks and client is self.target:
                self.last_moved = max(self.last_moved, slot_of(i))
            reply = client.pipeline_raw([*[("ASKING",)] * asks, self.command(i)])[-1]
        assert reply == bulk(value_of(i, self.versions.get(i, 0))), (i, reply[:80])
        self.versions[i] = self.versions.get(i, 0) + 1

    def round_ms(self):
        time.sleep(PAUSE_S)
        begun, chosen = time.monotonic(), {self.source: [], self.target: []}
        for i in map(self.rng.choice, self.ranges):
            chosen[self.target if slot_of(i) <= self.last_moved else self.source].append(i)
        for client, keys in chosen.items():
            for i, reply in zip(keys, client.pipeline_raw([self.command(i) for i in keys]), strict=True):
                self.finish(i, client, reply)
        return (time.monotonic() - begun) * 1000


def spread(ms):
    ms = sorted(ms)
    return f"median {ms[len(ms) // 2]:.1f}, p99 {ms[len(ms) * 99 // 100]:.1f}, longest {ms[-1]:.1f} ms (of {len(ms):,})"


def measure(name, source, target, keys, tool):
    """Returns the seconds that the tool ran."""
    for_all_keys(source, keys, lambda i: b"*3\r\n$3\r\nSET\r\n" + bulk(key_of(i)) + bulk(value_of(i)), lambda _: b"+OK\r\n")
    writer = Writer(source, target, keys)
    before, during = [writer.round_ms() for _ in range(300)], []
    print(f"{name}\n  rounds of writes before: {spread(before)}", flush=True)
    cpu_us, begun = [cpu_us_of(server.pid) for server in (source, target)], time.monotonic()
    with subprocess.Popen(list(map(str, tool)), stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            during.append(writer.round_ms())
    seconds = time.monotonic() - begun
    assert process.returncode == 0
    soon(lambda: b"db0" not in writer.source.call("INFO", "keyspace"))
    cpu_s = [(cpu_us_of(server.pid) - us) / 1e6 for server, us in zip((source, target), cpu_us, strict=True)]
    for_all_keys(target, keys, lambda i: b"GET %s\r\n" % key_of(i), lambda i: bulk(value_of(i, writer.versions.get(i, 0))))
    assert writer.target.call("DBSIZE") == keys
    print(f"  rounds of writes during: {spread(during)}\n  {seconds:.2f} s, {keys * VALUE_BYTES / seconds / 1e6:.0f} MB/s; "
          f"CPU of the source {cpu_s[0]:.2f} s, of the target {cpu_s[1]:.2f} s; all {keys:,} values are right", flush=True)
    return seconds


def moon(args):
    with start_cluster(primaries=1, shards=args.shards, appendonly=args.appendonly) as cluster:
        source, target = cluster.nodes[0], cluster.add()
        cluster.settle()
        cluster.wait_ok()
        tool = [binaries()[1], "slots", "move", f"0-{MOVING - 1}", "--to", target.id, "-p", source.port, "--yes"]
        seconds = measure("moon", source.server, target.server, args.keys, tool)
        print("  freezes, by the source's log:", spread(map(int, re.findall(r"frozen for (\d+) ms", source.log()))))
        return seconds


def redis(args):
    settings = ["--cluster-enabled", "yes", "--appendonly", args.appendonly,
                "--rdbcompression", "no"]  # The values are random, so compression would not help.
    with contextlib.ExitStack() as stack:
        source, target = (stack.enter_context(start_oracle(settings)) for _ in range(2))
        clients = source.client(), target.client()
        clients[0].call("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1)
        clients[0].call("CLUSTER", "MEET", "127.0.0.1", target.port)
        soon(lambda: all(b"cluster_state:ok" in client.call("CLUSTER", "INFO") for client in clients))
        ids = [client.call("CLUSTER", "MYID").decode() for client in clients]
        tool = ["redis-cli", "--cluster", "reshard", f"127.0.0.1:{source.port}", "--cluster-from", ids[0], "--cluster-to", ids[1],
                "--cluster-slots", MOVING, "--cluster-pipeline", args.pipeline, "--cluster-yes"]
        return measure("redis-server", source, target, args.keys, tool)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--shards", type=int, default=1)
    parser.add_argument("--appendonly", choices=("no", "yes"), default="no", help="of both")
    parser.add_argument("--pipeline", type=int, default=10, help="keys in one MIGRATE; 10 is redis-cli's default")
    parser.add_argument("--moon-only", action="store_true")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exiting normally also ends the servers.
    ours = moon(args)
    if not args.moon_only:
        print(f"moon has {redis(args) / ours:.1f} times the rate")


if __name__ == "__main__":
    main()
