"""Tests a node whose disk fills up in the middle of a large script. See "When the disk fills up during a write" in docs/guarantees.md."""
import pytest

from moonlib import psync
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
