"""What a tenant multiplies without a large request: short elements, copies, dead letters, waiting readers, prefixes, dropped indexes, old graphs, and what scripts return or keep."""
import re

import pytest

from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon, start_process
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace

HOARD = """#!lua name=hoard
local kept = {}
redis.register_function('keep', function(_, args) kept[#kept + 1] = string.rep('x', args[1]) .. #kept return #kept end)"""
COUNT = """#!lua name={0}
local calls, table = 0, {{}}
for i = 1, {1} do table[i] = i end
redis.register_function('{0}', function() calls = calls + 1 return {{calls, #table, #string.rep('x', 500000)}} end)"""


def info_field(admin, section, name):
    return int(re.search(rf"\n{name}:(\d+)".encode(), admin.call("INFO", section))[1])


def test_many_short_elements_take_no_memory_that_is_promised_to_a_neighbour():
    with start_moon(args=["--maxmemory", "40mb"]) as node:
        tenant = Workspace(node, "BYTES", "256kb")
        Workspace(node, "BYTES", "39mb")
        c = tenant.client()
        c.call("TDIGEST.CREATE", "digest", "COMPRESSION", 100_000)
        for write in (("SADD", "k", *range(-20_000, 20_000)), ("TDIGEST.ADD", "digest", *[1] * 40_000),
                      ("HSETEX", "k", "EX", 1000, "FIELDS", 20_000, *[word for i in range(20_000) for word in (i, 1)])):
            with pytest.raises(ReplyError, match="Send fewer at once"):
                c.call(*write)
        assert c.call("SADD", "k", *range(5000)) == 5000
        assert tenant.info()["bytes"] <= 256 << 10


def test_a_computed_value_takes_no_memory_that_is_promised_to_a_neighbour():
    with start_moon(args=["--maxmemory", "40mb"]) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        neighbour = Workspace(node, "BYTES", "36mb")
        c.call("SET", "a", "x" * 3_000_000)
        for write in (("COPY", "a", "b"), ("BITOP", "NOT", "b", "a"), ("RESTORE", "b", 0, c.call("DUMP", "a"))):
            with pytest.raises(ReplyError, match="exceeded by far"):
                c.call(*write)
        assert c.pipeline([("BITOP", "NOT", "a", "a"), ("DBSIZE",)]) == [3_000_000, 1]
        neighbour.quota("BYTES", "1mb")
        assert c.call("COPY", "a", "b") == 1


def test_dead_messages_stay_in_their_queues_until_new_streams_fit():
    with start_moon(args=["--maxmemory", "40mb"]) as node:
        tenant, queues = Workspace(node, "BYTES", "256kb"), [f"{i:04000}" for i in range(27)]
        Workspace(node, "BYTES", "39mb")
        c = tenant.client()
        for queue in queues:
            c.call("MQ", "CREATE", queue, "MAXDELIVERY", 1, "LEASE", 10**7)
            c.call("MQ", "PUSH", queue, "f", 1)
        for queue in queues:
            assert c.call("MQ", "NACK", queue, c.call("MQ", "POP", queue)[0][0]) == 1
        assert tenant.info()["bytes"] < (256 << 10) * 5 // 4 + 8000
        tenant.quota("BYTES", "1mb")
        until(lambda: c.pipeline([("MQ", "DLQLEN", queue) for queue in queues]) == [1] * len(queues))


@pytest.mark.parametrize("mode", MODES)
def test_readers_that_are_served_in_turns_all_see_what_woke_them(mode):
    with start_moon(shards=2) as node:
        tenant, value = Workspace(node, mode, "BYTES", "1mb"), b"x" * 300_000
        readers = [tenant.client() for _ in range(12)]
        for reader in readers:
            reader.send(encode(("XREAD", "BLOCK", 0, "STREAMS", "s", 0)))
        until(lambda: info_field(node.client(), "clients", "blocked_clients") == len(readers))
        assert tenant.client().pipeline([("XADD", "s", "1-1", "f", value), ("DEL", "s")]) == [b"1-1", 1]
        assert all(value in reader.read_raw() for reader in readers)


def test_the_reply_of_a_script_counts_toward_its_time():
    """The script itself is too short to meet the clock. Its reply has two million tables, and would pass the limit on elements halfway."""
    with start_moon(args=["--busy-reply-threshold", 1]) as node:
        with pytest.raises(ReplyError, match="may not run for longer"):
            Workspace(node, "BYTES", "64mb").client().call("EVAL", "local t = {} for i = 1, 20 do t = {t, t} end return t", 1, "k")


