"""FT.DROPINDEX with DD deletes many keys in slices."""
import struct

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import until

DOCS = 12_000
SCHEMA = ("PREFIX", 1, "d:", "SCHEMA", "t", "TEXT", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")


def fill(c):
    c.pipeline([("HSET", f"d:{i}", "t", f"word w{i}", "v", struct.pack("<2f", i, 0)) for i in range(DOCS)])
    c.pipeline([("SET", "d:string", 1), ("HSET", "other", "t", "word"), ("FT.CREATE", "i", *SCHEMA)])


def drop_a_part(node, c):
    """Returns the connection of a drop that has deleted some keys and is paused."""
    for _ in range(20):
        fill(c)
        dropper = node.client()
        dropper.send(encode(("FT.DROPINDEX", "i", "DD")))
        while c.call("DBSIZE") == DOCS + 2:
            continue
        c.call("CLIENT", "PAUSE", 600_000, "WRITE")
        if c.call("DBSIZE") > DOCS // 2:
            return dropper
        c.call("CLIENT", "UNPAUSE")
        assert dropper.read_raw() == b"+OK\r\n"
        dropper.close()
    raise AssertionError("no other command ran while the keys were deleted")


@pytest.mark.parametrize("shards", [1, 3])
def test_the_reply_comes_when_all_keys_are_gone(shards, tmp_path):
    with start_moon(shards=shards, folder=tmp_path, appendonly="yes") as node, node.client() as c, node.client() as monitor:
        fill(c)
        monitor.call("MONITOR")
        replies = c.pipeline([("HSET", "d:before", "t", "word"), ("FT.DROPINDEX", "i", "DD"), ("HSET", "d:after", "t", "word"), ("DBSIZE",)])
        assert replies == [1, b"OK", 1, 3]
        assert [monitor.read_raw().split(b'"')[1].upper() for _ in range(4)] == [b"HSET", b"FT.DROPINDEX", b"HSET", b"DBSIZE"]
    with start_moon(shards=shards, folder=tmp_path, appendonly="yes") as node, node.client() as c:
        assert (sorted(c.call("KEYS", "*")), c.call("FT._LIST")) == ([b"d:after", b"d:string", b"other"], [])


@pytest.mark.parametrize("shards", [1, 3])
def test_others_are_served_meanwhile_and_keys_that_are_no_documents_stay(shards):
    with start_moon(shards=shards) as node, node.client() as c, drop_a_part(node, c) as dropper:
        replaced = c.call("KEYS", "d:1*")[:20]
        c.pipeline([("CLIENT", "UNPAUSE"), ("MULTI",), *[("SET", key, "no document") for key in replaced], ("EXEC",)])
        assert dropper.read_raw() == b"+OK\r\n"
        assert sorted(c.call("KEYS", "*")) == sorted([*replaced, b"d:string", b"other"])


def test_an_interrupted_drop_leaves_an_index_of_the_remaining_keys():
    with start_moon(shards=2) as node, node.client() as c, drop_a_part(node, c):
        c.call("CLIENT", "KILL", "TYPE", "normal")
        until(lambda: len(c.call("CLIENT", "LIST").splitlines()) == 1)
        c.call("CLIENT", "UNPAUSE")
        assert c.call("FT.SEARCH", "i", "word", "LIMIT", 0, 0, "TIMEOUT", 0) == [c.call("DBSIZE") - 2]
        assert c.pipeline([("FT.DROPINDEX", "i", "DD"), ("DBSIZE",)]) == [b"OK", 2]
