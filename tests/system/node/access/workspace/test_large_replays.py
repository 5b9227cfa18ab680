"""A start or a replica cannot refuse a large value, so it has the room before it takes one."""
import contextlib
import os

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.psync import follow, info
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
LIMIT = 160 << 20
OFFLOAD = ("--disk-offload", "yes", "--disk-offload-memory-percent", 95)
LARGE = {"string": lambda key: ("SETRANGE", key, 55 << 20, "x"), "sketch": lambda key: ("CMS.INITBYDIM", key, 14_000_000, 1)}


@contextlib.contextmanager
def within_limit(*args, **options):
    with start_process(args=["--maxmemory", "128mb", *args], prefix=in_container(LIMIT), shards=4, appendonly="yes", **options) as node:
        yield node
        assert peak_bytes(node) < LIMIT


def fill(node):
    with node.client() as c:
        for key in range(700):
            c.call("SET", key, os.urandom(258_000))


@pytest.mark.parametrize("kind", LARGE)
def test_a_start_offloads_before_a_large_value(kind, tmp_path):
    with start_process(shards=4, appendonly="yes", folder=tmp_path, args=["--auto-aof-rewrite-percentage", 0]) as node:
        fill(node)
        Workspace(node, "BYTES", "70mb").client().call(*LARGE[kind]("k"))
    with within_limit(*OFFLOAD, folder=tmp_path) as node:
        assert node.client().call("DBSIZE") == 701


def test_a_start_does_not_replay_together_the_sketches_that_followed_each_other(tmp_path):
    with within_limit(folder=tmp_path) as node:
        c = Workspace(node, "SPREAD", "BYTES", "70mb").client()
        for tag in "abcd":
            c.call(*LARGE["sketch"](f"{{{tag}}}"))
            let_pass(0.05, "the deletion gets a later timestamp")
            c.call("DEL", f"{{{tag}}}")
            let_pass(0.3, "the value is freed in the background")
    with within_limit(folder=tmp_path) as node:
        assert node.client().call("DBSIZE") == 0


def test_a_replica_that_offloads_can_save_and_change_a_large_value():
    with within_limit(*OFFLOAD) as primary, within_limit(*OFFLOAD) as replica:
        c, admin = Workspace(primary, "SPREAD", "BYTES", "70mb").client(), replica.client()
        c.call(*LARGE["string"]("{3560}"))  # That is the first slot, so it arrives early.
        fill(primary)
        follow(admin, primary.port)
        until(lambda: admin.call_raw("BGREWRITEAOF").startswith(b"+"))
        until(lambda: info(admin, "persistence")["aof_rewrite_in_progress"] == "0")
        c.call("SETBIT", "{3560}", 0, 1)
        until(lambda: c.call("WAIT", 1, 1000) == 1)


@pytest.mark.parametrize("kind", LARGE)
def test_a_replica_offloads_before_a_large_value(kind):
    with start_process(shards=2) as primary, within_limit(*OFFLOAD) as replica:
        follow(replica.client(), primary.port)
        fill(primary)
        c = Workspace(primary, "BYTES", "70mb").client()
        c.call(*LARGE[kind]("k"))
        until(lambda: c.call("WAIT", 1, 1000) == 1)


def test_a_graph_that_grew_while_its_indexes_were_suspended_starts_again(tmp_path):
    labels, search = ":".join(f"L{i}" for i in range(60)), "CALL db.idx.fulltext.queryNodes('L0', 'word') YIELD node RETURN count(node)"
    with start_process(shards=4, appendonly="yes", folder=tmp_path) as node:
        tenant = Workspace(node, "BYTES", "8mb")
        c = tenant.client()
        c.pipeline([("GRAPH.QUERY", "g", f"CREATE FULLTEXT INDEX FOR (n:{label}) ON (n.t)") for label in labels.split(":")])
        c.call("GRAPH.QUERY", "g", f"CREATE (:{labels} {{t: '{os.urandom(600_000).hex(' ', 3)}'}})")
        until(lambda: tenant.info()["bytes"] < 2 << 20 and c.call_raw("GRAPH.RO_QUERY", "g", search).startswith(b"-OOM"))
        for _ in range(110):
            until(lambda: c.call_raw("GRAPH.QUERY", "g", f"UNWIND range(1, 10) AS i CREATE (:{labels} {{t: 'word'}})" + ", ()" * 127)[:1] == b"*")
        c.call("GRAPH.DELNODE", "g", 0)
    with within_limit(folder=tmp_path) as node:
        node.client().call("WS", "QUOTA", tenant.id, "BYTES", "40mb")
        assert tenant.client(node).call("GRAPH.RO_QUERY", "g", search)[1] == [[1100]]


def test_a_start_frees_the_indexes_that_were_dropped(tmp_path):
    schema = [word for i in range(1000) for word in (f"f{i}", "TAG")]
    with within_limit(folder=tmp_path) as node:
        c = Workspace(node, "BYTES", "10mb").client()
        node.client().pipeline([("SETRANGE", key, 258_000, "x") for key in range(440)])
        for _ in range(150):
            assert c.pipeline([("FT.CREATE", "i", "SCHEMA", *schema), ("FT.DROPINDEX", "i")]) == [b"OK", b"OK"]
    with within_limit(folder=tmp_path) as node:
        assert node.client().call("DBSIZE") == 440


def test_a_replica_that_has_nothing_to_offload_keeps_up():
    """Keys with such long names stay in memory, so each wait for room is in vain."""
    args = ["--maxmemory", "128mb", *OFFLOAD]
    with start_process(shards=2) as primary, start_process(args=args, prefix=in_container(LIMIT), shards=2) as replica:
        follow(replica.client(), primary.port)
        c = primary.client()
        for key in range(440):
            c.call("SETRANGE", f"{key:5000}", 250_000, "x")
        for _ in range(20):
            c.pipeline([("SETRANGE", "k" * 5000, 36 << 20, "x"), ("DEL", "k" * 5000)])
        until(lambda: c.call("WAIT", 1, 1000) == 1, seconds=20)
