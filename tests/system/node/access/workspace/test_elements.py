"""Under a BYTES quota, an element that cannot be saved in pieces may take a thirty-second of the process's memory."""
import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal

MIB = 1 << 20
LIMIT = 320 * MIB
MOST = LIMIT // 32
SETTINGS = ["--maxmemory-work", "120mb", "--workspace-time-share", 100, "--save", "", "--enable-debug-command", "yes"]
LARGE, HALF = b"x" * (MOST + 1), b"y" * (MOST // 2 + 1)
TOO_LARGE = "cannot be saved in pieces"
GROW = "reduce(s = '{}', i IN range(1, {}) | s + s)"


@pytest.fixture(scope="module")
def node():
    with start_process(shards=2, args=SETTINGS, appendonly="no", prefix=in_container(LIMIT)) as server:
        yield server


@pytest.fixture
def ws(node):
    workspace = Workspace(node, "BYTES", "60mb")
    yield workspace
    workspace.admin.call("FLUSHALL", "SYNC")


WRITES = {
    "field": ("HSET", "k", "a", 1, LARGE, 1),
    "list": ("RPUSH", "k", "a", LARGE),
    "set": ("SADD", "k", LARGE),
    "sorted set": ("ZADD", "k", 1, LARGE),
    "array": ("ARSET", "k", 0, LARGE),
    "key": ("MSET", "a", 1, LARGE, 1),
    "new name": ("RENAME", "s", LARGE),
    "consumer": ("XREADGROUP", "GROUP", "g", LARGE, "STREAMS", "s", ">"),
    "entry": ("XADD", "s", "*", "a", HALF, "b", HALF),
    "message": ("MQ", "PUSH", "q", "a", HALF, "b", HALF),
    "attributes": ("VADD", "k", "VALUES", 1, 1, "e", "SETATTR", b'{"a":"%s"}' % LARGE),
    "labels": ("TS.CREATE", "k", "LABELS", "a", HALF, "b", HALF),
    "JSON name": ("JSON.SET", "k", "$", b'{"a\\"":1,"%s" :1}' % LARGE),
    "top-k": ("TOPK.RESERVE", "k", 500_000),
    "script": ("EVAL", f"return redis.call('HSET', KEYS[1], 'f', string.rep('x', {MOST + 1}))", 1, "k"),
    "graph": ("GRAPH.QUERY", "k", f"CREATE ({{a: {GROW.format('x' * 11, 20)}}})"),
}


@pytest.mark.parametrize("kind", WRITES)
def test_too_large_an_element_is_refused(ws, kind):
    c = ws.client()
    c.pipeline([("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"), ("MQ", "CREATE", "q")])
    digest = ws.admin.call("DEBUG", "DIGEST")
    assert TOO_LARGE in refusal(c, *WRITES[kind])
    assert ws.admin.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("command", [WRITES["list"], ("MQ", "PUBLISH", "q", "a", HALF, "b", HALF)], ids=["RPUSH", "PUBLISH"])
def test_a_txn_stores_no_such_element(ws, command):
    c = ws.client()
    c.pipeline([("MQ", "CREATE", "q"), ("TXN", "BEGIN")])
    assert TOO_LARGE in refusal(c, *command)


@pytest.mark.parametrize("command", [("SET", "k", LARGE), ("RPUSH", "k", LARGE[1:]), ("LPUSH", "k", HALF, HALF), ("ARSET", "k", 0, HALF, HALF)],
                         ids=lambda command: command[0])
def test_a_large_value_of_smaller_pieces_is_stored_and_restored(ws, command):
    c = ws.client()
    c.call(*command)
    payload = c.call("DUMP", "k")
    assert c.pipeline([("DEL", "k"), ("RESTORE", "k", 0, payload)]) == [1, b"OK"]


def test_a_long_string_in_a_document_is_no_element(ws):
    c = ws.client()
    assert TOO_LARGE.encode() not in c.call_raw("JSON.SET", "k", "$", b'{"a":"%s","b":1}' % LARGE)


def test_a_string_does_not_become_an_element(ws):
    c = ws.client()
    c.pipeline([("SET", "s1", LARGE), ("RPUSH", "l", 1)])
    assert TOO_LARGE in refusal(c, "SORT", "l", "GET", "s*", "STORE", "to")


@pytest.mark.parametrize("write", [("HSET", "k", "f"), ("RPUSH", "k"), ("XADD", "k", "*", "f"), ("ARSET", "k", 0)], ids=lambda write: write[0])
def test_an_older_element_can_be_read_but_not_restored(ws, write):
    c = ws.client()
    ws.quota("BYTES", 0)
    c.call(*write, LARGE + bytes(MIB))
    ws.quota("BYTES", "60mb")
    assert TOO_LARGE in refusal(c, "RESTORE", "to", 0, c.call("DUMP", "k"))
    assert c.call("DEL", "k", "to") == 1


def test_a_document_with_too_long_a_name_is_not_restored(ws):
    ws.admin.call("JSON.SET", "k", "$", b'{"%s":1}' % LARGE)
    payload = ws.admin.call("DUMP", "k")
    ws.admin.call("DEL", "k")
    c = ws.client()
    assert TOO_LARGE in refusal(c, "RESTORE", "k", 0, payload) and c.call("EXISTS", "k") == 0


def test_the_properties_of_a_node_count_together(ws):
    c, half = ws.client(), GROW.format("x" * 11, 19)
    c.call("GRAPH.QUERY", "g", f"CREATE ({{a: {half}}})")
    assert TOO_LARGE in refusal(c, "GRAPH.QUERY", "g", "MATCH (n) SET n.b = n.a")
    ws.quota("BYTES", 0)
    c.call("GRAPH.QUERY", "g", "MATCH (n) SET n.b = n.a, n.c = 1")
    ws.quota("BYTES", "60mb")
    c.call("GRAPH.QUERY", "g", "MATCH (n) REMOVE n.c")
    c.call("GRAPH.QUERY", "g", "MATCH (n) DELETE n")


def test_the_names_of_a_top_k_list_count_together(ws):
    c, names = ws.client(), [b"%03d" % i * 20_000 for i in range(200)]
    c.pipeline([("TOPK.RESERVE", "k", 1000, 5000, 3, 0.9), ("TOPK.RESERVE", "short", 5)])
    c.call("TOPK.ADD", "k", *names[:100])
    assert TOO_LARGE in refusal(c, "TOPK.ADD", "k", *names[100:])
    assert len(c.call("TOPK.LIST", "k")) == 100
    c.call("TOPK.ADD", "short", *names)


def test_the_destinations_of_a_series_count_together(ws):
    c, names = ws.client(), [b"{k}%d" % i + b"x" * (3 * MIB) for i in range(4)]
    c.pipeline([("TS.CREATE", name) for name in ("k", *names)])
    for name in names[:3]:
        c.call("TS.CREATERULE", "k", name, "AGGREGATION", "sum", 10)
    assert TOO_LARGE in refusal(c, "TS.CREATERULE", "k", names[3], "AGGREGATION", "sum", 10)


def test_a_multi_across_nodes_stores_no_such_element():
    with start_cluster(2, shards=2, args=SETTINGS, prefix=in_container(LIMIT)) as cluster:
        c = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "64mb").client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))  # Each node must first learn of the workspace.
        for key, other in (("{a}", "{b}"), ("{b}", "{a}")):
            assert TOO_LARGE in str(c.pipeline([("MULTI",), ("GET", other), ("HSET", key, "f", LARGE), ("EXEC",)])[-1])[:200]
        assert c.call("DBSIZE") == 0