def test_many_tracking_prefixes_are_not_compared_in_pairs():
    """Five billion comparisons would outlast the client's timeout."""
    with start_moon() as node:
        c = Workspace(node, "BYTES", "64mb").client(resp=3, timeout=15)
        prefixes = [word for i in range(100_000) for word in ("PREFIX", f"p{i:05}")]
        with pytest.raises(ReplyError, match="p99999' overlaps with another provided prefix '.*p99999x'"):
            c.call("CLIENT", "TRACKING", "ON", "BCAST", *prefixes, "PREFIX", "p99999x")
        assert c.call("CLIENT", "TRACKING", "ON", "BCAST", *prefixes[:200]) == b"OK"
        for prefix in ("p", "p00050", "p00050x", "p00099x"):
            with pytest.raises(ReplyError, match=f"{prefix}' overlaps with an existing"):
                c.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a", "PREFIX", prefix, "PREFIX", "z")


@pytest.mark.parametrize("mode", MODES)
def test_dropped_indexes_that_wait_to_be_freed_evict_no_key(mode):
    with start_moon(shards=2, args=["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]) as node:
        neighbour, c = Workspace(node, "BYTES", "1mb").client(), Workspace(node, mode, "BYTES", "4mb").client()
        neighbour.pipeline([("SET", i, "x" * 1000) for i in range(500)])
        c.pipeline([("HSET", i, "t", " ".join(f"w{i}x{k}" for k in range(50))) for i in range(150)])
        c.pipeline([("FT.CREATE", "index", "SCHEMA", "t", "TEXT"), ("FT.SEARCH", "index", "w1x1"), ("FT.DROPINDEX", "index")] * 80)
        assert neighbour.call("DBSIZE") == 500


def test_an_aggregation_has_few_enough_properties_to_compare():
    with start_moon() as node:
        c, names = Workspace(node, "BYTES", "1mb").client(), [f"@{i}" for i in range(4097)]
        c.call("FT.CREATE", "index", "SCHEMA", "t", "TEXT")
        assert c.call("FT.AGGREGATE", "index", "*", "LOAD", 4096, *names[1:]) == [0]
        with pytest.raises(ReplyError, match="at most 4096 properties"):
            c.call("FT.AGGREGATE", "index", "*", "LOAD", 4097, *names)


@pytest.mark.parametrize("change", ["replace", "delete", "read the past"])
def test_the_versions_that_queries_keep_take_no_memory_for_data(change):
    """Each endless query keeps two megabytes of its own."""
    create, fill = "UNWIND range(1, 500) AS i CREATE ({x: i})", f"MATCH (a) SET a.text = '{'x' * 4000}' + toString(rand())"
    with start_process(shards=1, args=["--maxmemory", "16mb", "--maxmemory-policy", "noeviction", "--workspace-time-share", 100, "--graph-timeout-ms", 0]) as node:
        tenant = Workspace(node, "BYTES", "6mb")
        c, readers, past = tenant.client(), [tenant.client() for _ in range(10)], ()
        for count, reader in enumerate(readers, 1):
            if count == 1 or change == "delete":
                assert "ReplyError" not in repr(c.pipeline([("MULTI",), ("DEL", "g"), ("GRAPH.QUERY", "g", create), ("EXEC",)]))
            if not past:
                c.call("GRAPH.QUERY", "g", fill)
            if change == "read the past" and not past:
                c.call("TEMPORAL.RETAIN", "g", 10**9)
                past = ("AS_OF", c.call("TEMPORAL.SNAPSHOT_AT"))
            reader.send(encode(("GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c), (d), (e) RETURN count(a.x + b.x + c.x + d.x + e.x)", *past)))
            until(lambda count=count: len(c.call("QUERY", "LIST")) == count)
        assert Workspace(node, "BYTES", "4mb").client().pipeline([("SET", i, "x" * 100_000) for i in range(20)]) == [b"OK"] * 20
        assert not tenant.has_room_again()
        for reader in readers:
            reader.close()
        until(tenant.has_room_again)


def test_a_library_keeps_little_for_workspaces():
    with start_moon(shards=1) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "1mb").client()
        admin.pipeline([("FUNCTION", "LOAD", HOARD), ("FUNCTION", "LOAD", COUNT.format("own", 1))])
        assert admin.call("FCALL", "own", 1, "k")[0] == 1
        assert 10 <= max(c.pipeline([("FCALL", "keep", 1, "k", 100_000)] * 200)) <= 60
        assert admin.call("FCALL", "own", 1, "k")[0] == 2


def test_large_code_and_garbage_cost_a_library_no_variables():
    with start_moon(shards=1) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        node.client().call("FUNCTION", "LOAD", COUNT.format("large", 300_000))
        first = c.call("FCALL", "large", 1, "k")[0]
        for i in range(1, 30):
            c.call("EVAL", f"return #'{'x' * 200_000}' + {i}", 1, "k")
            assert c.call("FCALL", "large", 1, "k")[0] == first + i
