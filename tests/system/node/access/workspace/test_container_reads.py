"""Commands that copy a large value or many names. The copy takes no node past its limit, and refuses no neighbour."""
import contextlib
import time
from pathlib import Path

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import Disconnected, encode, value_of
from moonlib.server import start_process
from moonlib.together import together, until, until_at_rest
from moonlib.workspaces import Workspace, refusal

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--workspace-time-share", 100, "--save", "", "--enable-debug-command", "yes"]


def limited(**options):
    return start_process(shards=2, args=[*SETTINGS, "--maxmemory", "128mb"], prefix=in_container(LIMIT), **options)


def used(client):
    return int(client.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


def test_an_aggregation_stops_copying_a_hash_when_its_budget_is_spent():
    with limited() as node:
        c = Workspace(node, "BYTES", "108mb").client()
        c.call("FT.CREATE", "ix", "SCHEMA", "a", "TAG")
        for i in range(1600):
            c.call("HSET", "h", i, bytes(50_000), "a", "b")
        until(lambda: c.call("FT.SEARCH", "ix", "*", "NOCONTENT")[0] == 1)
        assert refusal(c, "FT.AGGREGATE", "ix", "*", "LOAD", "*").startswith("OOM")
        assert peak_bytes(node) < LIMIT


def retain_a_list(c, elements):
    for _ in range(elements // 100):
        c.call("RPUSH", "k", *[bytes(1000)] * 100)
    c.call("TEMPORAL.RETAIN", "", 10**9)
    then = c.call("TEMPORAL.SNAPSHOT_AT")
    c.call("RPUSH", "k", "a")
    return then


def test_a_list_of_small_numbers_is_copied_on_a_small_node():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb"], prefix=in_container(160 << 20)) as node:
        c = Workspace(node, "BYTES", "8mb").client()
        c.pipeline([("RPUSH", "list", *[1] * 5000)] * 200)
        assert c.pipeline([("COPY", "list", "copy"), ("LLEN", "copy")]) == [1, 10**6]


def test_a_past_value_refuses_no_neighbour():
    with start_process(shards=2, args=SETTINGS) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "16mb").client()
        then = retain_a_list(c, 12_000)
        admin.call("CONFIG", "SET", "maxmemory", used(admin) + 3 * MIB, "maxmemory-work", "64mb")
        for key in range(32):
            with node.client() as neighbour:
                c.send(encode(["TEMPORAL.GET", "k", "AS_OF", then]))
                for _ in range(100):
                    assert neighbour.call("SET", key, 1) == b"OK"
                assert len(value_of(c.read_raw())) == 12_000
        assert admin.call("CONFIG", "SET", "maxmemory", used(admin) - 6 * MIB) == b"OK"
        until(lambda: admin.call_raw("SET", "k", 1).startswith(b"-OOM"))


def test_a_past_value_that_cannot_fit_is_not_begun():
    with limited() as node:
        c = Workspace(node, "BYTES", "108mb").client()
        then = retain_a_list(c, 90_000)
        before = peak_bytes(node)
        assert refusal(c, "TEMPORAL.GET", "k", "AS_OF", then).startswith("OOM")
        assert peak_bytes(node) < before + 8 * MIB


def test_an_index_is_not_dropped_with_more_names_than_can_be_listed():
    with limited(appendonly="yes") as node:
        c = Workspace(node, "BYTES", "108mb").client()
        for i in range(3000):
            c.call("HSET", f"{i}" + "k" * 30_000, "a", "b")
        c.call("FT.CREATE", "ix", "SCHEMA", "a", "TAG")
        assert "without DD" in refusal(c, "FT.DROPINDEX", "ix", "DD")
        assert c.pipeline([("DBSIZE",), ("FT._LIST",)]) == [3000, [b"ix"]] and peak_bytes(node) < LIMIT
        assert c.call("FT.DROPINDEX", "ix") == b"OK"


def test_a_list_of_graphs_is_complete_or_an_error():
    with limited() as node:
        c, neighbour = Workspace(node, "BYTES", "80mb").client(), Workspace(node, "BYTES", "1mb").client()
        for i in range(640):
            c.call("GRAPH.ADDNODE", f"{i}" + "k" * 100_000, "A")
        neighbour.call("GRAPH.ADDNODE", "g", "A")
        assert neighbour.call("GRAPH.LIST") == [b"g"]
        assert refusal(c, "GRAPH.LIST").startswith("OOM") and peak_bytes(node) < LIMIT


@pytest.mark.parametrize("is_read", [False, True])
def test_fields_with_long_names_expire_beside_a_replica(is_read):
    with limited() as node, start_process(args=["--replicaof", "127.0.0.1", node.port]) as replica:
        admin, c, copy = node.client(), Workspace(node, "BYTES", "108mb").client(), replica.client()
        until(lambda: b"master_link_status:up" in copy.call("INFO", "replication"))
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        for i in range(27):
            until(lambda i=i: c.call_raw("HSET", "h", f"{i}" + "k" * 3_000_000, 1) == b":1\r\n")
            admin.call("WAIT", 1, 0)
        # No command may see a field expire before all have their times.
        at_ms = int(time.time() * 1000) + 8000
        for i in range(27):
            c.call("HPEXPIREAT", "h", at_ms, "FIELDS", 1, f"{i}" + "k" * 3_000_000)
            admin.call("WAIT", 1, 0)
        until(lambda: time.time() * 1000 > at_ms, pause=0.05)
        assert not is_read or c.call("HKEYS", "h") == []
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        until(lambda: admin.call("DBSIZE") == 0 and copy.call_raw("DBSIZE") == b":0\r\n")
        assert peak_bytes(node) < LIMIT


def fill_the_rest(node):
    c, admin = Workspace(node, "SPREAD", "BYTES", "120mb").client(), node.client()
    for first in range(0, 3840, 16):
        if used(admin) > 118 * MIB or set(c.pipeline_raw([("SET", first + i, bytes(32_000)) for i in range(16)])) != {b"+OK\r\n"}:
            break


def ask_together(node, tenants, count, request):
    """Fills the rest of the node, and sends the request on many connections at once."""
    fill_the_rest(node)
    clients = [tenant.client() for tenant in tenants * count]
    for _ in range(3):
        for c in clients:
            with contextlib.suppress(Disconnected):
                c.send(encode(request))
        for c in clients:
            with contextlib.suppress(Disconnected):
                c.read_raw()
    assert peak_bytes(node) < LIMIT


def test_highlighted_texts_are_not_built_unasked_on_every_shard():
    with start_process(shards=4, args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        tenants = [Workspace(node, "SPREAD", "BYTES", "2mb") for _ in range(12)]
        for tenant in tenants:
            tenant.client().pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), *[("HSET", i, "t", "aa " * 30_000) for i in range(10)]])
        ask_together(node, tenants, 4, ("FT.SEARCH", "i", "aa", "HIGHLIGHT", "TAGS", "<" * 50, ">" * 50))


