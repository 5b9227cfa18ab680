"""What becomes of a transaction when a part of it is refused on its way."""
import threading

import pytest

from moonlib.across import PROXY, apart
from moonlib.cluster import start_cluster
from moonlib.groups import groups_of, hand_over, in_sync
from moonlib.server import start_process
from moonlib.together import together
from moonlib.workspaces import Workspace


def check_unguarded_exec(c, watched, key):
    transaction = [("MULTI",), ("INCR", key), ("EXEC",)]
    replies = c.pipeline_raw([("WATCH", *watched), *transaction])
    assert replies[0].startswith(b"-") and replies[-1].startswith(b"-EXECABORT")
    assert c.pipeline(transaction)[-1] == [1]


@pytest.mark.full
@pytest.mark.parametrize("first", [2, 1], ids=["one node", "two nodes"])
def test_exec_does_not_run_behind_a_forwarded_watch_that_fails(first):
    with start_cluster(args=[*PROXY, "--cluster-require-full-coverage", "no"]) as cluster:
        cluster.nodes[2].kill()
        check_unguarded_exec(cluster.nodes[0].client(), apart()[first:], apart()[0])


def test_exec_does_not_run_behind_a_watch_that_is_too_large_to_read():
    with start_process() as node:
        check_unguarded_exec(Workspace(node, "BYTES", "1mb").client(), ["k", bytes(20 << 20)], "k")


@pytest.mark.full
def test_an_exec_that_meets_a_handover_is_sent_again():
    with start_cluster(2, 1, args=PROXY) as cluster:
        members, ends, counts = groups_of(cluster)[1], threading.Event(), []

        def count():
            with cluster.nodes[0].client() as c:
                while not ends.is_set():
                    counts.extend(c.pipeline_raw([("MULTI",), ("INCR", apart()[2]), ("SET", "{%s}" % apart()[2], bytes(50_000)), ("EXEC",)] * 5)[3::4])

        def hand_over_often():
            try:
                for _ in range(12):
                    hand_over(in_sync(members)[1])
            finally:
                ends.set()

        together(hand_over_often, *[count] * 8)
        assert not set(counts) ^ {b"*2\r\n:%d\r\n+OK\r\n" % (n + 1) for n in range(len(counts))}
