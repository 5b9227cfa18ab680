"""An index without documents is charged what it takes, and fits on every member of a cluster."""
import itertools
import re

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.workspaces import Workspace

FILTER = ("FILTER", "||".join(['@t=="a"'] * 100), "SCHEMA", "t", "TEXT")
SHAPES = {
    "filter": FILTER,
    "prefixes": ("PREFIX", 50, *(f"{i:0400}" for i in range(50)), "SCHEMA", "t", "TEXT"),
    "paths": ("ON", "JSON", "SCHEMA", *(word for i in range(100) for word in (f"$.a{i}", "TAG"))),
}


def create_until_refused(client, shape):
    return next(reply for name in itertools.count() if (reply := client.call_raw("FT.CREATE", name, *shape)) != b"+OK\r\n")


def used(node):
    with node.client() as c:
        return int(re.search(rb"used_memory:(\d+)", c.call("INFO", "memory"))[1])


@pytest.mark.parametrize("shape", SHAPES)
def test_empty_indexes_take_what_they_are_charged(shape):
    with start_process(shards=2) as node:
        tenant, before = Workspace(node, "BYTES", "8mb"), used(node)
        assert b"quota" in create_until_refused(tenant.client(), SHAPES[shape])
        assert used(node) - before == pytest.approx(tenant.info()["bytes"], rel=0.12)


def test_an_index_is_judged_as_it_is_parsed():
    with start_process(shards=4) as node:
        tenant = Workspace(node, "BYTES", "64kb")
        assert b"quota" in tenant.client().call_raw("FT.CREATE", "i", *FILTER)
        assert tenant.info()["bytes"] == 0


def test_definitions_stay_within_what_a_member_with_a_full_quota_can_take():
    with start_cluster(2, args=["--maxmemory", "32mb"], shards=2) as cluster:
        tenant, neighbour = (Workspace(cluster.nodes[0], "BYTES", "12mb") for _ in range(2))
        assert create_until_refused(tenant.client(), FILTER).startswith(b"-OOM the definitions")
        assert 1 << 20 < tenant.info()["bytes"] / len(cluster.nodes) < 2 << 20
        assert neighbour.client().call_raw("FT.CREATE", "i", *FILTER) == b"+OK\r\n"


WORDS = [f"{i:0100}" for i in range(1000)]
UNDONE = {
    "words": (60, lambda _: [("FT.DICTADD", "d", *WORDS), ("FT.DICTDEL", "d", *WORDS)]),
    "rules": (1000, lambda i: [("TEMPORAL.RETAIN", f"{i:04000}", ms) for ms in (1000, 0)]),
}


@pytest.mark.parametrize("kind", ["words", pytest.param("rules", marks=pytest.mark.full)])
def test_a_small_member_keeps_little_of_past_definitions(kind):
    rounds, changes = UNDONE[kind]
    with start_cluster(1, prefix=in_container(160 << 20), shards=2) as cluster:
        node = cluster.nodes[0]
        c = Workspace(node).client()
        for i in range(rounds):
            for change in changes(i):
                c.call(*change)
        assert int(re.search(r"resident_system:(\d+)", node.text("INFO", "memory"))[1]) < 8 << 20


def test_a_rule_under_a_quota_has_a_short_prefix():
    with start_process() as node:
        c = Workspace(node, "BYTES", "32kb").client()
        assert c.call("TEMPORAL.RETAIN", "x" * 256, 1000) == b"OK"
        assert b"at most 256 bytes" in c.call_raw("TEMPORAL.RETAIN", "x" * 257, 1000)
        assert b"wrong number" in c.call_raw("TEMPORAL.RETAIN")


@pytest.mark.parametrize("removal", [("FT.DICTDEL", "d", *["gone"] * 100_000, *range(100_000)), ("TEMPORAL.RETAIN", bytes(2 << 20), 0)], ids=["words", "a rule"])
def test_what_a_removal_does_not_find_goes_into_no_wal(removal, tmp_path):
    """Every shard would buffer a copy of the request."""
    def wal_bytes():
        return sum(len(path.read_bytes().rstrip(b"\0")) for path in tmp_path.rglob("log-*") if path.is_file())

    with start_process(shards=4, appendonly="yes", folder=tmp_path, args=["--appendfsync", "always"]) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.call("FT.DICTADD", "d", "kept", "gone")
        assert c.call(*removal) in (1, b"OK")
        words = c.call("FT.DICTDUMP", "d")
        assert b"kept" in words and 0 < wal_bytes() < 1 << 20
    with start_process(shards=2, appendonly="yes", folder=tmp_path) as node:
        assert tenant.client(node).call("FT.DICTDUMP", "d") == words


LARGE = {
    "words": ("FT.DICTADD", "d", *range(260_000)),
    "synonyms": ("FT.SYNUPDATE", "first", "g", *(f"{i:0100}" for i in range(30_000))),
    "stop words": ("FT.CREATE", "i", "STOPWORDS", 90_000, *range(90_000), "SCHEMA", "t", "TEXT"),
    "prefixes": ("FT.CREATE", "i", "PREFIX", 3000, *(f"{i:01000}" for i in range(3000)), "SCHEMA", "t", "TEXT"),
}


@pytest.mark.parametrize("kind", LARGE)
def test_one_definition_is_refused_if_the_process_cannot_hold_it_on_every_shard(kind):
    with start_process(shards=16, appendonly="yes", prefix=in_container(160 << 20)) as node:
        c = Workspace(node, "BYTES", "1gb").client()
        c.call("FT.CREATE", "first", "SCHEMA", "t", "TEXT")
        assert b"on each of its shards" in c.call_raw(*LARGE[kind])
        assert peak_bytes(node) < 80 << 20
        assert c.call("FT.DICTADD", "d", *range(10_000)) == 10_000
