"""History under maxmemory, quotas and disk offload."""
import random
import time

import pytest

from moonlib.offload import ON, chill, number
from moonlib.server import start_moon, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace, refusal

DAY = 86400000
VALUE = random.Random(1).randbytes(50000)


def first_error(c, commands):
    return next((reply.decode() for words in commands if (reply := c.call_raw(*words)).startswith(b"-")), "")


def test_full_memory_refuses_writes_and_evicts_no_retained_key():
    with start_moon(args=["--maxmemory-policy", "allkeys-lru"]) as node:
        c, kept = node.client(timeout=120), [f"k{n}" for n in range(20)]
        c.pipeline([("TEMPORAL.RETAIN", "k", DAY), *[("SET", key, VALUE) for key in kept]])
        c.call("CONFIG", "SET", "maxmemory", number(c, "used_memory") + (1 << 20))
        assert "OOM" in first_error(c, [("SET", "k0", VALUE)] * 1000)
        assert c.call("EXISTS", *kept) == len(kept)
        assert "TEMPORAL.RETAIN" in first_error(c, [("RENAME", "k0", "k"), ("RENAME", "k", "k0")] * 500)
        assert c.call("DEL", "k1") == 1
        c.call("TEMPORAL.RETAIN", "k", 0)
        until(lambda: not first_error(c, [("SET", "k0", 1)]))


