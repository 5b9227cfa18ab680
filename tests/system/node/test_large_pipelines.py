"""Most client libraries write a whole pipeline before they read the first reply. The node must keep reading and buffer the replies."""
import random
import re
import resource
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import usually
from moonlib.slots import key_on
from moonlib.together import let_pass, until, until_at_rest
from moonlib.watch import Stopwatch

SHARDS = (1, 2, 4)
BIG = 4 << 20
# Unread replies also count toward the work budget. Within a second that follows the limit of the process, and would stop them sooner.
ONLY_THE_SHARE = ("--maxmemory-work", "4gb")


def bulk(value):
    return b"$%d\r\n%s\r\n" % (len(value), value)


def write_all(node, requests, seconds=60):
    """Sends all requests without reading. If the node stops reading too, this times out."""
    s = socket.create_connection(("127.0.0.1", node.port))
    s.settimeout(seconds)
    s.sendall(requests)
    return s


def read_all(s, expected, times=1):
    """Reads and compares the replies piece by piece, because they may be large."""
    for _ in range(times):
        at = 0
        while at < len(expected):
            piece = s.recv(min(1 << 20, len(expected) - at) if times > 1 else 1 << 20)
            assert piece, f"the node closed the connection after {at} of {len(expected)} bytes"
            assert expected.startswith(piece, at), f"another reply at {at}: {piece[:80]!r}"
            at += len(piece)
    s.close()


@pytest.fixture(name="node", params=SHARDS)
def fixture_node(request):
    with start_moon(shards=request.param) as node:
        yield node


