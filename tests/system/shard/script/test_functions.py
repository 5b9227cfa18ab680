"""Tests what is specific to Moon in function libraries: several shards, and a WAL that any number of shards may read.
tests/compat/test_functions.py compares their replies with redis-server."""
import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.slots import key_on
from moonlib.together import client_of, together, until

SHARDS = 3


def library(name, body="return redis.call('incrby', keys[1], args[1])", function=None):
    return f"#!lua name={name}\nredis.register_function('{function or name}', function(keys, args) {body} end)"


def names(c):
    return [entry[1] for entry in c.call("FUNCTION", "LIST")]


@pytest.mark.parametrize("kill", [False, True])
@pytest.mark.heavy
def test_libraries_are_there_after_a_start(tmp_path, kill):
    """The libraries are as the last command left them, whatever the number of shards."""
    expected = []
    for turn, shards in enumerate((3, 1, 4, 2)):
        with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
            assert names(c) == expected
            for name in expected:
                assert c.call("FCALL", name, "1", key_on(0, shards), "0") is not None
            c.call("FLUSHALL")
            c.call("FUNCTION", "LOAD", library(f"a{turn}"))
            c.call("FUNCTION", "LOAD", "REPLACE", library("same", f"return {turn}"))
            c.call("FUNCTION", "LOAD", library("gone"))
            c.pipeline([["MULTI"], ["SET", "k", "v"], ["FUNCTION", "DELETE", "gone"], ["FUNCTION", "LOAD", library(f"m{turn}")], ["EXEC"]])
            assert c.call("FCALL", "same", "0") == turn
            expected = sorted([*set(expected) - {b"same"}, b"a%d" % turn, b"m%d" % turn, b"same"])
            assert names(c) == expected
            if kill:
                node.kill()
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        c.call("FUNCTION", "FLUSH")
        c.call("FUNCTION", "LOAD", library("last"))
    with start_moon(shards=3, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert names(c) == [b"last"]


def test_every_shard_calls_the_newest():
    with start_moon(shards=SHARDS) as node:
        clients = [node.client() for _ in range(2 * SHARDS)]
        for turn in range(30):
            assert clients[turn % len(clients)].call("FUNCTION", "LOAD", "REPLACE", library("f", f"return {turn}")) == b"f"
            for c in clients:
                assert c.call("FCALL", "f", "1", key_on(turn % SHARDS, SHARDS)) == turn
        clients[0].call("SCRIPT", "FLUSH")
        assert clients[1].call("FCALL", "f", "1", key_on(1, SHARDS)) == 29
        clients[2].call("FUNCTION", "DELETE", "f")
        for c in clients:
            with pytest.raises(ReplyError, match="Function not found"):
                c.call("FCALL", "f", "1", key_on(1, SHARDS))


@pytest.mark.heavy
def test_calls_while_libraries_change():
    with start_moon(shards=SHARDS) as node:
        with node.client() as c:
            c.call("FUNCTION", "LOAD", library("f", "return {1, redis.call('incr', keys[1])}"))
        over = []

        def change(c):
            for turn in range(300):
                c.call("FUNCTION", "LOAD", "REPLACE", library("f", f"return {{{turn}, redis.call('incr', keys[1])}}"))
                c.call("FUNCTION", "LOAD", library("g"))
                c.call("FUNCTION", "DELETE", "g")
            over.append(True)

        def call(shard):
            def run(c):
                count, newest = 0, 0
                while not over:
                    turn, done = c.call("FCALL", "f", "1", key_on(shard, SHARDS))
                    count += 1
                    assert done == count and turn >= newest
                    newest = turn if turn > 1 else newest
            return run
        together(client_of(node, change), *[client_of(node, call(shard)) for shard in range(SHARDS)])


def test_what_a_library_may_not():
    with start_moon(shards=SHARDS) as node, node.client() as c:
        with pytest.raises(ReplyError, match="FUNCTION LOAD timeout"):
            c.call("FUNCTION", "LOAD", "#!lua name=l\nwhile true do end")
        with pytest.raises(ReplyError, match="Function already exists in the library"):
            c.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() end) redis.register_function('F', function() end)")
        assert names(c) == []
        assert c.call("FUNCTION", "LOAD", library("f", "return #args[1]")) == b"f"
        info = c.call("INFO", "memory")
        assert b"number_of_functions:1\r\nnumber_of_libraries:1\r\n" in info and b"number_of_cached_scripts:0\r\n" in info
        assert c.call("FCALL", "f", "0", "x" * 1000000) == 1000000


@pytest.mark.speed
def test_a_library_has_a_limit_of_functions():
    with start_moon(shards=SHARDS) as node, node.client() as c:
        endless = "#!lua name=l\nlocal n = 0 while true do n = n + 1 redis.register_function('f' .. n, function() end) end"
        # On a busy machine, the time limit of a load can come first.
        assert b"at most 4096 functions" in until(lambda: b"timeout" not in (reply := c.call_raw("FUNCTION", "LOAD", endless)) and reply)
        assert names(c) == []


def test_rights_hold_inside():
    with start_moon(shards=SHARDS) as node, node.client() as root, node.client() as c:
        root.call("FUNCTION", "LOAD", library("f", "return redis.call('get', args[1])"))
        root.call("ACL", "SETUSER", "alice", "on", "nopass", "~a*", "+fcall", "+get")
        c.call("AUTH", "alice", "x")
        assert c.call("FCALL", "f", "1", "a1", "a2") is None
        assert c.call_raw("FCALL", "f", "1", "b").startswith(b"-NOPERM")
        assert c.call_raw("FCALL", "f", "1", "a1", "b").startswith(b"-ERR ACL failure in script: No permissions to access a key")


def test_checkpoints_and_dumps_have_them(tmp_path):
    """The log that held FUNCTION LOAD is gone after a checkpoint."""
    with start_moon(shards=SHARDS, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        c.call("FUNCTION", "LOAD", library("before"))
        c.call("FUNCTION", "LOAD", library("gone"))
        c.call("SET", "k", "v")
        for count in range(1, 3):
            c.call("BGREWRITEAOF")
            until(lambda done=count: f"aof_rewrites:{done}\r".encode() in c.call("INFO", "persistence"))
        c.call("FUNCTION", "LOAD", library("after"))
        c.call("FUNCTION", "DELETE", "gone")
        assert c.call("SAVE") == b"OK"
    for shards in (1, SHARDS):
        with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
            assert names(c) == [b"after", b"before"] and c.call("FCALL", "before", "1", "n", "1") is not None
    (tmp_path / "new").mkdir()
    (tmp_path / "dump.rdb").rename(tmp_path / "new" / "dump.rdb")
    with start_moon(shards=SHARDS, folder=str(tmp_path / "new"), appendonly="yes") as node, node.client() as c:
        assert names(c) == [b"after", b"before"] and c.call("GET", "k") == b"v"