def test_history_counts_towards_a_quota(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node:
        space = Workspace(node, "SPREAD", "BYTES", 300000)
        c, renames = space.client(), [("RENAME", "a", "b"), ("RENAME", "b", "a")]
        for way in [renames, [("TXN", "BEGIN"), *renames, ("TXN", "COMMIT")], [("SET", "a", VALUE)]]:
            c.pipeline([("TXN", "ABORT"), ("TEMPORAL.RETAIN", "", 0), ("DEL", "a", "b")])
            until(lambda: space.info()["bytes"] == 0)
            c.pipeline([("TEMPORAL.RETAIN", "", DAY), ("SET", "a", VALUE)])
            assert "Shorten TEMPORAL.RETAIN" in first_error(c, way * 10)
        assert "quota" in refusal(c, "EXPIRE", "a", DAY)
        node.kill()
    with start_moon(shards=3, folder=str(tmp_path), appendonly="yes") as node:
        assert "quota" in refusal(space.client(node), "SET", "a", VALUE)


def test_rules_are_limited():
    with start_moon(shards=2) as node:
        admin, c, index = node.client(timeout=120), Workspace(node).client(), ("TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
        assert "shorter" in refusal(c, "TEMPORAL.RETAIN", "k" * 5000, DAY)
        c.call("FT.CREATE", "ix", "PREFIX", 64, *range(64), *index)
        assert "too many" in refusal(c, "TEMPORAL.RETAIN", "k", DAY) and "too many" in refusal(c, "FT.CREATE", "more", *index)
        assert c.call("FT.ALTER", "ix", "SCHEMA", "ADD", "u", "TEXT") == admin.call("TEMPORAL.RETAIN", "k", DAY) == b"OK"


@pytest.fixture(name="c")
def fixture_client_with_offload():
    with start_moon(shards=2, args=ON) as node:
        c = node.client(timeout=120)
        c.call("FT.CONFIG", "SET", "TIMEOUT", 0)
        yield c


def test_values_on_disk_have_a_past(c):
    changes = ["DEL #", "SET # new", "HSET # t new", "PEXPIRE # 1", "RENAME # other", "MOVE # 1", "TYPE #"]
    keys, fields = range(len(changes)), [b"t", b"old " * 500]
    c.pipeline([("HSET", key, *fields) for key in keys])
    c.call("FT.CREATE", "ix", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
    chill(c, *keys)
    ms = c.call("TEMPORAL.SNAPSHOT_AT")
    assert not first_error(c, [change.replace("#", str(key)).split() for key, change in enumerate(changes)])
    chill(c, 2, 6)
    assert c.call("FT.SEARCH", "ix", "old", "AS_OF", ms)[0] == len(keys)
    chill(c, 2, 6)
    c.call("FLUSHALL")
    assert c.pipeline([("TEMPORAL.GET", key, "AS_OF", ms) for key in keys]) == [fields] * len(keys)


def test_a_disk_full_of_values_is_not_copied_into_memory(c):
    limit = number(c, "used_memory") + (8 << 20)
    keys = range(limit // len(VALUE))
    c.pipeline([("HSET", key, "t", "old", "f", VALUE) for key in keys])
    c.call("FT.CREATE", "ix", "TEMPORAL", "RETAIN", DAY, "SCHEMA", "t", "TEXT")
    c.call("CONFIG", "SET", "maxmemory", limit)
    assert "half of maxmemory" in refusal(c, "FT.SEARCH", "ix", "old", "AS_OF", c.call("TEMPORAL.SNAPSHOT_AT"))
    for command in ["FLUSHALL", "FLUSHDB", "SWAPDB 1 0"]:
        assert "TEMPORAL.RULES" in refusal(c, *command.split())
    assert "TEMPORAL.RULES" in refusal(c, "EVAL", "return redis.call('FLUSHALL')", 0)
    assert c.pipeline([("DBSIZE",), ("SWAPDB", 1, 2), ("FT.DROPINDEX", "ix"), ("FLUSHALL",)]) == [len(keys), b"OK", b"OK", b"OK"]


def store_on_disk(admin, space, keys):
    with space.client() as tenant:
        for key in keys:
            tenant.call("HSET", key, "f", "x" * 700_000)
            chill(admin, space.prefix + b"%d" % key)


def test_expired_values_whose_history_does_not_fit_are_seldom_read():
    with start_process(shards=1, args=ON) as node:
        admin, space, keys = node.client(), Workspace(node, "BYTES", "4mb"), range(60)
        tenant = space.client()
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        store_on_disk(admin, space, keys)
        tenant.pipeline([("MULTI",), *[("PEXPIRE", key, 1) for key in keys], ("TEMPORAL.RETAIN", "", DAY), ("EXEC",)])
        start, loads = time.monotonic(), number(admin, "offload_blocking_loads")
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        let_pass(2, "expiry tries again and again")
        loads, expired = number(admin, "offload_blocking_loads") - loads, len(keys) - space.info()["keys"]
        assert 0 < expired < len(keys)
        assert loads <= 2 * expired + 2 + time.monotonic() - start
        space.quota("BYTES", "100mb")
        until(lambda: space.info()["keys"] == 0)


@pytest.mark.parametrize("removal", ["FT.DROPINDEX # DD", "MULTI; DEL # none; EXEC"])
def test_values_that_were_loaded_become_no_more_history_than_the_quota_allows(removal):
    with start_process(shards=1, args=ON) as node:
        admin, space, keys = node.client(), Workspace(node, "BYTES", "4mb"), range(10, 50)
        tenant = space.client()
        tenant.pipeline([("FT.CREATE", key, "PREFIX", 1, key, "SCHEMA", "n", "NUMERIC") for key in keys])
        store_on_disk(admin, space, keys)
        tenant.call("TEMPORAL.RETAIN", "", DAY)
        admin.call("CONFIG", "SET", "disk-offload-memory-percent", 95)
        for key in keys:
            tenant.pipeline([("HSTRLEN", key, "f"), *map(str.split, removal.replace("#", str(key)).split(";"))])
        assert 0 < (len(keys) - space.info()["keys"]) * 700_000 <= 14 << 20


def test_a_read_of_several_keys_loads_none_that_has_expired():
    with start_process(shards=1, args=ON) as node:
        admin, space, keys = node.client(), Workspace(node, "BYTES", "4mb"), range(3)
        tenant = space.client()
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        store_on_disk(admin, space, keys)
        tenant.pipeline([("PEXPIRE", key, 1) for key in keys])
        let_pass(0.01, "the keys expire")
        assert tenant.call("MGET", *keys) == [None] * 3
        assert number(admin, "offload_blocking_loads") == 0
