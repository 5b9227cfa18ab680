"""A small request that makes the node repeat one long text many times. It fails, and neither the node nor a neighbour notices."""
import contextlib
import json

import pytest

from moonlib.admin import start_with_admin
from moonlib.cluster import start_cluster
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace

CAPPED = ["prlimit", f"--as={600 << 20}", "--core=0"]
LONG = "x" * 400_000
VECTOR = b"\0\0\x80?"
SEARCH = ["FT.SEARCH", "i", "hi", "LIMIT", 0, 1500]
REQUESTS = {
    "an alias": [*SEARCH, "RETURN", 3, "t", "AS", LONG],
    "tags in many documents": [*SEARCH, "HIGHLIGHT", "TAGS", LONG, LONG],
    "tags in one document": ["FT.SEARCH", "i", "ho", "HIGHLIGHT", "TAGS", LONG, LONG],
    "a separator": ["FT.SEARCH", "i", "ho", "SUMMARIZE", "FRAGS", 5000, "LEN", 1, "SEPARATOR", LONG],
    "the name of a distance": ["FT.SEARCH", "i", f"*=>[KNN 1500 @v $v AS {LONG}]", "PARAMS", 2, "v", VECTOR, "LIMIT", 0, 1500, "DIALECT", 2],
    "a list in a graph": ["GRAPH.QUERY", "g", f"WITH '{LONG}' AS s CREATE ({{p: [i IN range(1, 1300) | s]}})"],
    "properties": ["GRAPH.QUERY", "g", f"WITH '{LONG}' AS s CREATE ({{{', '.join(f'p{i}: s' for i in range(1300))}}})"],
    "the reply of a script that wrote": [
        "EVAL", "redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], 1) local t = {} for i = 1, 5000 do t[i] = ARGV[1] end return t", 1, "k", LONG],
    "the keys of a script's call": ["EVAL", "local t = {} for i = 1, 2000 do t[i] = ARGV[1] end return redis.call('EXISTS', unpack(t))", 0, LONG],
    "facts of a command": ["COMMAND", "INFO", *["cluster"] * 50_000],
    "documents of a command": ["COMMAND", "DOCS", *["cluster"] * 50_000],
}


@pytest.fixture(name="node")
def fixture_node():
    with start_moon(shards=2, appendonly="yes", prefix=CAPPED) as node:
        yield node
        assert Workspace(node, "BYTES", "1mb").client().call("SET", "k", 1) == b"OK"


@pytest.mark.parametrize("name", REQUESTS)
def test_a_request_that_repeats_a_long_text_fails(node, name):
    c = Workspace(node, "BYTES", "4mb").client()
    if REQUESTS[name][0] == "FT.SEARCH":
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
        c.pipeline([("HSET", i, "t", "hi", "v", VECTOR) for i in range(1500)] + [("HSET", "long", "t", "ho one two " * 5000)])
    with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
        c.call(*REQUESTS[name])
    assert c.call("EXISTS", "g") == 0


def test_a_script_may_not_ask_for_its_rights_to_a_call_that_is_too_large(node):
    script = "local t = {} for i = 1, 2000 do t[i] = ARGV[1] end return redis.acl_check_cmd('EXISTS', unpack(t))"
    assert Workspace(node, "BYTES", "4mb").client().call("EVAL", script, 0, LONG) is None


@pytest.mark.parametrize("command", [("PUBSUB", "CHANNELS"), ("CLIENT", "TRACKINGINFO")])
def test_the_replies_of_connection_commands_in_a_multi_count_together(node, command):
    tenant = Workspace(node, "BYTES", "4mb")
    c, listener = tenant.client(resp=3), tenant.client()
    listener.call("SUBSCRIBE", LONG)
    c.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", LONG)
    replies = c.pipeline([("MULTI",), *[command] * 2000, ("SELECT", 1), ("EXEC",)])[-1]
    assert LONG in str(replies[0]) and "OOM the request needs more working memory" in str(replies[-2]) and replies[-1] == b"OK"


def test_dead_letters_under_a_long_key_move_a_few_at_a_time(node):
    c, key = Workspace(node, "BYTES", "4mb").client(), LONG[:100_000]
    c.call("MQ", "CREATE", "q", "MAXDELIVERY", 1, "LEASE", 1)
    c.pipeline([("MQ", "PUSH", "q", "n", i) for i in range(30)] + [("RENAME", "q", key), ("MQ", "POP", key, "COUNT", 30)])
    until(lambda: c.call("MQ", "DLQLEN", key) == 30)
    assert [c.call("MQ", "DLQ", "REPLAY", key) for _ in range(3)] == [11, 11, 8]


def test_the_history_of_removals_stays_near_the_quota(node):
    tenant, key = Workspace(node, "BYTES", "1mb"), LONG[:50_000]
    c = tenant.client()
    c.pipeline([("RPUSH", key, *range(1000)), ("TEMPORAL.RETAIN", "", 10**9)])
    with pytest.raises(ReplyError, match="quota exceeded by far"):
        for _ in range(400):
            c.call("LPOP", key)
    assert tenant.info(node)["bytes"] < 10 << 20
    assert c.call("DEL", key) == 1


