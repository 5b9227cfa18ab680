#!/usr/bin/env python3
"""Measures transactions across nodes, at the one address of three groups on this machine.

    tests/bench/across.py [--replicas 1] [--seconds 3] [--clients 50] [cpu] [hot] [instructions]

cpu           the CPU time of all nodes for a MULTI of two SETs on two nodes, over that of the two SETs sent one by one (goal: 5)
hot           such transactions per second when all increment one key (goal: 5,000)
instructions  by callgrind: a GET and a SET while 50 transactions have claimed other keys (goal: 1 % more), and a script of two
              keys with and without an undo list (goal: 10 % more). Only parsing and running the requests count

MOON_BIN names the server. The clients run in this process, and share the CPUs with the nodes.
"""
import argparse
import binascii
import glob
import itertools
import os
import random
import re
import select
import socket
import subprocess
import sys
import tempfile
import time

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from moonlib.across import PROXY, counter
from moonlib.cluster import SLOTS, Cluster, soon, start_cluster
from moonlib.groups import groups_of, in_sync
from moonlib.resp import encode

VALUE = "v" * 64
SCRIPT = "redis.call('INCRBY', KEYS[1], 1) return redis.call('HSET', KEYS[2], 'field', ARGV[1])"
# A call that is never made keeps Moon from proving that the script uses only its declared keys.
UNPROVEN = "do " + SCRIPT + " end redis.call(ARGV[2])"