def test_refused_blocking_reads_do_not_keep_their_buffers():
    with start_process(shards=2, args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        tenants, streams = [Workspace(node, "BYTES", "20mb") for _ in range(5)], range(12)
        for tenant in tenants:
            tenant.client().pipeline([("XADD", stream, "*", "a", bytes(20_000)) for stream in streams] * 70)
        ask_together(node, tenants, 20, ("XREAD", "BLOCK", 0, "STREAMS", *streams, *[0] * 12))


@pytest.mark.parametrize("case", ["series", "documents"])
def test_a_crowd_of_queries_stops_short_of_the_last_memory(case):
    """Each query is too small for the work budget to notice. The margin is for a machine on which all shards really run at once."""
    with start_process(shards=4, args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(LIMIT)) as node:
        tenants = [Workspace(node, "SPREAD" if case == "series" else "TAGGED", "BYTES", "2mb") for _ in range(24)]
        for c in (tenant.client() for tenant in tenants):
            if case == "series":
                c.pipeline([("TS.CREATE", i, "LABELS", "a", "b") for i in range(8)])
                c.pipeline([("EVAL", "for i = 1, 12000 do redis.call('TS.ADD', KEYS[1], i, 1) end", 1, i) for i in range(8)])
            else:
                c.pipeline([("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), *[("HSET", i, "n", i, "t", bytes(200_000)) for i in range(8)]])
        ask_together(node, tenants, 12, ("TS.MRANGE", "-", "+", "FILTER", "a=b") if case == "series" else ("FT.SEARCH", "i", "*"))
        assert peak_bytes(node) < LIMIT * 31 // 32


@pytest.mark.parametrize(("quota", "count", "peak_mib"), [("8mb", 400, 150), ("60mb", 400, 150), ("60mb", 1500, 155)])
def test_hundreds_of_vector_indexes_that_do_not_fit_leave_little_behind(quota, count, peak_mib):
    """The vectors of a suspended index stay until every shard has left their graph."""
    with limited() as node:
        c, field = Workspace(node, "BYTES", quota).client(), ("VECTOR", "HNSW", 6, "TYPE", "UINT8", "DIM", 8, "DISTANCE_METRIC", "L2")
        assert c.pipeline([("HSET", i, "v", f"{i:0>8}") for i in range(50_000)]) == [1] * 50_000
        fill_the_rest(node)
        created = c.pipeline([("FT.CREATE", i, "SCHEMA", "v", *field) for i in range(count)]).count(b"OK")
        until(lambda: "is suspended" in Path(node.log_path).read_text("utf-8"))  # A query would resume them.
        until_at_rest(node.pid)
        assert created > 100 and peak_bytes(node) < peak_mib * MIB


def test_dead_letters_move_no_faster_than_their_log_fits():
    """The log repeats the key three times for each message."""
    def refuse_and_replay(c):
        for command, reply in [(("NACK", key, *taken[c]), 10_000), (("DLQLEN", key), 10_000), (("DLQ", "REPLAY", key), 0), (("LEN", key), 10_000)]:
            until(lambda command=command, reply=reply: c.call_raw("MQ", *command) == b":%d\r\n" % reply)  # A request may get OOM.

    with limited(appendonly="yes") as node:
        key, taken = "q" * 950, {}
        for c in (Workspace(node, "BYTES", "2mb").client() for _ in range(6)):
            c.call("MQ", "CREATE", key, "MAXDELIVERY", 1, "LEASE", 10**6)
            for _ in range(100):
                c.pipeline([("MQ", "PUSH", key, "f", "")] * 100)
            taken[c] = [message[0] for message in c.call("MQ", "POP", key, "COUNT", 10_000)]
        fill_the_rest(node)
        together(*[lambda c=c: refuse_and_replay(c) for c in taken])
        assert peak_bytes(node) < LIMIT * 31 // 32
