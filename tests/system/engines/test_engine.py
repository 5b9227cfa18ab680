"""Tests an engine in a real node (tests/proc/proc_engine.c), which follows all keys and keeps its own counters. PROBE.CHECK compares its
view with the actual keys on every shard."""
import os
import random

import pytest

from moonlib.resp import ReplyError
from moonlib.server import ROOT, moon_binary, start_moon

BESIDE_MOON = os.path.join(os.path.dirname(moon_binary()), "tests", "proc", "proc_engine")
PROGRAM = BESIDE_MOON if os.path.exists(BESIDE_MOON) else os.path.join(ROOT, "build", "asan", "tests", "proc", "proc_engine")
KEYS = [f"k{i}" for i in range(24)]


@pytest.fixture(name="start", params=[1, 4])
def fixture_start(request, monkeypatch):
    assert os.path.exists(PROGRAM), "make MODE=asan proc-programs"
    monkeypatch.setenv("MOON_BIN", PROGRAM)
    monkeypatch.setenv("ASAN_OPTIONS", "detect_leaks=0")  # A node does not free its data before it exits.
    nodes = []

    def start(*args, **more):
        nodes.append(start_moon(shards=request.param, args=list(args), **more))
        nodes[-1].shards = request.param
        return nodes[-1]

    yield start
    for node in nodes:
        node.stop()


def check(node, c):
    assert c.call("PROBE.CHECK") == [b"ok"] * node.shards


def some_commands(rng):
    """Returns one random command. Each of the candidates changes keys in a different way."""
    a, b = rng.sample(KEYS, 2)
    return rng.choice([
        ("SET", a, rng.randrange(1000)), ("SET", a, "x" * rng.randrange(200), "PX", rng.choice([1, 20, 100000])),
        ("DEL", a, b), ("RENAME", a, b), ("RENAMENX", a, b), ("COPY", a, b, "REPLACE"), ("MOVE", a, 1),
        ("MSET", a, 1, b, 2), ("RPUSH", a, 1, 2), ("LPOP", a), ("LMOVE", a, b, "LEFT", "RIGHT"), ("SADD", a, 1, 2),
        ("SPOP", a), ("SUNIONSTORE", a, b), ("HSET", a, "f", 1), ("HDEL", a, "f"), ("EXPIRE", a, 100), ("PERSIST", a),
        ("GET", a), ("INCR", a), ("PEXPIRE", a, 1),
        ("EVAL", "redis.call('SET', KEYS[1], 1); return redis.pcall('RENAME', KEYS[1], KEYS[2])", 2, a, b)])


def run(c, command):
    try:
        c.call(*command)
    except ReplyError:
        pass


def test_it_is_told_of_all(start):
    node = start()
    rng = random.Random(1)
    with node.client() as c:
        for round_ in range(30):
            for _ in range(40):
                run(c, some_commands(rng))
            c.call("MULTI")
            for _ in range(5):
                run(c, some_commands(rng))
            c.call("EXEC")
            if round_ % 5 == 4:
                run(c, rng.choice([("FLUSHDB",), ("SWAPDB", 0, 1), ("FLUSHALL",)]))
            check(node, c)


def test_replay(start, tmp_path):
    options = {"folder": str(tmp_path), "appendonly": "yes"}
    node = start("--appendfsync", "always", **options)
    rng = random.Random(2)
    with node.client() as c:
        for _ in range(300):
            run(c, some_commands(rng))
        for key in KEYS:
            c.call("PROBE.ADD", key, 1)
        assert c.call("PROBE.SUM") == len(KEYS)
        c.call("PROBE.CLEAR")
        for key in KEYS:
            c.call("PROBE.ADD", key, 3)
        keys = c.call("DBSIZE")
    node.kill()
    node = start(**options)
    with node.client() as c:
        assert c.call("PROBE.SUM") == 3 * len(KEYS)
        assert c.call("DBSIZE") <= keys
        check(node, c)


def test_questions_among_other_commands(start):
    """The reply of an engine command that asks all shards keeps its place in a pipeline or EXEC, and does not see later commands."""
    node = start()
    with node.client() as c:
        for key in KEYS:
            c.call("PROBE.ADD", key, 2)
        replies = c.pipeline([("PING",)] + [("PROBE.SUM",), ("PROBE.ADD", "more", 1)] * 5)
        assert replies[1:] == [n for i in range(5) for n in (2 * len(KEYS) + i, i + 1)]
        c.call("MULTI")
        c.call("SET", "a", 1)
        c.call("PROBE.SUM")
        c.call("GET", "a")
        assert c.call("EXEC") == [b"OK", 2 * len(KEYS) + 5, b"1"]


def test_it_is_known(start):
    node = start()
    with node.client() as c:
        assert c.call("COMMAND", "INFO", "probe.add")[0][:2] == [b"probe.add", 3]
        assert b"\r\n# probe\r\nprobe_used_memory:" in c.call("INFO", "modules")