def test_many_small_replies(node):
    count, value = 150000, b"v" * 100
    with node.client() as c:
        for i in range(100):
            c.call("SET", f"k{i}", value)
    read_all(write_all(node, b"".join(encode(["GET", f"k{i}"]) for i in range(100)) * (count // 100)), bulk(value) * count)


def test_large_values_both_ways(node):
    """The next request is large, and the client does not read the previous reply until it has sent all of it."""
    keys = [f"big{i}" for i in range(8)]
    requests = b"".join(encode(["SET", key, key[-1] * BIG]) + encode(["GET", key]) for key in keys)
    read_all(write_all(node, requests), b"".join(b"+OK\r\n" + bulk(key[-1].encode() * BIG) for key in keys))


def test_transactions_and_commands_over_all_shards(node):
    value, shards = b"x" * (BIG // 4), 4
    keys = [key_on(s, shards, "all") for s in range(shards)]
    mset = encode(["MSET", *(word for key in keys for word in (key, value))])
    requests = (mset + encode(["MGET", *keys]) + encode(["MULTI"]) + encode(["GET", keys[0]]) + encode(["GET", keys[3]]) + encode(["EXEC"])) * 6
    replies = b"+OK\r\n*4\r\n" + bulk(value) * 4 + b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n" + bulk(value) * 2
    read_all(write_all(node, requests), replies * 6)


def test_behind_a_command_that_waits(node):
    """The blocked command is released only after the client has written everything."""
    value = b"y" * (8 << 20)
    s = write_all(node, encode(["BLPOP", "jobs", "0"]) + encode(["SET", "after", value]) + encode(["GET", "after"]))
    with node.client() as c:
        assert c.call("RPUSH", "jobs", "one") == 1
    read_all(s, b"*2\r\n$4\r\njobs\r\n$3\r\none\r\n+OK\r\n" + bulk(value))


def test_many_small_requests_behind_a_command_that_waits(node):
    """The requests that were buffered meanwhile must run in linear time, not quadratic."""
    count = 1000000
    s = write_all(node, encode(["BLPOP", "jobs", "0"]) + encode(["PING"]) * count)
    with node.client() as c:
        watch = Stopwatch(node.pid)
        assert c.call("RPUSH", "jobs", "one") == 1
        read_all(s, b"*2\r\n$4\r\njobs\r\n$3\r\none\r\n" + b"+PONG\r\n" * count)
        assert watch.seconds() < 10


def test_what_was_written_runs_though_nobody_reads(node):
    value = b"z" * (1 << 20)
    with node.client() as c:
        c.call("SET", "big", value)
        s = write_all(node, encode(["GET", "big"]) * 30 + encode(["SET", "last", "1"]))
        until(lambda: c.call("GET", "last") == b"1", pause=0.02)
    read_all(s, bulk(value) * 30 + b"+OK\r\n")


@pytest.mark.heavy
def test_over_the_output_limit_the_connection_ends():
    """Only client-output-buffer-limit closes a client that does not read."""
    with start_moon(args=["--client-output-buffer-limit", "normal 20mb 0 0"]) as node, node.client() as c:
        c.call("SET", "big", b"v" * (1 << 20))
        read_all(write_all(node, encode(["GET", "big"]) * 15), bulk(b"v" * (1 << 20)) * 15)
        s = write_all(node, encode(["GET", "big"]) * 60)
        until_at_rest(node.pid)  # Otherwise the connection may not be in the list yet.
        until(lambda: c.call("CLIENT", "LIST").count(b"\n") == 1, pause=0.02)
        s.close()


def used_by_clients(c):
    return int(re.search(rb"used_memory_clients:(\d+)", c.call("INFO", "memory"))[1])


def discard(s, count):
    """With MSG_TRUNC the kernel copies nothing, so this reader is faster than the node."""
    room = bytearray(8 << 20)
    s.settimeout(None)  # MSG_WAITALL needs a blocking socket.
    while count > 0:
        taken = s.recv_into(room, min(count, len(room)), socket.MSG_TRUNC | socket.MSG_WAITALL)
        assert taken > 0
        count -= taken


def limit_memory(node, client):
    if b"mem_allocator:jemalloc" not in client.call("INFO", "memory"):
        pytest.skip("a sanitizer needs its address space")
    resource.prlimit(node.pid, resource.RLIMIT_DATA, (400 << 20, 400 << 20))


def test_replies_behind_a_backlog_do_not_gather_in_one_buffer():
    """One buffer would be copied each time it doubles, and would need three times its size meanwhile."""
    value, count = b"v" * (1 << 20), 200
    with start_moon(shards=1, args=ONLY_THE_SHARE) as node, node.client() as c:
        limit_memory(node, c)
        c.call("SET", "big", value)
        socks = [write_all(node, encode(["GET", "big"]) * count) for _ in range(2)]
        until(lambda: used_by_clients(c) > 90 << 20)
        let_pass(0.9, "the node resumes drained clients once a second, which must happen while they read")
        with ThreadPoolExecutor() as pool:
            readers = [pool.submit(discard, s, len(bulk(value)) * count) for s in socks]
            while not all(reader.done() for reader in readers):
                assert max(map(int, re.findall(rb" rbs=(\d+)", c.call("CLIENT", "LIST")))) < 8 << 20
            for reader in readers:
                reader.result()


@pytest.mark.parametrize("shards", usually(2, of=(1, 2)))
def test_of_little_memory_those_who_do_not_read_get_no_more_than_a_share(shards):
    """Clients that do not read get at most a quarter of the process's memory limit. They wait while others continue, and each is served
    completely once it reads."""
    value, count = b"v" * (1 << 20), 200
    with start_moon(shards=shards, args=ONLY_THE_SHARE) as node, node.client() as c:
        limit_memory(node, c)
        c.call("SET", "big", value)
        socks = [write_all(node, encode(["GET", "big"]) * count) for _ in range(2)]
        until(lambda: used_by_clients(c) > 90 << 20)
        for _ in range(50):
            c.call("SET", "small", "1")
            let_pass(0.01, "paces the load")
        assert 90 << 20 < used_by_clients(c) < 160 << 20
        with ThreadPoolExecutor() as pool:
            for reader in [pool.submit(read_all, s, bulk(value), count) for s in socks]:
                reader.result(60)


# ---- Large values, which run from the receive buffers if those lie one behind the other

@pytest.mark.parametrize("io", ["epoll", None])
def test_large_values_of_many_clients_stay_apart(io, tmp_path):
    """The buffers are reused in every iteration, also while a request waits for another shard."""
    def work(node, client):
        draw, values = random.Random(client), {}
        with node.client() as c:
            for _ in range(12):
                size = draw.choice((3000, 16_384 - 40, 16_384, 70_000, 262_144, 600_000))
                requests, replies = [], []
                for _ in range(min(16, 1_300_000 // size)):
                    key, value = f"{client}:{draw.randrange(6)}", draw.randbytes(size + draw.randrange(2))
                    requests += [("GET", key), ("SET", key, value)]
                    replies += [values.get(key), b"OK"]
                    values[key] = value
                assert c.pipeline(requests) == replies
        return values

    with start_moon(shards=2, io=io, appendonly="yes", folder=tmp_path) as node, ThreadPoolExecutor(4) as pool:
        stored = {key: value for values in pool.map(work, [node] * 4, range(4)) for key, value in values.items()}
    with start_moon(shards=2, io=io, appendonly="yes", folder=tmp_path) as node, node.client() as c:
        assert c.pipeline([("GET", key) for key in stored]) == [*stored.values()]


def test_an_unread_reply_keeps_the_value_that_was_read(node):
    old, new = b"o" * 262_144, b"n" * 262_144
    with node.client() as c:
        c.call("SET", "k", old)
        reader = write_all(node, encode(["GET", "k"]) * 32 + encode(["SET", "read", "1"]))
        until(lambda: c.call("EXISTS", "read"))
        assert c.pipeline([("SET", "k", new), ("SETRANGE", "k", 0, "x"), ("DEL", "k")]) == [b"OK", len(new), 1]
        read_all(reader, bulk(old) * 32 + b"+OK\r\n")
