"""Tests which clients enable-debug-command lets run DEBUG, with Redis's error texts and order of checks."""
import subprocess

import pytest

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.pair import DEBUG, has_reply
from moonlib.resp import Client, encode
from moonlib.server import start_moon, start_oracle
from moonlib.together import until_at_rest

ATTEMPTS = [("DEBUG",), ("DEBUG", "HELP"), ("DEBUG", "SLEEP"), ("DEBUG", "SLEEP", "0"), ("DEBUG", "NOSUCH"),
            ("debug", "object", "k"), ("DEBUG", "SET-ACTIVE-EXPIRE", "1")]


def other_address():
    """An address of this machine that is not loopback, or None."""
    out = subprocess.run(["hostname", "-I"], capture_output=True, text=True, check=False).stdout.split()
    return next((a for a in out if ":" not in a), None)


@pytest.mark.parametrize("args", [[], ["--requirepass", "secret"]], ids=["open", "password"])
def test_no_is_answered_as_redis_answers(args):
    with start_oracle(args=["--enable-debug-command", "no", *args]) as oracle, start_moon(shards=2, args=args) as moon:
        assert moon.client().pipeline_raw(ATTEMPTS) == oracle.client().pipeline_raw(ATTEMPTS)
        answer = moon.client().call_raw("DEBUG", "SLEEP", "0")
        assert answer.startswith(b"-ERR DEBUG command not allowed."), answer


def test_yes_allows():
    with start_moon(shards=2, args=["--enable-debug-command", "yes"]) as moon, moon.client() as c:
        assert c.call("DEBUG", "SLEEP", "0") == b"OK"
        assert c.call("DEBUG", "SET-ACTIVE-EXPIRE", "1") == b"OK"
        c.call("SET", "k", "v")
        assert b"encoding:embstr" in c.call("DEBUG", "OBJECT", "k")


def test_local_allows_loopback_and_the_unix_socket(tmp_path):
    path = tmp_path / "socket"
    with start_moon(args=["--enable-debug-command", "local", "--unixsocket", str(path)]) as moon:
        assert moon.client().call("DEBUG", "SLEEP", "0") == b"OK"
        done = subprocess.run(["redis-cli", "-s", str(path), "DEBUG", "SLEEP", "0"], capture_output=True, check=True)
        assert done.stdout == b"OK\n"


def test_local_refuses_others():
    address = other_address()
    if address is None:
        pytest.skip("this machine has no address but loopback")
    args = ["--enable-debug-command", "local", "--bind", "127.0.0.1", address, "--protected-mode", "no"]
    with start_moon(args=args) as moon, Client(moon.port, host=address) as c:
        assert c.call_raw("DEBUG", "SLEEP", "0").startswith(b"-ERR DEBUG command not allowed.")
        assert c.call("PING") == b"PONG"


def test_it_cannot_be_switched_on_at_run_time():
    with start_moon() as moon, moon.client() as c:
        answer = c.call_raw("CONFIG", "SET", "enable-debug-command", "yes")
        assert b"can't set immutable config" in answer
        assert c.call_raw("DEBUG", "SLEEP", "0").startswith(b"-ERR DEBUG command not allowed.")


@pytest.mark.parametrize("shards, appendfsync", [(1, "everysec"), (3, "always"), (3, "no")])
def test_loadaof_builds_all_keys_again(shards, appendfsync):
    args = ["--enable-debug-command", "yes", "--appendfsync", appendfsync]
    with start_moon(shards=shards, args=args, appendonly="yes") as moon, moon.client() as c:
        c.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 5 end)")
        c.pipeline([words for i in range(100) for words in (
            ("SET", f"s:{i}", i, "EX", 1000 + i), ("HSET", f"h:{i}", "f", i, "g", 2), ("XADD", f"x:{i}", "1-1", "a", i))])
        assert c.call("DBSIZE") == 300
        c.call("HPEXPIREAT", "h:5", "9999999999999", "FIELDS", "1", "f")
        c.call("XGROUP", "CREATE", "x:5", "g", "0")
        c.call("SELECT", "3")
        c.call("RPUSH", "l", *range(1000))
        c.call("DEL", "gone")
        c.call("SELECT", "0")
        digest = c.call("DEBUG", "DIGEST")
        assert c.call("DEBUG", "LOADAOF") == b"OK"
        assert c.call("DEBUG", "DIGEST") == digest
        assert c.call("FCALL", "f", 0) == 5
        assert c.call("HPEXPIRETIME", "h:5", "FIELDS", "1", "f") == [9999999999999]
        assert c.call("INCR", "n") == 1 and c.call("DEBUG", "LOADAOF") == b"OK" and c.call("GET", "n") == b"1"


@pytest.mark.parametrize("appendfsync", ["always", "no"])
def test_loadaof_keeps_writes_that_wait_for_the_disk(faulty, appendfsync):
    """The disk hangs, so the writes use up the preallocated segments, and the last record is only in memory."""
    f = faulty(3, appendfsync, DEBUG)
    with f.node.client() as writer, f.node.client() as c:
        f.tell("hang")
        count = 0
        while True:
            count += 1
            writer.send(encode(["RPUSH", "l", b"x" * (1 << 20)]))
            until_at_rest(f.node.pid)
            if not has_reply(writer, 0.2):
                break
            writer.read_raw()
        c.send(encode(["DEBUG", "LOADAOF"]))
        has_reply(c, 0.05)
        f.heal()
        assert c.read_raw() == b"+OK\r\n"
        assert writer.read_raw() == b":%d\r\n" % count
        assert c.call("LLEN", "l") == count
