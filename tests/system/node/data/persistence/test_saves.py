"""BGSAVE, SAVE and save points must write a dump that redis-server reads, and that shows one moment whatever happens meanwhile."""
import os
import signal
import time

import pytest

from moonlib.contents import contents, stream
from moonlib.faulty import build_library
from moonlib.pair import DEBUG
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_moon, start_oracle
from moonlib.setups import IOS, crossing, usually
from moonlib.together import client_of, let_pass, together, until, until_at_rest
from system.node.data.persistence.test_checkpoint import STARTED, Mover, end_movers, facts, overwrite

SHARDS = (1, 2, 4)
BEGUN = b"Background saving started"
LATE_MS = 4102444800000


def wait_saved(client, count):
    return until(lambda: (f := facts(client))["rdb_bgsave_in_progress"] == "0" and int(f["rdb_saves"]) >= count and f, pause=0.01)


def fill_all_types(c):
    for db in (0, 5):
        c.call("SELECT", db)
        c.pipeline([("SET", f"s{i}", "x" * (i * 37 % 5000)) for i in range(300)])
        c.pipeline([("SET", "number", 123456), ("SET", "text", b"\x00\xff\r\n"), ("RPUSH", "l", *range(1000)), ("SADD", "ints", *range(700)),
                    ("SADD", "words", *[f"w{i}" for i in range(700)]), ("HSET", "h", *range(600)), ("ZADD", "z", *range(900)),
                    ("PEXPIREAT", "l", LATE_MS), ("SET", "gone", 1, "PX", 1)])
    c.call("SELECT", 0)


@pytest.mark.parametrize("shards, io", crossing(SHARDS, IOS))
def test_redis_reads_it(shards, io, tmp_path):
    with start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path)) as node:
        c = node.client()
        fill_all_types(c)
        let_pass(0.01, "short-lived keys expire")
        before = int(time.time())
        assert c.call("BGSAVE") == BEGUN
        f = wait_saved(c, 1)
        assert f["rdb_last_bgsave_status"] == "ok"
        assert int(f["rdb_changes_since_last_save"]) <= 2  # Only expired keys may count as changes.
        assert before <= c.call("LASTSAVE") <= time.time()
        moon = contents(c)
        c.pipeline([("SET", f"later{i}", 1) for i in range(10)])
        assert 10 <= int(facts(c)["rdb_changes_since_last_save"]) <= 12
    assert "0/gone" not in moon and moon["0/l"]["expires"] == LATE_MS
    assert not [name for name in os.listdir(tmp_path) if name.startswith("temp-")]
    with start_oracle(folder=str(tmp_path)) as redis, redis.client() as c:
        assert contents(c) == moon


@pytest.mark.parametrize("shards", SHARDS)
def test_of_one_moment(shards, tmp_path):
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        c.call("DEBUG", "POPULATE", 20000)
        movers = [Mover(node, n) for n in range(3)]
        for mover in movers:
            mover.start()
        until(lambda: all(mover.moved > 10 for mover in movers))
        assert c.call("SAVE") == b"OK"
        end_movers(movers)
    with start_oracle(folder=str(tmp_path)) as redis, redis.client() as c:
        assert sum(int(a or 0) for a in c.call("MGET", *[f"a{i}" for i in range(50)])) == 0
        assert c.call("MGET", *[f"p{i}" for i in range(20)]) == c.call("MGET", *[f"q{i}" for i in range(20)])
        assert c.call("DBSIZE") > 20000


def large_contents(c):
    """Reads the data of the next test, for which contents() would take seconds. Where the order is fixed, it compares the raw replies."""
    found = [c.call("INFO", "keyspace").split(b"db0:")[1].split(b",")[:2], c.call_raw("MGET", *[f"k:{k}" for k in range(20000)])]
    for i in range(2):
        fields = c.call_raw("HGETALL", f"hash{i}").split()[2::2]
        found += [c.pipeline_raw([("LRANGE", f"list{i}", 0, -1), ("ZRANGE", f"zset{i}", 0, -1, "WITHSCORES"), ("GET", f"string{i}")]),
                  sorted(c.call_raw("SMEMBERS", f"set{i}").split()), sorted(zip(fields[::2], fields[1::2])), stream(c, f"stream{i}")]
    return found


