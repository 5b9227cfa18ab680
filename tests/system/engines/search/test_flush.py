"""A flush drops the indexes of its databases on every shard and every copy, and only those."""
import pytest

from moonlib.cluster import start_cluster
from moonlib.psync import follow
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import refusal


def create(c, name, *options):
    c.call("FT.CREATE", name, *options, "SCHEMA", "t", "TEXT")


def names(c, db=0):
    c.call("SELECT", db)
    return sorted(c.call("FT._LIST"))


@pytest.mark.parametrize("shards", [1, 4])
def test_a_flush_drops_indexes_on_all_copies(tmp_path, shards):
    def check(copy):
        assert names(copy, 1) == [] and names(copy) == [b"other", b"past"]
        assert copy.call("FT.SEARCH", "other", "@n:[1 1]", "NOCONTENT") == [1, b"b"]
        assert "could not open dict" in refusal(copy, "FT.DICTDUMP", "words")

    with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        with start_moon(shards=3) as replica, replica.client() as r:
            create(c, "early")
            c.call("HSET", "a", "t", "moon")
            follow(r, node.port)
            assert names(r) == [b"early"]
            c.call("FT.ALIASADD", "other", "early")
            create(c, "past", "PREFIX", 1, "p:", "TEMPORAL", "RETAIN", 60000)
            c.call("FT.DICTADD", "words", *range(100))
            c.call("SELECT", 1)
            create(c, "far")
            c.call("FLUSHDB")
            assert names(c, 1) == [] and names(c) == [b"early", b"past"]
            assert len(c.call("FT.DICTDUMP", "words")) == 100
            c.pipeline([("MULTI",), ("FLUSHALL",), ("FT.CREATE", "other", "SCHEMA", "n", "NUMERIC"), ("HSET", "b", "n", 1), ("EXEC",)])
            until(lambda: r.call("EXISTS", "b"))
            check(c)
            check(r)
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        check(c)


def test_a_setting_keeps_indexes():
    with start_moon(shards=2, args=["--search-flush-drops-indexes", "no"]) as node, node.client() as c:
        create(c, "i")
        c.call("HSET", "a", "t", "moon")
        c.call("FLUSHALL")
        c.call("HSET", "b", "t", "moon")
        assert c.call("FT.SEARCH", "i", "moon", "NOCONTENT") == [1, b"b"]


def test_the_flush_of_one_group_leaves_the_indexes_of_all():
    with start_cluster(primaries=2, replicas=0, shards=1) as cluster:
        cluster.primaries[0].call("FT.CREATE", "kept", "SCHEMA", "t", "TEXT")
        cluster.primaries[0].call("FLUSHALL")
        assert [node.call("FT._LIST") for node in cluster.nodes] == [[b"kept"]] * 2
