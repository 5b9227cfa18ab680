"""Tests a node whose disk fills up in the middle of a large script. Its reply waits, and then becomes IOERR."""
import pytest

from moonlib import psync
from moonlib.pair import DEBUG, Pair
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.slots import key_on
from moonlib.together import until
from system.node.data.persistence.test_disk_faults import UNKNOWN, fill, fixture_small_disk, until_prepared  # noqa: F401 (fixture)
from system.shard.exec.test_large_transactions import LARGE, MIB, PIECES, WAYS, WRITE_KEYS, keys_mostly_on, lengths


@pytest.mark.full
@pytest.mark.parametrize("fsync", ["everysec", "always"])
@pytest.mark.parametrize("shards", [1, 2])
def test_nobody_hangs_behind_a_script_that_has_filled_the_disk(small_disk, shards, fsync):
    """Under `always`, nobody reads what it has written. No reply acknowledges a write."""
    disk = small_disk((PIECES + 200) * MIB)
    options = {"folder": str(disk), "appendonly": "yes", "args": [*LARGE, "--appendfsync", fsync]}
    keys, old = keys_mostly_on("t"), [key_on(shard, shards) for shard in range(shards)]
    with start_moon(shards=shards, **options) as node:
        writer, listener = node.client(), node.client()
        writer.call("FT.CREATE", "index", "PREFIX", 1, "none:", "SCHEMA", "n", "NUMERIC")
        writer.call("MSET", *(word for key in old for word in (key, "old")))
        until_prepared(node, shards)
        fill(disk, MIB)
        writer.send(encode(WAYS["script"](keys)[0]))
        assert writer.read_raw() == UNKNOWN
        until(lambda: writer.call_raw("GET", keys[0]) == UNKNOWN if fsync == "always" else writer.call_raw("STRLEN", keys[0]) != UNKNOWN)
        listener.call("SUBSCRIBE", "news")
        for c in [writer, *(node.client() for _ in range(2 * shards))]:
            assert c.call("PING") == b"PONG" and psync.info(c, "persistence")["aof_last_write_status"] == "err"
            assert [c.call("GET", key) for key in old] == [b"old"] * shards
            for write in ("SET", keys[0], 1), ("MSET", *(word for key in old for word in (key, 1))), ("EVAL", WRITE_KEYS, 1, keys[0]):
                assert c.call_raw(*write).startswith(b"-MISCONF"), write
            assert "MISCONF" in str(c.pipeline([("MULTI",), ("SET", keys[0], 1), ("EXEC",)]))
            if fsync == "always":
                assert c.call_raw("STRLEN", keys[0]) == UNKNOWN
                continue
            assert c.call("STRLEN", keys[0]) == MIB and c.call("MGET", *old) == [b"old"] * shards
            assert c.call("DBSIZE") == len(keys) + shards and len(c.call("KEYS", "*")) == len(keys) + shards and c.call("SCAN", 0)
            assert c.call("FT.SEARCH", "index", "*") == [0]
            assert c.call("PUBLISH", "news", "hello") == 1 and b"hello" in listener.read_raw()
        (disk / "ballast").unlink()
        until(lambda: writer.call_raw("SET", keys[0] + "after", 1) == b"+OK\r\n", pause=0.05)
        node.kill()
    with start_moon(**options) as node:
        assert lengths(node.client(), keys) == {MIB}


@pytest.mark.heavy
@pytest.mark.parametrize("ending, lending", [("room", "yes"), ("kill", "no"), pytest.param("stop", "yes", marks=pytest.mark.full)])
def test_no_shard_shows_its_part_while_another_part_lacks_room(small_disk, ending, lending):
    disk = small_disk((PIECES + 200) * MIB)
    options = {"folder": str(disk), "appendonly": "yes", "args": [*LARGE, *DEBUG, "--appendfsync", "always", "--shard-lending", lending]}
    with start_moon(shards=2, **options) as node:
        pair = Pair(node)
        writer, readers = pair.on(1), [pair.on(0), pair.on(1)]
        keys = [pair.b, *(f"{{{pair.a}}}{i}" for i in range(PIECES))]
        writer.call("MSET", pair.b, "old", pair.b2, "old")
        until_prepared(node, 2)
        fill(disk, MIB)
        assert writer.call_raw(*WAYS["script"](keys)[0]) == UNKNOWN
        for c in readers:
            for read in ("STRLEN", pair.b), ("EXISTS", pair.b, pair.b2), ("EVAL_RO", "return redis.call('STRLEN', KEYS[1])", 1, pair.b):
                assert c.call_raw(*read) == UNKNOWN, read
            assert [c.call_raw(*words) for words in (["MULTI"], ["STRLEN", pair.b], ["EXEC"])][-1] == UNKNOWN
            assert c.call("PING") == b"PONG" and psync.info(c, "persistence")["aof_last_write_status"] == "err"
            assert c.call("GET", pair.b2) == b"old"
            for write in ("APPEND", pair.b, 1), ("SET", pair.b2, 1), ("MSET", pair.a, 1, pair.b, 1):
                assert c.call_raw(*write).startswith(b"-MISCONF"), write
        if ending == "room":
            (disk / "ballast").unlink()
            until(lambda: all(c.call_raw("STRLEN", pair.b) == b":%d\r\n" % MIB for c in readers), pause=0.05)
        if ending == "stop":
            assert node.stop() == 0
        node.kill()
    (disk / "ballast").unlink(missing_ok=True)
    with start_moon(**options) as node:
        assert lengths(node.client(), keys) == ({MIB} if ending == "room" else {0, len("old")})
