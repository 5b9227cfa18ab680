"""Tests CLIENT PAUSE: which clients wait, what happens meanwhile, and which continue."""
import time

import pytest

from moonlib.resp import Disconnected, encode
from moonlib.setups import crossing
from moonlib.together import let_pass, until

SETUPS = crossing((1, 4), ("epoll", "uring"))
LONG_MS = 600000


@pytest.fixture(name="node", params=SETUPS, ids=str)
def fixture_node(request, nodes):
    node = nodes.get(*request.param)
    yield node
    with node.client() as c:
        c.call("CLIENT", "UNPAUSE")


def info(client, name):
    return int(client.call("INFO").split(name.encode() + b":")[1].split(b"\r\n")[0])


def is_silent(client):
    try:
        client.read_raw(timeout=0.05)
    except Disconnected:
        return True
    return False


@pytest.mark.parametrize("command", (("SET", "k", "v"), ("PUBLISH", "x", "y"), ("EVAL", "return redis.call('SET', KEYS[1], 'v')", "1", "k")))
def test_writes_wait(node, command):
    with node.client() as control, node.client() as writer, node.client() as reader:
        assert control.call("CLIENT", "PAUSE", LONG_MS, "WRITE") == b"OK"
        writer.send(encode(command) + encode(["PING"]))
        until(lambda: info(control, "blocked_clients") == 1)
        assert is_silent(writer)
        assert reader.call("GET", "k") is None
        reader.send(b"".join(map(encode, (["MULTI"], ["GET", "k"], ["EXEC"]))))
        assert [reader.read_raw() for _ in range(3)] == [b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n$-1\r\n"]
        assert reader.call("EVAL", "#!lua flags=no-writes\nreturn 1", 0) == 1
        assert control.call("CLIENT", "UNPAUSE") == b"OK"
        writer.read_raw()
        assert writer.read_raw() == b"+PONG\r\n"
        assert info(control, "blocked_clients") == 0


def test_it_ends_by_itself(node):
    with node.client() as control, node.client() as c:
        begin = time.monotonic()
        assert control.call("CLIENT", "PAUSE", 300) == b"OK"
        assert c.call("PING") == b"PONG"
        assert time.monotonic() - begin >= 0.3
        assert control.call("SET", "k", "v") == b"OK"


def test_the_longer_and_stricter_counts(node):
    with node.client() as control, node.client() as c:
        begin = time.monotonic()
        control.send(encode(["CLIENT", "PAUSE", "300", "ALL"]))
        assert control.read_raw() == b"+OK\r\n"
        c.send(encode(["GET", "k"]))
        assert c.read_raw() == b"$-1\r\n"
        assert time.monotonic() - begin >= 0.3


def test_nothing_runs_out_meanwhile(node):
    with node.client() as c:
        c.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)  # No key may expire before the pause, however late that begins.
        c.call("SET", "k", "v", "PX", "30")
        c.call("CLIENT", "PAUSE", LONG_MS, "WRITE")
        before = info(c, "expired_keys")
        c.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        let_pass(0.3, "nothing may expire")
        assert c.call("GET", "k") is None
        assert c.call("RANDOMKEY") in (None, b"k")
        assert info(c, "expired_keys") == before
        c.call("CLIENT", "UNPAUSE")
        until(lambda: info(c, "expired_keys") == before + 1)


def test_who_waits_may_leave(node):
    with node.client() as control, node.client() as leaves, node.client() as killed:
        control.call("CLIENT", "PAUSE", LONG_MS, "WRITE")
        for i, c in enumerate((leaves, killed)):
            c.send(encode(["SET", f"k{i}", "v"]))
        until(lambda: info(control, "blocked_clients") == 2)
        leaves.close()
        until(lambda: info(control, "blocked_clients") == 1)
        waiting = [line for line in control.call("CLIENT", "LIST").splitlines() if b"flags=b" in line]
        number = waiting[0].split(b" ")[0][3:]
        assert control.call("CLIENT", "UNBLOCK", number) == 0
        assert control.call("CLIENT", "KILL", "ID", number) == 1
        assert info(control, "blocked_clients") == 0
        control.call("CLIENT", "UNPAUSE")
        assert control.call("EXISTS", "k0", "k1") == 0
