"""A graph that a start or a replica has built from the WAL counts as data, like one that a query has built."""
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


@pytest.mark.full
def test_a_tenants_dump_whose_indexes_do_not_fit_is_refused_while_it_is_built():
    labels = [f"L{i}" for i in range(40)]
    with start_process() as source:
        c = source.client()
        c.pipeline([("GRAPH.QUERY", "g", f"CREATE INDEX FOR (n:{label}) ON (n.x)") for label in labels])
        for first in range(0, 75_000, 2500):
            c.call("GRAPH.QUERY", "g", f"UNWIND range({first}, {first + 2499}) AS i CREATE (:{':'.join(labels)} {{x: i}})")
        dump = c.call("DUMP", "g")
    with start_process(shards=2, args=["--maxmemory", "128mb"], prefix=in_container(LIMIT)) as node:
        neighbour, c = Workspace(node, "BYTES", "88mb").client(), Workspace(node, "BYTES", "40mb").client()
        neighbour.pipeline([("SETRANGE", i, 1_000_000, "x") for i in range(80)])
        assert c.call_raw("RESTORE", "g", 0, dump).startswith(b"-OOM")
        assert c.call("DBSIZE") == 0 and neighbour.call("SET", "k", 1) == b"OK" and peak_bytes(node) < LIMIT * 15 // 16
