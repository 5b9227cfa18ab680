"""Indexes that do not fit their quotas take nobody's room while keys arrive on another node."""
import time

import pytest

from moonlib.copies import done
from moonlib.psync import info
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.cli.copy.test_follow import await_following, cut_over, follow
from system.node.access.workspace.test_later_quota import INDEXES, MIB, SMALL, index_graph, stores


def small_node(policy="noeviction"):
    return start_process(shards=2, appendonly="yes", args=[*SMALL, "--maxmemory-policy", policy])


def restore(folder, source, target):
    done("backup", "create", folder, "-p", source.port)
    done("restore", folder, "-p", target.port, "--yes")


def import_all(folder, source, target):
    with follow(folder, source, target) as run:
        await_following(run, target)
        cut_over(run, target)


@pytest.mark.parametrize("copy", [restore, pytest.param(import_all, marks=pytest.mark.full)])
@pytest.mark.parametrize("kind, policy", [("text", "noeviction"), ("vector", "allkeys-lru")])
def test_suspended_indexes_of_graphs_fit_an_equal_node(copy, kind, policy, tmp_path):
    with small_node() as source, small_node(policy) as target:
        neighbour, *tenants = [Workspace(source, "SPREAD", "BYTES", quota) for quota in ["22mb", *["1mb"] * 8]]
        for tenant in tenants:
            index_graph(tenant.client(), kind, words=150)
        assert stores(neighbour.client(), 21)
        copy(tmp_path, source, target)
        assert target.client().call("DBSIZE") == source.client().call("DBSIZE")
        assert info(target.client(), "stats")["evicted_keys"] == "0"


@pytest.mark.parametrize("kind", INDEXES)
def test_restored_graphs_are_indexed_at_a_search_or_after_the_last_one(kind):
    with small_node() as node, node.client() as operator:
        searches = index_graph(operator, kind, words=20)
        payload = operator.call("DUMP", "g")
        operator.call("DEL", "g")
        idle, searching = [Workspace(node, "BYTES", "8mb") for _ in range(2)]

        def restore_without_a_pause():
            """A second without an arrival ends the wait, so a round in which the machine may have paused that long shows nothing."""
            until(lambda: idle.info()["keys"] == 0 or idle.info()["bytes"] > 3 * MIB)  # The last round's scan must not find this graph.
            times = [time.monotonic()]
            operator.call("RESTORE", idle.prefix + b"g", 0, payload, "REPLACE")
            for _ in range(10):
                times.append(time.monotonic())
                operator.call("RESTORE", searching.prefix + b"g", 0, payload, "REPLACE")
                assert operator.call("GRAPH.RO_QUERY", searching.prefix + b"g", searches[0][2])[1] == [[200]]
            idle_bytes = idle.info()["bytes"]
            times.append(time.monotonic())
            assert idle_bytes < MIB or max(end - begin for begin, end in zip(times, times[2:], strict=False)) > 0.99
            return idle_bytes < MIB

        assert any(restore_without_a_pause() for _ in range(5))
        until(lambda: idle.info()["bytes"] > 3 * MIB)
