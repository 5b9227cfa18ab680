"""Tests DEBUG OBJECT and DEBUG DIGEST-VALUE. Their output is specific to each server (addresses, digests), so the tests compare how each
server's results relate to each other."""
import pytest

import generators
from moonlib.server import start_moon

DRAWN = 2500
KEYS = [f"{{t}}{kind}{n}" for kind in "shltzn" for n in (1, 2, 3)]


def filled(*clients):
    """Writes the same data to all the servers, with some values under two keys."""
    names = [name for name in generators.GENERATORS if name in {
        "SET", "HSET", "RPUSH", "LPUSH", "SADD", "ZADD", "LPOP", "SREM", "HDEL", "ZREM", "COPY", "RENAME", "APPEND", "INCR"}]
    commands = generators.draw_sequence("debug", DRAWN, names)
    for client in clients:
        client.call("FLUSHALL")
        client.pipeline_raw(commands)
        client.pipeline_raw([["COPY", key, "{t}copy of " + key, "REPLACE"] for key in KEYS])
        client.call("PEXPIREAT", "{t}copy of {t}s1", 4102444800000)


@pytest.mark.parametrize("shards", [1, 4])
def test_digests_are_equal_where_the_reference_s_are(oracle, moons, shards):
    with oracle.client() as o, moons.get(shards).client() as m:
        filled(o, m)
        keys = [key.decode() for key in sorted(o.call("KEYS", "*"))] + ["absent"]
        theirs, ours = (client.call("DEBUG", "DIGEST-VALUE", *keys) for client in (o, m))
    assert len(keys) > 40
    assert ours[-1] == theirs[-1] == b"0" * 40
    assert all(len(digest) == 40 for digest in ours)
    alike = [(a, b) for a in range(len(keys)) for b in range(a) if (theirs[a] == theirs[b]) != (ours[a] == ours[b])]
    assert not alike, [(keys[a], keys[b]) for a, b in alike]
    assert len(set(ours)) < len(ours), "no two equal: the test shows nothing"


@pytest.mark.parametrize("shards", [1, 4])
def test_object_agrees_with_object_encoding(oracle, moons, shards):
    with oracle.client() as o, moons.get(shards).client() as m:
        filled(o, m)
        for key in m.call("KEYS", "*"):
            said = dict(word.split(b":", 1) for word in m.call("DEBUG", "OBJECT", key).split()[1:])
            assert said[b"encoding"] == m.call("OBJECT", "ENCODING", key)
            assert int(said[b"serializedlength"]) > 0
            assert int(said[b"lru_seconds_idle"]) < 60
        for wrong in (["absent"], [], ["a", "b"]):
            assert m.call_raw("DEBUG", "OBJECT", *wrong)[:4] == o.call_raw("DEBUG", "OBJECT", *wrong)[:4]
        assert m.call_raw("DEBUG", "OBJECT", "absent") == o.call_raw("DEBUG", "OBJECT", "absent")


POPULATE = ["3", "5 p 20", "7 p", "2 q 3", "1 a 0", "0 none", "2000 many 9", "abc", "-1", "1 a b", "1 a -1", "1 a 4 5"]


@pytest.mark.parametrize("shards", [1, 4])
def test_populate(oracle, shards):
    """DEBUG POPULATE creates the same keys on both servers and keeps an existing key. The new keys are also in the WAL."""
    with start_moon(shards=shards, appendonly="yes", args=["--enable-debug-command", "yes"]) as moon, oracle.client() as o, moon.client() as m:
        for client in (o, m):
            client.call("FLUSHALL")
            client.call("SET", "p:1", "as it was")
        for words in POPULATE:
            assert m.call_raw("DEBUG", "POPULATE", *words.split()) == o.call_raw("DEBUG", "POPULATE", *words.split()), words
        keys = sorted(o.call("KEYS", "*"))
        assert len(keys) == 2013 and keys == sorted(m.call("KEYS", "*"))
        assert m.call("MGET", *keys) == o.call("MGET", *keys)
        assert m.call("DEBUG", "LOADAOF") == b"OK"
        assert m.call("MGET", *keys) == o.call("MGET", *keys)


@pytest.mark.parametrize("shards", [1, 4])
def test_reload_options(oracle, moons, shards):
    """The saved data equals the current data, so MERGE replaces each key by itself. Without MERGE, redis-server would crash on NOFLUSH."""
    with oracle.client() as o, moons.get(shards).client() as m:
        filled(o, m)
        digest = m.call("DEBUG", "DIGEST")
        for words in ("WHAT", "MERGE WHAT", "MERGE NOFLUSH", "noflush merge"):
            assert m.call_raw("DEBUG", "RELOAD", *words.split()) == o.call_raw("DEBUG", "RELOAD", *words.split()), words
        assert m.call_raw("DEBUG", "RELOAD", "NOFLUSH").startswith(b"-ERR Error trying to load")
        assert m.call_raw("DEBUG", "RELOAD", "NOSAVE").startswith(b"-ERR DEBUG RELOAD NOSAVE is not there yet")
        assert m.call("DEBUG", "DIGEST") == digest
        m.call("FLUSHALL")
        assert m.call("DEBUG", "RELOAD", "NOFLUSH") == b"OK"