@pytest.mark.parametrize("shards", usually(3, of=(1, 3)))
def test_large_values_come_in_pieces(shards, tmp_path):
    """Other values change while the large ones are being saved, and finally the large ones do too. The file must have them as they were."""
    names = [f"{kind}{i}" for kind in ("list", "set", "hash", "zset", "string") for i in range(2)]
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        for i in range(2):
            for begin in range(0, 6000, 1500):
                part = range(begin, begin + 1500)
                c.pipeline([("RPUSH", f"list{i}", *part), ("SADD", f"set{i}", *[f"m{k}" for k in part]),
                            ("HSET", f"hash{i}", *[x for k in part for x in (f"f{k}", k)]),
                            ("ZADD", f"zset{i}", *[x for k in part for x in (k * 0.5, f"z{k}")])])
            c.call("SET", f"string{i}", "0123456789" * 200_000)
            c.pipeline([("XADD", f"stream{i}", f"{k}-1", "field", f"value {k}") for k in range(1, 3000)])
        c.call("DEBUG", "POPULATE", 20000, "k")
        held = large_contents(c)
        for count in range(1, 4):
            assert c.call("BGSAVE") == BEGUN
            c.pipeline([("SET", f"k:{k}", f"value:{k}") for k in range(0, 20000, 7)])
            if count == 2:
                c.pipeline([("DEL", *names[::2]), ("LPOP", "list1"), ("SADD", "set1", "new"), ("HDEL", "hash1", "f1"), ("RENAME", "zset1", "other"),
                            ("APPEND", "string1", "x"), ("XTRIM", "stream1", "MAXLEN", 5), ("FLUSHALL",)])
            wait_saved(c, count)
            with start_oracle(folder=str(tmp_path), args=["--dbfilename", "dump.rdb"]) as redis, redis.client() as r:
                assert large_contents(r) == held if count < 3 else contents(r) == {}


def test_replies(tmp_path):
    """The replies are those of redis-server 7.0.15 and Valkey 9.1."""
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=DEBUG) as node:
        c = node.client()
        with pytest.raises(ReplyError, match="ERR syntax error"):
            c.call("BGSAVE", "x")
        with pytest.raises(ReplyError, match="ERR Background saving is currently not in progress or scheduled"):
            c.call("BGSAVE", "CANCEL")
        assert c.call("BGSAVE", "SCHEDULE") == BEGUN
        wait_saved(c, 1)
        c.call("DEBUG", "POPULATE", 150_000)
        replies = c.pipeline([("BGREWRITEAOF",), ("BGSAVE",), ("BGSAVE", "SCHEDULE"), ("BGSAVE", "CANCEL"), ("BGSAVE", "SCHEDULE")])
        assert replies[0] == STARTED
        assert replies[1].text.startswith(b"ERR Another child process is active (AOF?): can't BGSAVE right now.")
        assert replies[2:] == [b"Background saving scheduled", b"Scheduled background saving cancelled", b"Background saving scheduled"]
        wait_saved(c, 2)
        replies = c.pipeline([("BGSAVE",), ("BGSAVE",), ("SAVE",), ("BGREWRITEAOF",), ("BGSAVE", "CANCEL")])
        assert replies[0] == BEGUN
        assert [r.text for r in replies[1:3]] == [b"ERR Background save already in progress"] * 2
        assert replies[3:] == [b"Background append only file rewriting scheduled", b"Background saving cancelled"]
        until(lambda: facts(c)["aof_rewrites"] == "2", pause=0.05)
        f = facts(c)
        assert (f["aof_rewrites"], f["rdb_saves"], f["rdb_last_bgsave_status"]) == ("2", "2", "ok")
        assert c.pipeline([("MULTI",), ("SAVE",)])[1].text == b"ERR Command not allowed inside a transaction"


def test_save_points(tmp_path):
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=["--save", "1 10"]) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", i) for i in range(9)])
        let_pass(2.5, "no save may begin")
        assert facts(c)["rdb_saves"] == "0"
        c.call("SET", "one", "more")
        wait_saved(c, 1)
        c.call("CONFIG", "SET", "save", "")
        c.pipeline([("SET", f"k{i}", i) for i in range(90)])
        let_pass(2.5, "no save may begin")
        assert facts(c)["rdb_saves"] == "1"


@pytest.mark.full
def test_a_save_point_gets_its_turn_between_checkpoints(tmp_path):
    args = ["--auto-aof-rewrite-min-size", "1kb"]
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=args) as node, node.client() as c:
        until(lambda: overwrite(c)["aof_rewrites"] != "0")
        c.call("CONFIG", "SET", "save", "1 1")
        until(lambda: int(overwrite(c)["rdb_saves"]) >= 2)
        checkpoints = facts(c)["aof_rewrites"]
        until(lambda: overwrite(c)["aof_rewrites"] != checkpoints)


