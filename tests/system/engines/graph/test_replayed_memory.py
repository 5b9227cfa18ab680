"""A graph that a start or a replica has built from the WAL counts as data, like one that a query has built."""
import itertools

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.psync import catch_up, follow
from moonlib.server import start_process
from moonlib.watch import used_memory
from moonlib.workspaces import Workspace

LIMIT = 160 << 20


def test_it_counts_toward_maxmemory_after_a_start(tmp_path):
    with start_process(appendonly="yes", folder=str(tmp_path)) as node:
        node.client().call("GRAPH.QUERY", "g", "UNWIND range(1, 100000) AS i CREATE (:A {s: toString(i) + '%s'})" % ("x" * 100))
    with start_process(appendonly="yes", folder=str(tmp_path)) as node:
        c = node.client()
        c.call("CONFIG", "SET", "maxmemory", used_memory(c) // 2)
        assert c.call_raw("SET", "k", 1).startswith(b"-OOM")


@pytest.mark.full
def test_the_graphs_that_one_script_deletes_do_not_pile_up_on_a_replica():
    script = """for i = 1, 20 do
        for l = 1, 20 do redis.call('GRAPH.QUERY', KEYS[1], 'CREATE INDEX FOR (n:L' .. l .. ') ON (n.x)') end
        redis.call('GRAPH.QUERY', KEYS[1], ARGV[1]) redis.call('DEL', KEYS[1]) end"""
    create = "UNWIND range(1, 20000) AS i CREATE (%s {x: i})" % "".join(f":L{i}" for i in range(1, 21))
    with start_process(args=["--busy-reply-threshold", 600_000]) as node, start_process(args=["--maxmemory", "128mb"], prefix=in_container(LIMIT)) as replica:
        follow(replica.client(), node.port)
        node.client().call("EVAL", script, 1, "g", create)
        catch_up(node.client(), replica.client())
        assert peak_bytes(replica) < LIMIT // 2


@pytest.fixture(scope="module", name="dump")
def fixture_dump():
    """4 MB, of a graph that takes 78 MiB with its indexes."""
    labels = [f"L{i}" for i in range(40)]
    with start_process() as source:
        c = source.client()
        c.pipeline([("GRAPH.QUERY", "g", f"CREATE INDEX FOR (n:{label}) ON (n.x)") for label in labels])
        for first in range(0, 75_000, 2500):
            c.call("GRAPH.QUERY", "g", f"UNWIND range({first}, {first + 2499}) AS i CREATE (:{':'.join(labels)} {{x: i}})")
        return c.call("DUMP", "g")


@pytest.mark.full
@pytest.mark.parametrize("around", [[], [("MULTI",), ("EXEC",)], [("TXN", "BEGIN"), ("TXN", "ABORT")]], ids=["alone", "MULTI", "TXN"])
def test_a_tenants_dump_is_built_no_further_than_its_quota_allows(dump, around):
    with start_process(shards=2) as node:
        c = Workspace(node, "BYTES", "40mb").client()
        c.pipeline([("SETRANGE", i, 1_000_000, "x") for i in range(30)])
        replies = c.pipeline_raw([*around[:1], ("RESTORE", "g", 0, dump), *around[1:]])
        assert b"-ERR workspace quota" in b"".join(replies)
        assert c.call("DBSIZE") == 30 and peak_bytes(node) < 90 << 20


@pytest.mark.full
@pytest.mark.parametrize(("maxmemory", "peak"), [("128mb", LIMIT * 15 // 16), (0, LIMIT * 7 // 8)])
def test_nor_further_than_the_process_allows(dump, maxmemory, peak):
    with start_process(shards=2, args=["--maxmemory", maxmemory], prefix=in_container(LIMIT)) as node:
        neighbour, c = Workspace(node, "BYTES", "88mb").client(), Workspace(node, "BYTES", "80mb").client()
        neighbour.pipeline([("SETRANGE", i, 1_000_000, "x") for i in range(80)])
        assert c.call_raw("RESTORE", "g", 0, dump).startswith(b"-OOM")
        assert c.call("DBSIZE") == 0 and neighbour.call("SET", "k", 1) == b"OK" and peak_bytes(node) < peak


@pytest.mark.full
def test_nor_is_one_piece_that_thousands_of_constraints_multiply():
    names = "abcdefghijkl"
    with start_process() as source:
        c = source.client(timeout=120)
        c.call("GRAPH.QUERY", "g", "CREATE (:Other)")
        c.pipeline([("GRAPH.CONSTRAINT", "CREATE", "g", "UNIQUE", "NODE", "A", "PROPERTIES", len(some), *some)
                    for count in range(2, 7) for some in itertools.combinations(names, count)])
        for first in range(0, 4400, 100):
            c.call("GRAPH.QUERY", "g", f"UNWIND range({first}, {first + 99}) AS i CREATE (:A {{{', '.join(f'{name}: i' for name in names)}}})")
        dump = c.call("DUMP", "g")
    with start_process(shards=2, prefix=in_container(LIMIT)) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "56mb").client()
        for key in itertools.takewhile(lambda _: used_memory(admin) < 86 << 20, itertools.count()):
            admin.call("SET", key, b"x" * 250_000)
        assert c.call_raw("RESTORE", "g", 0, dump).startswith(b"-OOM")
        assert c.call("DBSIZE") == 0 and peak_bytes(node) < LIMIT * 7 // 8