def test_sorting_small_numbers_counts_its_scratch_memory(node):
    c = Workspace(node, "BYTES", "4mb").client()
    for _ in range(20):
        c.call("RPUSH", "l", *[1] * 60_000)
    with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
        c.call("SORT", "l", "BY", "nosort", *["GET", "#"] * 32, "STORE", "sorted")
    node.client().call("CONFIG", "SET", "notify-keyspace-events", "Em")
    with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
        c.call("SORT", "l", "BY", "nosort", "GET", LONG[:4000] + "*", "LIMIT", 0, 100_000)
    assert c.call("SORT", "l", "BY", "nosort", "LIMIT", 0, 1) == [b"1"]


def test_a_union_of_integer_sets_counts_its_scratch_memory(node):
    c = Workspace(node, "BYTES", "8mb").client()
    c.pipeline([("SADD", k, *range(k * 500, k * 500 + 500)) for k in range(1500)])
    with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
        c.call("ZUNION", 1500, *range(1500))


def test_no_single_result_dwarfs_the_quota(node):
    admin, c = node.client(), Workspace(node, "BYTES", "1mb").client()
    admin.call("SETRANGE", "zeros", 10 << 20, "x")
    c.pipeline([("SADD", k, *range(k * 500, k * 500 + 500)) for k in range(200)])
    c.call("EVAL", "for i = 1, 25000 do redis.call('XADD', KEYS[1], '1-' .. i, 1, 1) end", 1, "s")
    c.call("XGROUP", "CREATE", "s", "g", 0)
    read = ("XREADGROUP", "GROUP", "g", "c")
    for request in (
        ("RESTORE", "result", 0, admin.call("DUMP", "zeros")), ("ZUNIONSTORE", "result", 200, *range(200)), (*read, "STREAMS", "s", ">")
    ):
        with pytest.raises(ReplyError, match="exceeded by this command alone"):
            c.call(*request)
    assert c.call("EXISTS", "result") == 0
    assert c.call(*read, "COUNT", 1, "STREAMS", "s", ">") == [[b"s", [[b"1-1", [b"1", b"1"]]]]]


def test_requests_across_nodes_share_the_limits_of_their_workspace():
    with start_cluster(primaries=3, prefix=CAPPED) as cluster:
        tenant, keys = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "16mb"), range(40)
        c = tenant.client()
        for key in keys:  # Each node must first learn of the workspace.
            until(lambda key=key: c.call_raw("SET", key, LONG[:200_000]) == b"+OK\r\n")
        script = "for i = 1, #KEYS do redis.call('EXISTS', KEYS[i]) end for i = 1, 100 do redis.call('PUBLISH', 'news', ARGV[1]) end"
        with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
            c.call("EVAL", script, len(keys), *keys, LONG)
        clients = [tenant.client() for _ in range(100)]
        for client in clients:
            client.send(encode(["MGET", *keys, *keys, *keys]))
        for client in clients:
            with client, contextlib.suppress(ConnectionResetError):
                client.socket.recv(1)
        assert all(node.call("PING") == b"PONG" for node in cluster.nodes)


def test_a_request_loads_no_more_offloaded_values_than_fit():
    offload = ["--maxmemory", "64mb", "--disk-offload", "yes", "--disk-offload-memory-percent", 0]
    with start_moon(shards=1, args=offload, prefix=CAPPED) as node:
        c, keys = Workspace(node, "BYTES", "8mb").client(), range(40)
        for key in keys:
            c.call("SETRANGE", key, 3 << 20, "x")
            until(lambda key=key: c.call("OBJECT", "TIER", key) == b"disk")
        undeclared = "redis.call('SET', 'written', 1) for i = 0, 39 do redis.call('GETRANGE', i, 0, 0) end"
        for request in ("EVAL", "return 1", len(keys), *keys), ("EVAL", undeclared, 0):
            until(lambda: all(c.call("OBJECT", "TIER", key) == b"disk" for key in keys))
            with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
                c.call(*request)
        assert c.call("GETRANGE", 0, -1, -1) == b"x"
        c.call("TEMPORAL.RETAIN", "", 10**9)
        with pytest.raises(ReplyError, match="would load all retained values"):
            c.call("FLUSHALL")
        with pytest.raises(ReplyError, match="quota exceeded by far"):
            for key in keys:
                c.call("DEL", key)


def test_replies_over_http_stay_within_the_memory_of_the_process():
    with start_with_admin(shards=1, prefix=CAPPED) as node:
        node.client().call("SETRANGE", "zeros", 900_000, "x")  # Six times as large in JSON.
        connections = [node.admin.connect() for _ in range(20)]
        for connection in connections:
            connection.request("POST", "/api/v1/batch", json.dumps({"commands": [["GET", "zeros"]] * 10}), {"Content-Type": "application/json"})
        responses = [connection.getresponse() for connection in connections]  # Their bodies stay unread.
        assert {response.status for response in responses} <= {200, 503}
        for connection in connections:
            connection.close()
        assert node.client().call("PING") == b"PONG"