def test_shutdown_save(tmp_path):
    node = start_moon(shards=2, folder=str(tmp_path), args=["--save", ""])
    c = node.client()
    c.call("SET", "k", "v")
    c.send(encode(["SHUTDOWN", "SAVE"]))
    assert node.process.wait(60) == 0
    with start_oracle(folder=str(tmp_path)) as redis, redis.client() as c:
        assert c.call("GET", "k") == b"v"


def test_without_a_log_a_shutdown_saves_and_a_start_reads(tmp_path):
    for i in range(3):
        node = start_moon(shards=1 + i, folder=str(tmp_path))
        c = node.client()
        assert c.call("INCR", "starts") == i + 1
        c.send(encode(["SHUTDOWN"]))
        assert node.process.wait(60) == 0


def test_without_a_log_a_signal_saves(tmp_path):
    for i, number in enumerate((signal.SIGTERM, signal.SIGINT, signal.SIGTERM)):
        node = start_moon(shards=1 + i, folder=str(tmp_path))
        c = node.client()
        assert c.call("INCR", "starts") == i + 1
        if i == 2:  # The save fails, so the node keeps running until a second signal ends it.
            (tmp_path / f"temp-{node.pid}.rdb").mkdir()
            node.signal(number)
            until(lambda c=c: facts(c)["rdb_last_bgsave_status"] != "ok", pause=0.02)
            until_at_rest(node.pid)
            assert c.call("SET", "writes", "go on") == b"OK"
        node.signal(number)
        assert node.process.wait(60) == 0
    with start_moon(folder=str(tmp_path), args=["--save", ""]) as node, node.client() as c:
        assert c.call("GET", "starts") == b"2"


@pytest.mark.parametrize("shards", usually(3, of=(1, 3)))
def test_a_signal_saves_as_soon_as_clients_are_served(tmp_path, shards):
    """The shards start serving before the main thread knows that they do."""
    late = ["env", f"LD_PRELOAD={build_library('faulty_bell', tmp_path)}", "ASAN_OPTIONS=detect_leaks=0:verify_asan_link_order=0"]
    with start_moon(shards=shards, folder=str(tmp_path), prefix=late) as node:
        assert node.client().call("SET", "k", "answered") == b"OK"
        assert node.stop() == 0
    with start_moon(folder=str(tmp_path), args=["--save", ""]) as node:
        assert node.client().call("GET", "k") == b"answered"


@pytest.mark.parametrize("how", ["signal", "command"])
def test_the_last_dump_has_every_write_that_was_answered(tmp_path, how):
    keys, counted = "abcd", {}

    def count(c, key):
        with pytest.raises(Disconnected):
            while True:
                counted[key] = b"%d" % c.call("INCR", key)
                let_pass(0.001, "paces the load")

    def stop(c):
        until(lambda: len(counted) == len(keys))
        if how == "signal":
            node.signal(signal.SIGTERM)
        else:
            c.send(encode(["BGSAVE"]) + encode(["SHUTDOWN"]))
        try:
            assert node.process.wait(60) == 0
        finally:
            node.kill()

    node = start_moon(shards=3, folder=str(tmp_path))
    together(client_of(node, stop, 60), *[client_of(node, lambda c, key=key: count(c, key), 60) for key in keys])
    with start_moon(folder=str(tmp_path), args=["--save", ""]) as again:
        assert again.client().call("MGET", *counted) == list(counted.values())


def test_what_was_deleted_does_not_come_back_from_a_dump(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        c.call("SET", "k", "v")
        assert c.call("SAVE") == b"OK"
        c.call("FLUSHALL")
        assert c.call("BGREWRITEAOF") == STARTED
        until(lambda: facts(c)["aof_rewrite_in_progress"] == "0")
        node.kill()
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("DBSIZE") == 0
        assert "redis_files_not_read" not in facts(c)


def test_one_that_fails_leaves_the_last_one(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        c.call("SET", "k", "v")
        assert c.call("SAVE") == b"OK"
        size = os.path.getsize(tmp_path / "dump.rdb")
        (tmp_path / f"temp-{node.pid}.rdb").mkdir()
        with pytest.raises(ReplyError, match="nothing was saved"):
            c.call("SAVE")
        assert facts(c)["rdb_last_bgsave_status"] == "err"
        assert os.path.getsize(tmp_path / "dump.rdb") == size
        (tmp_path / f"temp-{node.pid}.rdb").rmdir()
        assert c.call("SAVE") == b"OK"
        assert facts(c)["rdb_last_bgsave_status"] == "ok"
