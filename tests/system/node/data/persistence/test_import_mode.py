"""Tests import-mode, in which expired keys stay visible to the tool that copies another server."""
import pytest

from moonlib.front import start_front
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.together import until

KEYS = [f"k{i}" for i in range(20)]


@pytest.mark.parametrize(("start", "shards"), [(start_moon, 1), (start_moon, 4), (start_front, 2)])
def test_the_source_sees_expired_keys(start, shards):
    with start(shards=shards) as node, node.client() as source, node.client() as other:
        with pytest.raises(ReplyError, match="not in import mode"):
            source.call("CLIENT", "IMPORT-SOURCE", "ON")
        source.call("CONFIG", "SET", "import-mode", "yes")
        source.call("CLIENT", "IMPORT-SOURCE", "ON")
        assert b" flags=I " in source.call("CLIENT", "INFO")
        source.pipeline([("SET", key, 1, "PXAT", 1000) for key in KEYS])
        assert other.call("EXISTS", *KEYS) == 0 and other.call("KEYS", "*") == []
        assert source.pipeline([("INCR", key) for key in KEYS]) == [2] * len(KEYS)
        assert source.call("MGET", *KEYS) == [b"2"] * len(KEYS)
        assert len(source.call("KEYS", "*")) == len(KEYS)
        assert source.pipeline([("MULTI",), *(("INCR", key) for key in KEYS), ("EXEC",)])[-1] == [3] * len(KEYS)
        assert source.call("EVAL", "return redis.call('MGET', unpack(KEYS))", len(KEYS), *KEYS) == [b"3"] * len(KEYS)
        assert source.pipeline([("TXN", "BEGIN"), *(("DECR", key) for key in KEYS)])[1:] == [2] * len(KEYS)
        assert source.call("TXN", "COMMIT") == b"OK" and source.call("MGET", *KEYS) == [b"2"] * len(KEYS)
        assert other.pipeline([("TXN", "BEGIN"), ("EXISTS", *KEYS), ("TXN", "COMMIT")]) == [b"OK", 0, b"OK"]
        assert source.call("RENAME", "k1", "k2") == b"OK" and source.call("GET", "k2") == b"2"
        assert source.pipeline([("CLIENT", "IMPORT-SOURCE", "OFF"), ("EXISTS", *KEYS), ("CLIENT", "IMPORT-SOURCE", "ON")])[1] == 0
        assert source.call("PTTL", "k0") == 0
        assert source.call("PERSIST", "k0") == 1
        other.call("CONFIG", "SET", "import-mode", "no")
        until(lambda: other.call("DBSIZE") == 1)
        assert other.call("GET", "k0") == b"2"


@pytest.mark.parametrize(("start", "shards"), [(start_moon, 4), (start_front, 2)])
def test_the_option_is_switched_inside_a_txn(start, shards):
    on, off = ("CLIENT", "IMPORT-SOURCE", "ON"), ("CLIENT", "IMPORT-SOURCE", "OFF")
    with start(shards=shards) as node, node.client() as c:
        c.call("CONFIG", "SET", "import-mode", "yes")
        c.pipeline([on, *(("SET", key, 1, "PXAT", 1000) for key in KEYS), off])
        replies = c.pipeline([("TXN", "BEGIN"), on, ("EXISTS", *KEYS), on, *(("INCR", key) for key in KEYS), off, ("TXN", "COMMIT")])
        assert replies == [b"OK", b"OK", len(KEYS), b"OK", *[2] * len(KEYS), b"OK", b"OK"]
        assert c.pipeline([on, ("TXN", "BEGIN"), off, ("EXISTS", *KEYS), ("TXN", "COMMIT")])[3:] == [0, b"OK"]
        for key in KEYS:
            assert c.pipeline([on, ("TXN", "BEGIN"), ("INCR", key), off]) == [b"OK", b"OK", 3, b"OK"]
            with pytest.raises(ReplyError, match="IMPORT-SOURCE was switched"):
                c.call("INCR", key)
            with pytest.raises(ReplyError, match="EXECABORT"):
                c.call("TXN", "COMMIT")
        assert c.pipeline([on, ("MGET", *KEYS)])[1] == [b"2"] * len(KEYS)


@pytest.mark.parametrize("start", [start_moon, start_front])
def test_the_source_changes_large_expired_values_in_transactions(start):
    with start(shards=2, args=["--import-mode", "yes"]) as node, node.client() as source:
        source.call("CLIENT", "IMPORT-SOURCE", "ON")
        source.pipeline([("RPUSH", key, *range(20000)) for key in KEYS[:6]])
        changes = [words for key in KEYS[:6] for words in (("PEXPIREAT", key, 1000), ("RPUSH", key, "x"))]
        assert source.pipeline([("TXN", "BEGIN"), *changes, ("TXN", "COMMIT")]) == [b"OK", *[1, 20001] * 6, b"OK"]
        assert source.pipeline([("MULTI",), *changes, ("EXEC",)])[-1] == [1, 20002] * 6
        assert source.call("EVAL", "for _, key in ipairs(KEYS) do redis.call('RPOP', key) end", 6, *KEYS[:6]) is None
        assert source.pipeline([("LLEN", key) for key in KEYS[:6]]) == [20001] * 6
