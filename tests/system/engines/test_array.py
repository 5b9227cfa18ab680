"""Compares arrays with Redis's recorded replies, and checks a large array against a model through every way of persisting or copying it."""
import random
import shlex
from pathlib import Path

import pytest

from moonlib import offload
from moonlib.psync import assert_equal, follow
from moonlib.resp import ReplyError
from moonlib.server import ROOT, start_moon
from moonlib.setups import FULL

DEBUG = ["--enable-debug-command", "yes"]
FIXTURE = Path(ROOT, "tests/fixtures/array-redis")
LAST = 2 ** 64 - 2


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, appendonly="yes", args=DEBUG) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.call("FLUSHALL")
        yield client


def content(c, key):
    return dict(c.call("ARSCAN", key, 0, LAST)), c.call("ARNEXT", key)


class Model:
    def __init__(self):
        self.rng, self.elements, self.next = random.Random(1), {}, 0

    def command(self):
        index, values = self.rng.randrange(100_000), [self.rng.randbytes(self.rng.randrange(20)) for _ in range(self.rng.choice((1, 300)))]
        name = self.rng.choice(("ARSET", "ARSET", "ARINSERT", "ARDELRANGE"))
        if name == "ARDELRANGE":
            for i in range(index, index + 201):
                self.elements.pop(i, None)
            return name, "k", index + 200, index
        self.elements.update(enumerate(values, index if name == "ARSET" else self.next))
        self.next += len(values) * (name == "ARINSERT")
        return name, "k", *[index] * (name == "ARSET"), *values

    def run(self, c, count, *first):
        c.pipeline([*first, *(self.command() for _ in range(count))])
        return self.elements, self.next


def test_recorded_replies_of_redis(c):
    for line in (FIXTURE / "replies.txt").read_text().splitlines():
        command, wanted = line.split("\t")
        assert c.call_raw(*shlex.split(command)).decode().replace("\r\n", " ").strip() == wanted, command


def test_redis_form_is_read(c):
    c.call("ARINSERT", "k", *"x 12 2.5 hello-long-string -7 007 3.0 4611686018427387904 -0.0 0.001 1e-7 100000000000000000000.0 123456.789".split())
    c.call("ARSET", "k", LAST, "")
    c.call("RESTORE", "o", 0, (FIXTURE / "payload").read_bytes())
    assert content(c, "o") == content(c, "k") and c.call("DUMP", "k")[0] == 28


def test_a_large_array_equals_its_model_in_every_copy(tmp_path):
    model = Model()
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node, start_moon(shards=3, args=DEBUG) as second:
        c, replica = node.client(), second.client()
        for turn in range(20 if FULL else 8):
            if turn == 4:
                follow(replica, node.port)
            model.run(c, 60, ("BGREWRITEAOF",))
        before = content(c, "k")
        c.call("TXN", "BEGIN")
        wanted = model.run(c, 20)
        assert content(node.client(), "k") == before
        c.call("TXN", "COMMIT")
        c.call("RESTORE", "restored", 0, c.call("DUMP", "k"))
        c.call("COPY", "k", "copied")
        assert [content(c, key) for key in ("k", "restored", "copied")] == [wanted] * 3
        assert_equal(c, replica)
        node.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path)) as node:
        assert content(node.client(), "k") == wanted


def test_captured_changes_are_commands_that_make_the_same_array(c):
    cursor, commands = c.call("CDC.READ", "*", "$")[0], []
    Model().run(c, 40)
    c.pipeline([("ARRING", "k", 70, "a"), ("COPY", "k", "o"), ("ARSEEK", "k", 12345)])
    wanted = content(c, "k"), content(c, "o")
    while [b"ARSEEK", b"k", b"12345"] not in commands or [b"ARSEEK", b"o", b"%d" % wanted[1][1]] not in commands:
        cursor, *events = c.call("CDC.READ", "*", cursor, "FORMAT", "RESP")
        commands += [event[3] for event in events]
    c.pipeline([("FLUSHALL",), *commands])
    assert (content(c, "k"), content(c, "o")) == wanted


def test_events(node, c):
    c.call("CONFIG", "SET", "notify-keyspace-events", "Kag")
    with node.client() as listener:
        listener.call("SUBSCRIBE", "__keyspace@0__:k")
        c.pipeline([("ARRING", "k", 2, "a"), ("ARDEL", "k", 1), ("ARDEL", "k", 0), ("CONFIG", "SET", "notify-keyspace-events", "")])
        assert [listener.read_raw().split()[-1] for _ in range(3)] == [b"arring", b"ardel", b"del"]


def test_a_pattern_that_backtracks_is_given_up(c):
    c.call("ARSET", "k", 0, "a" * 40 + "!")
    with pytest.raises(ReplyError, match="too many steps"):
        c.call("ARGREP", "k", "-", "+", "RE", "^(a|aa)+$")
    c.call("ARSET", "k", 0, "a" * 200_000)
    assert c.call("ARGREP", "k", "-", "+", "GLOB", "*aa*a") == [0]
    with pytest.raises(ReplyError, match="too many steps"):
        c.call("ARGREP", "k", "-", "+", "GLOB", "*" + "a" * 2000 + "b")


def test_conditions_share_the_steps_for_backtracking_but_each_may_read_the_array(c):
    c.call("ARSET", "k", 0, *["a" * 1000] * 100)
    assert c.call("ARGREP", "k", "-", "+", *["MATCH", "b"] * 250) == c.call("ARGREP", "k", "-", "+", "MATCH", "a" * 30 + "b", "NOCASE") == []
    with pytest.raises(ReplyError, match="too many steps"):
        c.call("ARGREP", "k", "-", "+", *["MATCH", "a" * 30 + "b"] * 20, "NOCASE")


def test_arrays_are_offloaded():
    with start_moon(shards=2, args=offload.ALL_COLD) as node:
        c = node.client()
        c.call("ARINSERT", "k", *range(5000))
        offload.until_cold(c, "k")
        assert c.pipeline([("ARINSERT", "k", "x"), ("AROP", "k", 0, LAST, "MAX")]) == [5000, b"4999"]
