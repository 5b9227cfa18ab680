"""Tests maxmemory-clients: when all connections use too much memory, the one that uses the most is closed."""
import contextlib
import re

import pytest

from moonlib.resp import Disconnected
from moonlib.server import start_moon, start_process
from moonlib.together import until

LIMIT = 8 << 20


def evicted(client):
    return int(client.call("INFO", "stats").split(b"evicted_clients:")[1].split(b"\r")[0])


def ids(client):
    return [int(line.split()[0][3:]) for line in client.call("CLIENT", "LIST").decode().splitlines()]


@pytest.mark.parametrize("shards", [1, 3])
def test_the_largest_goes(shards):
    with start_moon(shards=shards, args=["--maxmemory-clients", LIMIT]) as node, node.client() as c:
        small = [node.client() for _ in range(10)]
        c.call("SET", "k", "x" * 100000)
        spared, greedy = node.client(), node.client()
        assert spared.call("CLIENT", "NO-EVICT", "on") == b"OK"
        number = greedy.call("CLIENT", "ID")
        for client in (spared, greedy):
            client.send(b"GET k\r\n" * 300)  # The client reads nothing, so all output that the kernel does not take counts as its memory.
        until(lambda: number not in ids(c))
        assert evicted(c) == 1
        assert [other.call("PING") for other in small] == [b"PONG"] * 10
        assert spared.read_raw().startswith(b"$100000")
        with pytest.raises((Disconnected, ConnectionError)):
            while True:
                greedy.read_raw()


def test_a_share_of_maxmemory():
    with start_moon(args=["--maxmemory", "100mb", "--maxmemory-clients", "5%"]) as node, node.client() as c:
        assert c.call("CONFIG", "GET", "maxmemory-clients")[1] == b"5%"
        for text in ("10%", "1mb", "0"):
            assert c.call("CONFIG", "SET", "maxmemory-clients", text) == b"OK"
        greedy = node.client()
        c.call("CONFIG", "SET", "maxmemory-clients", "3%")
        with contextlib.suppress(Disconnected):  # It may be closed before it has sent everything.
            greedy.send(b"*2\r\n$3\r\nGET\r\n$8000000\r\n" + b"x" * 7000000)
        until(lambda: evicted(c) == 1)
        assert c.call("PING") == b"PONG"


@pytest.mark.parametrize("setting", ["--maxmemory-clients", "--maxmemory-work"])
def test_buffers_that_are_kept_for_the_next_request_stay_within_the_limit(setting):
    value = b"v" * 400_000
    with start_process(args=[setting, LIMIT]) as node, node.client() as c:
        c.call("SET", "k", value)
        others = [node.client() for _ in range(30)]
        for other in others * 2:
            assert other.call("SET", "k", value, "GET") == value
        assert sum(map(int, re.findall(rb"tot-mem=(\d+)", c.call("CLIENT", "LIST")))) < LIMIT
        assert evicted(c) == 0
