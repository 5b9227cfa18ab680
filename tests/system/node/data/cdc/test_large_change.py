"""A consumer gets past changes that the node has no memory for."""
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import ReplyError
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace, refusal


@pytest.mark.parametrize("shards", [1, pytest.param(16, marks=pytest.mark.full)])
@pytest.mark.parametrize("stream", ["node", "group", "snapshot of a group"])
def test_earlier_events_arrive_and_the_error_names_both_ways_on(stream, shards):
    options = {"appendonly": "yes", "shards": shards, "prefix": in_container(160 << 20), "args": ["--auto-aof-rewrite-percentage", 0]}
    with start_process(**options) if stream == "node" else start_cluster(primaries=1, **options) as started:
        c = (started if stream == "node" else started.nodes[0].server).client()

        def read(cursor):
            cursor, *events = c.call("CDC.READ", "*", cursor, "BLOCK", 5000)
            return cursor, [json.loads(event)["after"]["key"] for event in events]

        c.call("CDC.SLOT", "CREATE", "s", "$")
        for key, size in [("{k}before", 1), ("{k}large", 14_000_000), ("{k}after", 1)]:
            c.call("SET", key, b"\1" * size)
            c.call("CDC.SLOT", "CREATE", key[3:], "$")  # A group writes a tick for it.
        c.call("CDC.SLOT", "CREATE", "all", 0)
        cursor, keys = read("@all" if "snapshot" in stream else "@s")
        assert keys == ["{k}before"]
        error = refusal(c, "CDC.READ", "*", cursor, "BLOCK", 5000)
        assert error.startswith("OOM") and "FORMAT RESP" in error
        assert read(error.split()[-1])[1] == ["{k}after"]
        c.call("DEL", "{k}large")
        cursor, event = c.call("CDC.READ", "*", cursor, "BLOCK", 5000, "FORMAT", "RESP", "LIMIT", 1)
        assert len(event[3][2]) == 14_000_000 and read(cursor)[1][0] == "{k}after"


def keys_until(client, cursor, last, *options):
    """Each call reads one transaction, so the cursors beside a large one are used too."""
    keys = []
    while last not in keys:
        cursor, *events = client.call("CDC.READ", "*", cursor, "BLOCK", 5000, "FORMAT", "RESP", "LIMIT", 1, *options)
        keys += [event[3][1] for event in events]
    return keys


def many_changes(tenant):
    tenant.client().call("EVAL", "for i = 1, 300000 do redis.call('INCR', KEYS[i % #KEYS + 1]) end", 8, *range(8))
    return "OOM .* To skip them"


def repeated_name(tenant):
    """The RENAME logs each entry under the new name. Only a stream outside a workspace may have so long a name."""
    short, key = "{k}", "{k}" + "k" * 100_000
    tenant.admin.pipeline([("EVAL", "for i = 1, 2000 do redis.call('XADD', KEYS[1], i, 'f', 1) end", 1, short), ("RENAME", short, key)])
    assert tenant.admin.call("XLEN", key) == 2000
    return "(OOM|CURSORTOOOLD .* very long name).* To skip them"


@pytest.mark.parametrize(("stream", "mode", "work"), [
    ("node", "TAGGED", many_changes), ("group", "SPREAD", many_changes), pytest.param("node", "SPREAD", many_changes, marks=pytest.mark.full),
    ("node", "TAGGED", repeated_name), pytest.param("group", "TAGGED", repeated_name, marks=pytest.mark.full)])
def test_a_huge_transaction_does_not_stop_the_stream_of_another_prefix(stream, mode, work):
    options = {"appendonly": "yes", "shards": 2, "prefix": in_container(160 << 20),
               "args": ["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0, "--busy-reply-threshold", 60_000]}
    with start_process(**options) if stream == "node" else start_cluster(primaries=1, **options) as started:
        node = started if stream == "node" else started.nodes[0].server
        c, tenant, neighbour = node.client(), Workspace(node, mode, "BYTES", "16mb"), Workspace(node, "BYTES", "96mb")
        writer, names = neighbour.client(), [neighbour.prefix + name for name in (b"before", b"after")]
        c.call("CDC.SLOT", "CREATE", "s", "$")
        writer.call("SET", "before", 1)
        let_pass(0.005, "changes of different shards are ordered only by their millisecond")
        refused = work(tenant)
        c.call("CDC.SLOT", "CREATE", "tick", "$")
        writer.call("SET", "after", 1)
        c.call("CDC.SLOT", "CREATE", "next", "$")
        c.pipeline([("SETRANGE", f"{{filler}}{i}", 1 << 20, "x") for i in range(64)])
        assert keys_until(c, "@s", names[1], "MATCH", neighbour.prefix) == names
        with pytest.raises(ReplyError, match=refused) as error:
            keys_until(c, "@s", names[1])
        assert keys_until(c, str(error.value).split()[-1], names[1]) == names[1:]
        assert peak_bytes(node) < 160 << 20


def read_all(node, prefix):
    """Returns the number of events before that of the last key."""
    with node.client() as c:
        cursor, count = "@s", 0
        while True:
            cursor, *events = c.call("CDC.READ", "*", cursor, "BLOCK", 0, "FORMAT", "RESP", "MATCH", prefix)
            count += len(events)
            if events and events[-1][3][1].endswith(b"last"):
                return count - 1


@pytest.mark.parametrize("stream", ["node", "group"])
@pytest.mark.parametrize("whose", ["tenant", "neighbour"])
def test_a_crowd_of_consumers_shares_the_memory_for_large_changes(stream, whose):
    options = {"appendonly": "yes", "shards": 2, "prefix": in_container(160 << 20), "args": ["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0]}
    with start_process(**options) if stream == "node" else start_cluster(primaries=1, **options) as started, ThreadPoolExecutor(60) as pool:
        node = started if stream == "node" else started.nodes[0].server
        tenant, neighbour = Workspace(node, "BYTES", "16mb"), Workspace(node, "BYTES", "96mb")
        c, writer = tenant.client(), neighbour.client()
        writer.pipeline([("SETRANGE", i, 1_000_000, "x") for i in range(88)])
        tenant.admin.call("CDC.SLOT", "CREATE", "s", "$")
        counts = [pool.submit(read_all, node, (tenant if whose == "tenant" else neighbour).prefix) for _ in range(60)]
        until(lambda: b"blocked_clients:60" in tenant.admin.call("INFO", "clients"))
        for _ in range(2):
            c.call("SET", "k", bytes(1_000_000))
        for client in (c, writer):
            client.call("SET", "last", 1)
        assert {count.result() for count in counts} == {2 if whose == "tenant" else 0}
        assert peak_bytes(node) < 160 << 20
