"""The links of the vector graph are restored from a checkpoint, a dump and a full sync, and never bring back stale data."""
import random
import shutil
import struct
from pathlib import Path

import pytest

from moonlib.contents import pairs_of
from moonlib.psync import follow, info
from moonlib.server import ROOT, start_moon
from moonlib.setups import usually
from moonlib.together import until

DOCS = 5000
FIXTURES = Path(ROOT) / "tests/fixtures"


def vector(seed):
    r = random.Random(seed)
    return struct.pack("<4f", *[r.random() for _ in range(4)])


def fill(c, docs=DOCS):
    c.call("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 10, "TYPE", "FLOAT32", "DIM", 4, "DISTANCE_METRIC", "L2", "M", 4, "EF_CONSTRUCTION", 30)
    c.pipeline([("HSET", i, "v", vector(i)) for i in range(docs)])
    c.call("FT.COMPACT", "i")


def restored(c):
    return pairs_of(pairs_of(c.call("FT.INFO", "i"))["field statistics"][0])["restored_vectors"]


def nearest(c, seeds):
    return [int(reply[1]) for reply in c.pipeline([("FT.SEARCH", "i", "*=>[KNN 1 @v $q]", "NOCONTENT", "PARAMS", 2, "q", vector(s)) for s in seeds])]


def checkpoint(c):
    c.call("BGREWRITEAOF")
    until(lambda: info(c, "persistence")["aof_rewrite_in_progress"] == "0" == info(c, "persistence")["aof_rewrite_scheduled"])


@pytest.mark.parametrize("shards", usually(2, 5, of=[2, 1, 5]))
def test_after_a_restart(tmp_path, shards):
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        fill(c)
        checkpoint(c)
        c.pipeline([("HSET", i, "v", vector(f"new{i}")) for i in range(50)] + [("DEL", i) for i in range(50, 100)])
    with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        for _ in ("at once", "with links"):
            assert nearest(c, [f"new{i}" for i in range(50)] + [*range(100, DOCS, 70)]) == [*range(50), *range(100, DOCS, 70)]
            assert not set(nearest(c, range(50, 100))) & set(range(50, 100))
            until(lambda: restored(c) >= DOCS - 200)
            c.call("FT.COMPACT", "i")


def test_with_a_full_sync():
    with start_moon(shards=2) as node, node.client() as c, start_moon(shards=3) as other, other.client() as replica:
        fill(c, 2500)
        replica.call("SET", "old", "data")
        follow(replica, node.port)
        until(lambda: restored(replica) == 2500)
        assert nearest(replica, range(0, 2500, 50)) == [*range(0, 2500, 50)]


@pytest.mark.parametrize("version, shards", [(1, 1), (1, 3), (2, 1), (2, 3)])
def test_an_old_dump(tmp_path, version, shards):
    shutil.copy(FIXTURES / f"vector-graphs-v{version}/dump.rdb", tmp_path)
    with start_moon(shards=shards, folder=str(tmp_path)) as node, node.client() as c:
        until(lambda: restored(c) == 2100)
        assert nearest(c, range(0, 2100, 50)) == [*range(0, 2100, 50)]
