"""Tests MONITOR: which commands it shows from any shard, in which order, and which it hides."""
import re

import pytest

from moonlib.resp import encode
from moonlib.setups import crossing
from moonlib.slots import shards_of
from moonlib.together import until

SETUPS = crossing((1, 4), ("epoll", "uring"))
LINE = re.compile(rb"\+\d+\.\d{6} \[(\d+) ([^ ]+)\] (.*)\r\n")


@pytest.fixture(name="node", params=SETUPS, ids=str)
def fixture_node(request, nodes):
    return nodes.get(*request.param)


@pytest.fixture(name="monitor")
def fixture_monitor(node):
    with node.client() as c:
        # While the previous test's monitor is still connected, commands are reported and may arrive late.
        until(lambda: b" flags=O" not in c.call("CLIENT", "LIST"))
        assert c.call("MONITOR") == b"OK"
        yield c


def lines_until(monitor, last):
    lines = []
    while not lines or lines[-1][2] != last:
        lines.append(LINE.fullmatch(monitor.read_raw()).groups())
    return lines


def test_commands_in_their_order(node, monitor):
    with node.client() as c:
        peer = "%s:%d" % c.socket.getsockname()
        c.pipeline_raw([("SET", f"k{i}", i) for i in range(20)])
        c.call("GET", b"a\x00\r\n\"\\\xff")
        c.call("PING")
        lines = lines_until(monitor, b'"PING"')
    assert [text for _, _, text in lines] == [
        *(b'"SET" "k%d" "%d"' % (i, i) for i in range(20)), rb'"GET" "a\x00\r\n\"\\\xff"', b'"PING"']
    assert {(db, who) for db, who, _ in lines} == {(b"0", peer.encode())}


def test_transactions_and_scripts(node, monitor):
    with node.client() as c:
        c.send(b"".join(map(encode, (["SELECT", "2"], ["MULTI"], ["SET", "a", "1"], ["INCR", "b"], ["EXEC"]))))
        for _ in range(5):
            c.read_raw()
        c.call("EVAL", "return redis.call('GET', KEYS[1])", 1, "a")
        c.send(b"".join(map(encode, (["MULTI"], ["SET", "a", "2"], ["DISCARD"], ["PING"]))))
        lines = [LINE.fullmatch(monitor.read_raw()).groups() for _ in range(10)]
    assert [(db, text) for db, who, text in lines if who != b"lua"] == [
        (b"0", b'"SELECT" "2"'), (b"2", b'"MULTI"'), (b"2", b'"SET" "a" "1"'), (b"2", b'"INCR" "b"'), (b"2", b'"EXEC"'),
        (b"2", b'"EVAL" "return redis.call(\'GET\', KEYS[1])" "1" "a"'), (b"2", b'"MULTI"'), (b"2", b'"DISCARD"'), (b"2", b'"PING"')]
    # The script may run on another shard than its connection, and lines of different shards come in any order.
    assert (b"2", b"lua", b'"GET" "a"') in (lines[6:7] if shards_of(node) == 1 else lines)


def test_secrets_and_administration_are_not_told(node, monitor):
    with node.client() as c:
        for command in (("AUTH", "hush"), ("HELLO", "3", "AUTH", "default", "hush"), ("CONFIG", "SET", "requirepass", ""), ("CLIENT", "LIST"), ("NOSUCH", "x")):
            c.call_raw(*command)
        c.call("PING")
        lines = lines_until(monitor, b'"PING"')
    assert [text for _, _, text in lines] == [b'"AUTH" "(redacted)"', b'"HELLO" "3" "AUTH" "(redacted)" "(redacted)"', b'"PING"']


def test_reset_ends_it(node, monitor):
    with node.client() as c:
        assert b" flags=O" in c.call("CLIENT", "LIST")
        monitor.send(encode(["RESET"]))
        while monitor.read_raw() != b"+RESET\r\n":
            pass
        c.call("SET", "a", "1")
        assert monitor.call("PING") == b"PONG"
        assert b" flags=O" not in c.call("CLIENT", "LIST")