def keys_of(group, groups, count, name="key:{}"):
    names = (name.format(n) for n in itertools.count())
    return list(itertools.islice((key for key in names if binascii.crc_hqx(key.strip("{}").encode(), 0) % SLOTS * groups // SLOTS == group), count))


def cpu_seconds(nodes):
    paths = (path for node in nodes for path in glob.glob(f"/proc/{node.server.pid}/task/*/schedstat"))
    return sum(int(open(path, encoding="ascii").read().split()[0]) for path in paths) / 1e9


def drive(nodes, requests, lines, args):
    """Each client sends one of the requests to the first node and reads that many lines, again and again. Returns the requests per
    second and the microseconds of CPU time for each."""
    poll, due, source = select.epoll(), {}, itertools.cycle(requests)
    sockets = {s.fileno(): s for s in (socket.create_connection(("127.0.0.1", nodes[0].port)) for _ in range(args.clients))}
    for fd, s in sockets.items():
        poll.register(fd, select.EPOLLIN)
        s.send(next(source))
        due[fd] = lines
    for seconds in (0.5, args.seconds):  # The first round warms up.
        done, began, cpu = 0, time.monotonic(), cpu_seconds(nodes)
        while time.monotonic() < began + seconds:
            for fd, _ in poll.poll(1):
                data = os.read(fd, 4096)
                if not data or b"-" in data:
                    sys.exit(f"across: a request has failed: {data}")
                due[fd] -= data.count(b"\n")
                if due[fd] == 0:
                    os.write(fd, next(source))
                    due[fd], done = lines, done + 1
    figures = done / (time.monotonic() - began), (cpu_seconds(nodes) - cpu) / done * 1e6
    for s in sockets.values():
        s.close()
    return figures


def multi(*commands):
    return b"".join(encode(list(command)) for command in [("MULTI",), *commands, ("EXEC",)])


def measure_load(args):
    rng, keys = random.Random(1), [keys_of(group, 3, 3000) for group in range(3)]
    pairs = [[rng.choice(of_group) for of_group in rng.sample(keys, 2)] for _ in range(5000)]
    with start_cluster(primaries=3, replicas=args.replicas, appendonly="yes", args=PROXY) as cluster:
        cluster.wait_ok()
        for group in groups_of(cluster) if args.replicas else ():
            in_sync(group)
        if "cpu" in args.tests:
            _, one = drive(cluster.nodes, [encode(["SET", key, VALUE]) for pair in pairs for key in pair], 1, args)
            rate, both = drive(cluster.nodes, [multi(("SET", a, VALUE), ("SET", b, VALUE)) for a, b in pairs], 6, args)
            print(f"MULTI over two nodes: {both:.1f} µs at {rate:.0f}/s; two SETs: {2 * one:.1f} µs; ratio {both / one / 2:.2f}")
        if "hot" in args.tests:
            hot = keys_of(1, 3, 1, "hot:{}")[0]
            rate, cpu = drive(cluster.nodes, [multi(("INCR", hot), ("SET", rng.choice(keys[n % 2 * 2]), VALUE)) for n in range(5000)], 6, args)
            print(f"one hot key: {rate:.0f} transactions/s from {args.clients} clients, {cpu:.1f} µs each")


def count_instructions(node, folder, commands):
    """Returns the node's instructions for each of the commands, which are sent in pipelines of 64."""
    def control(option):
        subprocess.run(["callgrind_control", option, str(node.server.pid)], check=True, capture_output=True)

    control("--zero")
    for at in range(0, len(commands), 64):
        assert not any(reply.startswith(b"-") for reply in node.connection.pipeline_raw(commands[at:at + 64]))
    control("--dump")
    with open(max(glob.glob(f"{folder}/out.*"), key=os.path.getmtime), encoding="utf-8") as f:
        return int(re.search(r"^summary: (\d+)", f.read(), re.MULTILINE)[1]) / len(commands)


def claim_other_keys(front, node):
    """Returns the clients of 50 transactions that wait before their decision."""
    front.call("DEBUG", "HOLD-COMMITS", "DECIDE")
    clients = [front.client() for _ in range(50)]
    for client, a, b in zip(clients, keys_of(0, 2, 50, "claimed:{}"), keys_of(1, 2, 50, "claimed:{}"), strict=True):
        client.send(encode(["MSET", a, 1, b, 1]))
    soon(lambda: counter(node, "parts") == 50)
    return clients


def measure_instructions():
    keys, (tag,) = keys_of(0, 2, 6400), keys_of(0, 2, 1, "{{{}}}")
    slow = [*PROXY, "--activedefrag", "no", "--cluster-lease-time", 30_000, "--cluster-node-timeout", 120_000]
    with tempfile.TemporaryDirectory(prefix="moon-across-") as folder, Cluster(io="epoll", appendonly="yes", args=slow) as cluster:
        front = cluster.add()
        node = cluster.add(prefix=["valgrind", "-q", "--tool=callgrind", f"--callgrind-out-file={folder}/out",
                                   "--toggle-collect=conn__fill*", "--toggle-collect=run_queued_conn*"])
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS // 2 - 1)
        front.call("CLUSTER", "ADDSLOTSRANGE", SLOTS // 2, SLOTS - 1)
        cluster.wait_ok()
        node.connection.pipeline([("SET", key, VALUE) for key in keys])
        for commands in [("GET", key) for key in keys], [("SET", key, VALUE) for key in keys]:
            free = count_instructions(node, folder, commands)
            clients = claim_other_keys(front, node)
            beside = count_instructions(node, folder, commands)
            assert counter(node, "parts") == 50, "the claims have timed out, because this machine is too busy"
            front.call("DEBUG", "HOLD-COMMITS", "NONE")
            assert all(client.read_raw() == b"+OK\r\n" for client in clients)
            print(f"{commands[0][0]}: {free:.0f} instructions; beside claims {beside:.0f}: {100 * (beside / free - 1):+.1f} %")
        for fields in (1, 100):
            node.call("HSET", tag + "hash", *(word for n in range(fields) for word in (n or "field", "v" * 20)))
            without, with_list = (
                count_instructions(node, folder, [("EVALSHA", node.call("SCRIPT", "LOAD", text), 2, tag + "count", tag + "hash", "v" * 20)] * 3200)
                for text in (SCRIPT, UNPROVEN))
            print(f"script, hash of {fields} fields: {without:.0f} instructions; with an undo list {with_list:.0f}: {100 * (with_list / without - 1):+.1f} %")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tests", nargs="*", default=["cpu", "hot", "instructions"])
    parser.add_argument("--replicas", type=int, default=0, help="of each primary")
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--clients", type=int, default=50)
    args = parser.parse_args()
    if {"cpu", "hot"} & set(args.tests):
        measure_load(args)
    if "instructions" in args.tests:
        measure_instructions()


if __name__ == "__main__":
    main()
