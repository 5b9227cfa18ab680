"""Replicas in a small container, and the helpers of the tests that use such a node."""
import contextlib

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100]


def start(*args):
    return start_process(shards=2, args=[*SETTINGS, *args], prefix=in_container(LIMIT))


def store(client, megabytes):
    """Returns the refusals."""
    replies = (client.pipeline_raw([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)]) for i in range(megabytes))
    return [reply for some in replies for reply in some if reply != b"+OK\r\n"]


def resident(admin):
    return int(admin.call("INFO", "memory").split(b"used_memory_rss:")[1].split()[0])


def long(*kinds):
    return [pytest.param(kind, marks=pytest.mark.full) for kind in kinds]


def test_quotas_that_exceed_the_machine_leave_a_replica_room_for_requests():
    with start_process() as node, start_process(args=["--replicaof", "127.0.0.1", node.port]) as replica:
        tenant = Workspace(node, "BYTES", "1000gb")
        until(lambda: replica.client().call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n")
        let_pass(0.1, "the replica weighs the quotas")
        assert tenant.client(replica).call("EXISTS", bytes(8 * MIB)) == 0


@pytest.mark.parametrize("size", [9000, 60_000])
def test_a_long_name_in_a_json_document_does_not_replicate_all_of_it(size):
    with start_process() as node, start_process(args=["--replicaof", "127.0.0.1", node.port]) as replica:
        c = node.client()
        c.call("JSON.SET", "j", "$", '{"a":"' + "v" * MIB + '"}')
        until(lambda: c.call("WAIT", 1, 100) == 1)
        before = c.call("ROLE")[1]
        c.call("JSON.SET", "j", "$." + "n" * size, 1)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert c.call("ROLE")[1] - before < 3 * size
        assert replica.client().call("JSON.GET", "j") == c.call("JSON.GET", "j")


@pytest.mark.parametrize("is_group", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_replica_without_memory_waits_and_can_still_be_stopped(is_group):
    with contextlib.ExitStack() as nodes:
        small = {"args": SETTINGS, "prefix": in_container(LIMIT), "shards": 2}
        if is_group:
            cluster = nodes.enter_context(start_cluster(1, shards=2))
            node, replica = cluster.primaries[0].server, cluster.add(cluster.primaries[0], **small).server
            cluster.wait_ok()
        else:
            node = nodes.enter_context(start_process())
            replica = nodes.enter_context(start("--replicaof", "127.0.0.1", node.port))
        c = node.client()
        assert not store(c, 1)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert not store(c, 180)
        until(lambda: "has no memory left" in replica.log_tail())
        assert replica.client().call("PING") == b"PONG" and peak_bytes(replica) < LIMIT
