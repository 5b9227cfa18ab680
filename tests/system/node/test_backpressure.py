"""Tests connections under load: fair scheduling, memory limits, and closing."""
import os
import socket
import time

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.setups import FULL, IOS, crossing, usually
from moonlib.slots import key_on
from moonlib.together import let_pass, until, until_at_rest

SLOW_ITEMS = 4000


def rss_bytes(pid):
    with open(f"/proc/{pid}/statm", encoding="ascii") as f:
        return int(f.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def forget_peak(pid):
    with open(f"/proc/{pid}/clear_refs", "w", encoding="ascii") as f:
        f.write("5")


def peak_bytes(pid):
    """Returns the peak RSS since the last forget_peak()."""
    with open(f"/proc/{pid}/status", encoding="ascii") as f:
        return next(int(line.split()[1]) for line in f if line.startswith("VmHWM:")) << 10


def make_slow_list(c, key):
    c.call("RPUSH", key, *[f"element-{i}" for i in range(SLOW_ITEMS)])


def flood(port, command, conns, seconds, enough=lambda replies: True):
    """Sends continuously on `conns` connections, and returns the bytes sent and the replies received by each. It continues for up to 60 s
    more until the replies are `enough`, because a node with little CPU may not have served every connection yet."""
    socks = [socket.create_connection(("127.0.0.1", port)) for _ in range(conns)]
    pending, sent, replies = [b""] * conns, [0] * conns, [0] * conns
    end = time.monotonic() + seconds
    while time.monotonic() < end + (0 if enough(replies) else 60):
        for i, s in enumerate(socks):
            s.setblocking(False)
            pending[i] = pending[i] or command * 2000
            try:
                n = s.send(pending[i])
                pending[i] = pending[i][n:]
                sent[i] += n
            except BlockingIOError:
                pass
            try:
                data = s.recv(1 << 16)
                assert data, "the node closed the connection"
                replies[i] += data.count(b"\n")
            except BlockingIOError:
                pass
        let_pass(0.001, "the socket is full or empty")
    return socks, sent, replies


@pytest.mark.parametrize("io", IOS)
def test_connections_with_deep_pipelines_share_a_shard(io):
    """One connection's batch takes longer than an event-loop iteration may, but the other connections must still be served."""
    with start_moon(shards=1, io=io) as node:
        with node.client() as c:
            make_slow_list(c, "list")
        _, _, replies = flood(node.port, encode(["LPOS", "list", "none"]), 4, 1 if FULL else 0.5, lambda got: min(got) * 4 > max(got))
        assert min(replies) * 4 > max(replies), replies


def test_requests_of_peers_leave_room_for_those_of_a_shards_own_connections():
    """Connections are assigned round-robin, so each shard serves two of the four. All their keys are on shard 0."""
    with start_moon(shards=2, io="epoll") as node:
        key = key_on(0, 2)
        with node.client() as c:
            make_slow_list(c, key)
        _, _, replies = flood(node.port, encode(["LPOS", key, "none"]), 4, 2 if FULL else 1, lambda got: min(got) * 8 > max(got))
        assert min(replies) * 8 > max(replies), replies


@pytest.mark.parametrize("io", IOS)
def test_a_sender_faster_than_its_commands_is_slowed_down(io):
    with start_moon(shards=1, io=io) as node:
        with node.client() as c:
            make_slow_list(c, "list")
        command = encode(["LPOS", "list", "none"])
        before = rss_bytes(node.pid)
        _, sent, replies = flood(node.port, command, 2, 3 if FULL else 1.5)
        grown = rss_bytes(node.pid) - before
        waiting = sum(sent) - sum(replies) * len(command)
        assert grown < 32 << 20, (grown, waiting)
        assert waiting < 32 << 20, (grown, waiting)


@pytest.mark.parametrize("io", IOS)
def test_a_connection_that_reads_late_is_served_to_its_end(io):
    """The input exceeds its limit while the output is blocked. Both directions must resume when the client reads."""
    with start_moon(shards=1, io=io) as node, node.client() as c:
        c.call("SET", "k", b"v" * 1000)
        command, count = encode(["GET", "k"]), 60000
        with socket.create_connection(("127.0.0.1", node.port)) as s:
            s.settimeout(60)
            data = command * count + encode(["PING"])
            at = 0
            s.setblocking(False)
            idle_since = time.monotonic()
            while at < len(data) and time.monotonic() - idle_since < 0.5:
                try:
                    at += s.send(data[at:at + (1 << 16)])
                    idle_since = time.monotonic()
                except BlockingIOError:
                    let_pass(0.01, "the socket is full or empty")
            got, tail = 0, b""
            expected = count * (len(b"$1000\r\n\r\n") + 1000) + len(b"+PONG\r\n")
            end = time.monotonic() + 60
            while got < expected and time.monotonic() < end:
                try:
                    if at < len(data):
                        at += s.send(data[at:at + (1 << 16)])
                except BlockingIOError:
                    pass
                try:
                    piece = s.recv(1 << 20)
                    assert piece, "the node closed the connection"
                    got += len(piece)
                    tail = (tail + piece)[-7:]
                except BlockingIOError:
                    let_pass(0.001, "the socket is full or empty")
            assert (got, tail) == (expected, b"+PONG\r\n")


@pytest.mark.parametrize("io", IOS)
def test_a_silent_pipeline_ends_with_its_connection(io):
    """A connection with CLIENT REPLY OFF must still be closed once the suppressed answers of other shards have arrived."""
    with start_moon(shards=2, io=io) as node, node.client() as c:
        for n in range(20):  # Each connection's own keys show that it was accepted.
            with socket.create_connection(("127.0.0.1", node.port)) as s:
                data = encode(["CLIENT", "REPLY", "OFF"])
                data += b"".join(encode(["SET", f"k{n}:{i}", "v"]) for i in range(20))
                s.sendall(data)
        until(lambda: c.call("DBSIZE") == 400 and len(c.call("CLIENT", "LIST").splitlines()) == 1, pause=0.02)


@pytest.mark.parametrize("shards, fsync", usually((2, "always"), of=crossing((1, 2), ("everysec", "always"))))
def test_large_values_at_once_wait_for_the_log_and_are_not_refused(shards, fsync):
    with start_moon(shards=shards, appendonly="yes", args=["--appendfsync", fsync]) as node:
        value, clients = b"v" * (12 << 20), 10
        socks = [socket.create_connection(("127.0.0.1", node.port)) for _ in range(clients)]
        for i, s in enumerate(socks):
            for piece in (b"*3\r\n$3\r\nSET\r\n$2\r\nk%d\r\n$%d\r\n" % (i, len(value)), value, b"\r"):
                s.sendall(piece)
        for s in socks:
            s.sendall(b"\n")
        for s in socks:
            s.settimeout(60)
            assert s.recv(100) == b"+OK\r\n"


BIG, BIG_COUNT = 10 << 20, 4


def big_reply(letter):
    return b"$%d\r\n%s\r\n" % (BIG, letter * BIG)


def read_exactly(s, expected):
    """Reads the expected bytes and compares them piece by piece, to avoid holding a gigabyte."""
    at = 0
    while at < len(expected):
        piece = s.recv(min(1 << 20, len(expected) - at))
        assert piece, "the node closed the connection"
        assert expected.startswith(piece, at)
        at += len(piece)


def one_connection_per_shard(port, shards):
    """Returns one connection for each shard, relying on connections being assigned round-robin."""
    socks = [socket.create_connection(("127.0.0.1", port)) for _ in range(shards)]
    for s in socks:
        s.settimeout(60)
    return socks


@pytest.mark.parametrize("pipeline, io", crossing(("large", "small-then-large"), IOS))
@pytest.mark.heavy
def test_answers_of_other_shards_cost_their_bytes_and_little_more(io, pipeline):
    """The clients do not read their replies. The second pipeline looks harmless for a long time."""
    with start_moon(shards=2, io=io) as node, node.client() as a, node.client() as b:
        keys = [key_on(0, 2), key_on(1, 2)]
        for key, letter in zip(keys, (b"a", b"b")):
            a.call("SET", key, letter * BIG)
        a.call("SET", "{%s}small" % keys[0], "s")
        socks = one_connection_per_shard(node.port, 2)
        most = rss_bytes(node.pid) + len(socks) * 2 * BIG_COUNT * BIG + (100 << 20)
        forget_peak(node.pid)
        small = 3000 if pipeline != "large" else 0
        for s in socks:
            for key in keys:
                s.sendall(encode(["GET", "{%s}small" % keys[0]]) * small + encode(["GET", key]) * BIG_COUNT + encode(["PING"]))
        until_at_rest(node.pid)
        for other in (a, b):
            assert other.call("STRLEN", keys[0]) == other.call("STRLEN", keys[1]) == BIG
        assert peak_bytes(node.pid) < most
        for s in socks:
            for letter in (b"a", b"b"):
                read_exactly(s, b"$1\r\ns\r\n" * small)
                reply = big_reply(letter)
                for _ in range(BIG_COUNT):
                    read_exactly(s, reply)
                read_exactly(s, b"+PONG\r\n")
        assert peak_bytes(node.pid) < most
