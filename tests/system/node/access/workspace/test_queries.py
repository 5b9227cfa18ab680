"""One request of a tenant whose text, parameters or rules multiply its memory, on a node with little of it."""
import json
import signal
import socket
import struct
from pathlib import Path

import pytest

from moonlib.cluster import start_cluster
from moonlib.released import LEVEL_3, released_binary
from moonlib.resp import ReplyError, encode
from moonlib.server import is_sanitized, start_process
from moonlib.together import until
from moonlib.watch import used_memory
from moonlib.workspaces import Workspace, refusal

CAPPED = [] if is_sanitized() else ["prlimit", f"--as={300 << 20}", "--core=0"]
PEAK_BYTES = (128 if CAPPED else 256) << 20  # A sanitizer takes memory itself, and without the cap a workspace gets more.
CACHE = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]
OFFLOADING = [*CACHE, "--disk-offload", "yes", "--disk-offload-memory-percent", 0]
KEYS, DIM = 200, 16_000
VECTOR, LONG = struct.pack(f"<{DIM}f", *[1] * DIM), "n" * 600_000
PATH, SUM = "$" + ".a" * 8000, "1+" * 100 + "1"
WORDS = [f"w{i}" for i in range(500)]
TEXT = [("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "g", "TAG", "p", "GEO"), ("HSET", "d", "t", "b c", "g", "a", "p", "1,1")]
VECTORS = [("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", DIM, "DISTANCE_METRIC", "L2"), ("HSET", "d", "v", VECTOR)]
JSON = [("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.a", "TAG"), ("JSON.SET", "d", "$", '{"a":"x"}')]
RULES = [("TS.CREATE", "s"), *[write for i in range(100) for write in (("TS.CREATE", i), ("TS.CREATERULE", "s", i, "AGGREGATION", "avg", 1))]]
# For each case: the state, a function that returns the request, and its error.
REFUSED = {
    "a long phrase": (TEXT, lambda: ("FT.SEARCH", "i", '"' + "b c " * 200_000 + '"'), "too many words"),
    "many words to check": (TEXT, lambda: ("FT.SPELLCHECK", "i", '"' + " ".join(f"x{i}" for i in range(5000)) + '"'), "too many words"),
    "a repeated field to check": (TEXT, lambda: ("FT.SPELLCHECK", "i", f"@{LONG}:(" + " ".join(f"x{i} (@t:y{i})" for i in range(500)) + ")"), "too many fields"),
    "a repeated dictionary": ([*TEXT, ("FT.DICTADD", "w", "a")], lambda: ("FT.SPELLCHECK", "i", "x", *["TERMS", "INCLUDE", "w"] * 101), "100 times"),
    "a long name of an index": ([], lambda: ("FT.CREATE", LONG[:257], "SCHEMA", "t", "TEXT"), "at most 256 bytes"),
    "a long name of a group": (TEXT, lambda: ("FT.SYNUPDATE", "i", LONG[:120], *range(9000)), "quota"),
    "many keys to sort by": (TEXT, lambda: ("FT.AGGREGATE", "i", "*", "SORTBY", 10_000, *["@t"] * 10_000), "too many properties"),
    "a repeated tag": (TEXT, lambda: ("FT.SEARCH", "i", "@g:{" + "|".join(["$p"] * 1000) + "}", "PARAMS", 2, "p", LONG), "repeats long parameters"),
    "a repeated vector": (VECTORS, lambda: ("FT.SEARCH", "i", "@v:[VECTOR_RANGE 1 $p] " * 1000, "PARAMS", 2, "p", VECTOR), "repeats long parameters"),
    "a repeated example": (VECTORS, lambda: ("FT.RECOMMEND", "i", "POSITIVE", *["d"] * 1000, "NEGATIVE", *["d"] * 1000), "OOM"),
    "a long pattern to explain": ([*TEXT, *[("HSET", i, "t", "bb") for i in range(64)]],
                                  lambda: ("FT.SEARCH", "i", f"w'bb{'*' * 3_000_000}'", "WITHSCORES", "EXPLAINSCORE", "LIMIT", 0, 64), "OOM"),
    "many filters": (TEXT, lambda: ("FT.SEARCH", "i", "*", *["GEOFILTER", "p", 1, 1, 1, "km"] * 1025), "too many filters"),
    "many steps": (TEXT, lambda: ("FT.AGGREGATE", "i", "*", *["FILTER", SUM] * 20_000), "OOM"),
    "many paths to test": (JSON, lambda: ("FT.SEARCH", "i", f"exists({PATH}) " * 400), "OOM"),
    "many paths to return": (JSON, lambda: ("FT.SEARCH", "i", "*", "RETURN", 400, *[f"{PATH}{i}" for i in range(400)]), "OOM"),
    "many paths to index": ([], lambda: ("FT.CREATE", "i", "ON", "JSON", "SCHEMA", *[w for i in range(10) for w in (PATH, "AS", i, "TAG")]), "quota"),
    "many stop words": ([], lambda: ("FT.CREATE", "i", "STOPWORDS", 9000, *range(9000), "SCHEMA", "t", "TEXT"), "quota"),
    "many fields": ([("SET", "k", LONG)], lambda: ("FT.CREATE", "i", "SCHEMA", *[w for i in range(1000) for w in (i, "TAG")]), "quota"),
    "many synonyms": ([*TEXT, ("FT.SYNUPDATE", "i", 1, *WORDS), ("HSET", "d", "t", " ".join(WORDS))], lambda: ("FT.SEARCH", "i", "w1 " * 1000, "SLOP", 1), "OOM"),
    "many positions in a graph": ([("GRAPH.QUERY", "g", f"CREATE (:A {{t: '{'b ' * 50_000}'}})"), ("GRAPH.QUERY", "g", "CALL db.idx.fulltext.createNodeIndex('A', 't')")],
                                  lambda: ("GRAPH.RO_QUERY", "g", f"""CALL db.idx.fulltext.queryNodes('A', '"{"b " * 1000}"') YIELD node RETURN 1"""), "too many positions"),
    "many values of a label": ([], lambda: ("TS.QUERYINDEX", "a=(" + "," * 12_000_000 + "1)"), "OOM"),
    "a long name for many rules": (RULES, lambda: ("RENAME", "s", LONG[:100_000]), "quota"),
    "a long name for many streams": ([("XGROUP", "CREATE", i, "g", 0, "MKSTREAM") for i in range(100)],
                                     lambda: ("XREADGROUP", "GROUP", "g", LONG[:40_000], "STREAMS", *range(100), *[">"] * 100), "quota"),
    "a value for many matches": ([("JSON.SET", "j", "$", str([0] * 1500))], lambda: ("JSON.SET", "j", "$[*]", f'"{LONG[:2000]}"'), "quota"),
    "values for many matches": ([("JSON.SET", i, "$", str([0] * 400)) for i in range(3)],
                                lambda: ("JSON.MSET", *[w for i in range(3) for w in (i, "$[*]", f'"{LONG[:2000]}"')]), "quota"),
    "many rules": (RULES, lambda: ("TS.MADD", *[w for i in range(2400) for w in ("s", i + 1, 1)]), "quota"),
}


def settle_neighbour(node):
    neighbour = Workspace(node, "BYTES", "1mb").client()
    until(lambda: neighbour.call_raw("SET", 0, 1) == b"+OK\r\n")
    neighbour.pipeline([("SET", i, "x" * 1000) for i in range(KEYS)])
    return neighbour


def peak_bytes(node):
    return int(Path(f"/proc/{node.pid}/status").read_text("ascii").split("VmHWM:")[1].split()[0]) << 10


def is_unharmed(neighbour):
    return neighbour.pipeline([("SET", 0, 1), ("DBSIZE",)]) == [b"OK", KEYS]


@pytest.mark.parametrize("case", REFUSED)
def test_a_request_that_multiplies_its_memory_is_refused(case):
    state, request, error = REFUSED[case]
    with start_process(shards=2, appendonly="yes", args=CACHE, prefix=CAPPED) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client()
        for write in state:
            c.call(*write)
        with pytest.raises(ReplyError, match=error):
            c.call(*request())
        assert peak_bytes(node) < PEAK_BYTES
        assert is_unharmed(neighbour)


@pytest.mark.parametrize("value", [f'"\\n{LONG}"', str([0] * 20_000)], ids=["a string with an escape", "a list"])
@pytest.mark.parametrize("expression", [" and ".join([".t"] * 400), ".t and (" * 400 + "1" + ")" * 400], ids=["flat", "nested"])
def test_a_filter_of_vectors_may_name_a_long_attribute_often(value, expression):
    with start_process(args=CACHE, prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        c.call("VADD", "k", "VALUES", 1, 1, "a", "SETATTR", f'{{"t": {value}}}')
        assert c.call("VSIM", "k", "ELE", "a", "FILTER", expression) == [b"a"]
        assert peak_bytes(node) < PEAK_BYTES


def test_a_query_may_have_thousands_of_words():
    with start_process() as node:
        c, text = Workspace(node, "BYTES", "1mb").client(), " ".join(f"w{i}" for i in range(4096))
        c.pipeline([*TEXT, ("HSET", "d", "t", text)])
        assert c.call("FT.SEARCH", "i", f'"{text}"', "NOCONTENT") == [1, b"d"]


@pytest.mark.full
def test_the_cursors_of_many_phrases_evict_no_key():
    with start_process(shards=2, args=CACHE) as node:
        neighbour, tenant = settle_neighbour(node), Workspace(node, "BYTES", "1mb")
        tenant.client().pipeline([*TEXT, *[("HSET", i, "t", "b " * 100) for i in range(10)]])
        clients = [tenant.client() for _ in range(30)]
        for c in clients:
            c.send(encode(["FT.SEARCH", "i", '"' + "b " * 1000 + '"']))
        for c in clients:
            assert is_unharmed(neighbour)
            c.read_raw()


@pytest.mark.parametrize(("expression", "items"), [("strlen(" + 'format("%s%s%s%s%s",@t,@t,@t,@t,' * 30 + "@t" + ")" * 31, 300_000),
                                                   ("+".join(["exists(split(@t))"] * 60), 300_000), ("exists(split(@t))", 7_000_000)],
                         ids=["formats", "splits", "one split"])
def test_a_filter_that_multiplies_a_document_is_a_failure_of_that_document(tmp_path, expression, items):
    for writes in [("HSET", "short", "t", "a,a"), ("HSET", "long", "t", "a," * items), ("FT.CREATE", "i", "FILTER", expression, "SCHEMA", "g", "TAG")], []:
        with start_process(folder=tmp_path, appendonly="yes", prefix=CAPPED) as node:
            c = node.client(resp=3)
            c.pipeline(writes)
            assert node.client().call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"short"]
            assert b"far more than the document holds" in c.call_raw("FT.INFO", "i")


def test_the_texts_of_a_filter_take_their_own_size():
    with start_process(args=CACHE) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c, texts = tenant.client(), [f'{i}"{LONG[:200]}' for i in range(200)]
        c.call("FT.CREATE", "i", "FILTER", "||".join(f"@t=={json.dumps(text)}" for text in texts), "SCHEMA", "t", "TAG")
        c.pipeline([("HSET", "in", "t", texts[7]), ("HSET", "out", "t", 7)])
        assert c.call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"in"] and tenant.info()["bytes"] < 1 << 20


@pytest.mark.skipif(not CAPPED, reason="the filter fits a node without a cap")
def test_a_filter_that_lacks_memory_ends_neither_a_start_nor_a_drop(tmp_path):
    names = [f"a{i}" for i in range(30)]
    fields = [word for name in names for word in (f'$["t","{name}"]', "AS", name, "TAG")]
    with start_process(shards=2, folder=tmp_path, appendonly="yes", prefix=CAPPED) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.call("JSON.SET", "d", "$", json.dumps({"t": "", "w": " ".join(f"{i:x}" for i in range(400_000))}))
        for _ in range(3):
            c.call("JSON.STRAPPEND", "d", "$.t", json.dumps("x" * 3_000_000))
        c.call("FT.CREATE", "filtered", "ON", "JSON", "FILTER", "||".join(f'@{name}=="a"' for name in names), "SCHEMA", *fields)
        c.call("FT.CREATE", "words", "ON", "JSON", "SCHEMA", "$.w", "TEXT")
        node.stop()
    with start_process(shards=2, folder=tmp_path, appendonly="yes", prefix=CAPPED) as node:
        c = tenant.client(node)
        # While the document is being read, the search itself may be refused for memory.
        until(lambda: all("is suspended" in refusal(c, "FT.SEARCH", name, "*", "NOCONTENT") for name in ("filtered", "words")))
        assert "is dropped, but" in refusal(c, "FT.DROPINDEX", "filtered", "DD")
        assert c.pipeline([("FT._LIST",), ("EXISTS", "d")]) == [[b"words"], 1]


def test_an_index_keeps_no_copy_of_the_last_document():
    with start_process() as node:
        c = node.client()
        c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", *[word for i in range(12) for word in ("$.t", "AS", i, "TEXT", "NOINDEX")])
        c.call("JSON.SET", "d", "$", json.dumps({"t": "x" * 2_000_000}))
        until(lambda: int(c.call("INFO", "memory").split(b"\nresident_work:")[1].split()[0]) < 16 << 20)


def test_an_index_keeps_no_copy_of_a_querys_tag():
    with start_process(args=CACHE) as node:
        neighbour, c, fields = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client(), [f"f{i}" for i in range(30)]
        c.call("FT.CREATE", "i", "SCHEMA", *[word for field in fields for word in (field, "TAG")])
        for field in fields:
            assert c.call("FT.SEARCH", "i", f"@{field}:{{$p}}", "PARAMS", 2, "p", LONG) == [0]
        assert is_unharmed(neighbour)


@pytest.mark.parametrize("kind", ["NUMERIC", "TAG"])
def test_an_index_keeps_little_of_deleted_documents(kind):
    """A field remembers its last failure, and has a buffer for folding tags."""
    with start_process(args=CACHE) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client()
        key, value = (LONG[:200_000], "x") if kind == "NUMERIC" else ("d", "," * 200_000)
        c.call("FT.CREATE", "i", "SCHEMA", *[word for field in range(100) for word in (field, kind)])
        for field in range(100):
            assert c.pipeline([("HSET", key, field, value), ("DEL", key)]) == [1, 1]
        assert is_unharmed(neighbour)


def test_a_shard_keeps_few_names_of_changed_documents():
    with start_process(args=CACHE) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "8mb").client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        for key in (f"{i}{LONG * 3}" for i in range(10)):
            assert [c.call("HSET", key, "t", 1), c.call("DEL", key)] == [1, 1]
        assert is_unharmed(neighbour)


def test_the_paths_of_one_write_share_its_working_memory():
    with start_process(prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "16mb").client()
        c.call("JSON.SET", "k", "$", "[1]")
        with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
            c.call("JSON.MSET", *["k", f"$[?(@==1||@{PATH[1:]})]", 1] * 500)
        assert c.call("JSON.MSET", *[word for i in range(20_000) for word in (i, "$", 1)]) == b"OK"


def test_the_labels_of_an_offloaded_series_still_count():
    with start_process(args=OFFLOADING) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.pipeline([("SET", "other", 1), ("TS.CREATE", "s", "LABELS", "a", LONG)])
        until(lambda: c.call("OBJECT", "TIER", "s") == b"disk")
        assert tenant.info()["bytes"] > len(LONG)
        c.call("DEL", "s")
        assert tenant.info()["bytes"] < 1000


def test_a_queue_keeps_nothing_of_an_earlier_name():
    with start_process(args=CACHE) as node:
        neighbour, c, name = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client(), LONG[:200_000]
        for queue in range(100):
            assert c.pipeline([("MQ", "CREATE", name), ("RENAME", name, queue)]) == [b"OK", b"OK"]
        assert is_unharmed(neighbour)


@pytest.mark.parametrize("create", [("MQ", "CREATE"), ("TS.CREATE",)], ids=["queue", "series"])
def test_the_copy_of_a_key_counts(create):
    with start_process() as node:
        tenant, name = Workspace(node, "BYTES", "1mb"), LONG[:140_000]
        c = tenant.client()
        c.pipeline([("SET", "other", 1), (*create, name)])
        assert tenant.info()["bytes"] > 2 * len(name)
        c.call("RENAME", name, "short")
        assert 0 < tenant.info()["bytes"] < 10_000
        c.call("RENAME", "short", name)
        assert tenant.info()["bytes"] > 2 * len(name)
        c.call("DEL", name)
        assert 0 < tenant.info()["bytes"] < 200


def test_a_series_counts_the_same_after_it_was_offloaded():
    with start_process(args=OFFLOADING) as node:
        tenant, name = Workspace(node, "BYTES", "1mb"), LONG[:4000]
        c = tenant.client()
        c.pipeline([("SET", "other", 1), ("TS.CREATE", name, "LABELS", "a", 1)])
        for time in (1, 2, 3):
            until(lambda: c.call("OBJECT", "TIER", name) == b"disk")
            assert 3 * len(name) < tenant.info()["bytes"] < 4 * len(name)  # The third copy is on disk.
            c.call("TS.ADD", name, time, 1)
        c.call("DEL", name)
        assert 0 < tenant.info()["bytes"] < 200


def test_open_transactions_share_the_work_budget():
    with start_process(args=CACHE, prefix=CAPPED) as node:
        neighbour, tenant = settle_neighbour(node), Workspace(node, "BYTES", "1mb")
        clients = [tenant.client() for _ in range(150)]
        replies = [c.pipeline_raw([("TXN", "BEGIN"), ("SETRANGE", i, 200_000, "x")])[1] for i, c in enumerate(clients)]
        assert 20 <= replies.count(b":200001\r\n") <= (16 << 20) // 200_000
        assert replies[-1].startswith(b"-OOM")
        assert is_unharmed(neighbour)


def test_the_first_change_of_a_graph_counts_toward_its_transaction():
    with start_process(args=CACHE) as node:
        neighbour, tenant = settle_neighbour(node), Workspace(node, "BYTES", "4mb")
        tenant.client().call("GRAPH.QUERY", "g", f"UNWIND range(1, 200) AS i CREATE ({{p: '{LONG[:5000]}'}})")
        replies = [tenant.client().pipeline_raw([("TXN", "BEGIN"), ("GRAPH.QUERY", "g", "MATCH (a) SET a.q = 1")])[1] for _ in range(25)]
        assert is_unharmed(neighbour)
        assert replies[0].startswith(b"*")
        assert replies[-1].startswith(b"-OOM the request")


def test_the_old_versions_of_a_graph_do_not_pile_up_in_a_multi():
    with start_process(args=CACHE) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "4mb").client()
        c.call("GRAPH.QUERY", "g", f"UNWIND range(1, 450) AS i CREATE ({{p: '{LONG[:60]}'}})")
        c.pipeline([("MULTI",), *[("GRAPH.QUERY", "g", f"MATCH (a) SET a.q = {i}") for i in range(1000)], ("EXEC",)])
        assert is_unharmed(neighbour)


def test_the_deleted_nodes_of_many_graphs_do_not_pile_up_in_a_multi():
    with start_process(args=CACHE) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "4mb").client()
        queries = f"UNWIND range(1, 1000) AS i CREATE ({{p: '{LONG[:500]}'}})", "MATCH (a) DELETE a"
        c.pipeline([("MULTI",), *[("GRAPH.QUERY", graph, query) for graph in range(60) for query in queries], ("EXEC",)])
        assert is_unharmed(neighbour)


def test_the_indexes_of_graphs_exceed_the_quota_only_into_free_memory():
    with start_process(args=[*CACHE, "--maxmemory", "32mb"]) as node:
        neighbour, c, operator = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client(), node.client()
        operator.pipeline([("SETRANGE", key, 1_000_000, "x") for key in range(25)])
        labels = [f"L{i}" for i in range(24)]
        c.pipeline([("GRAPH.QUERY", "g", f"CALL db.idx.fulltext.createNodeIndex('{label}', 't')") for label in labels])
        c.call("GRAPH.QUERY", "g", f"UNWIND range(1, 100) AS i CREATE (:{':'.join(labels)} {{t: reduce(s = '', j IN range(1, 50) | s + ' w' + i + 'x' + j)}})")
        replies = [c.call_raw("GRAPH.RO_QUERY", "g", f"CALL db.idx.fulltext.queryNodes('{label}', 'w1x1')") for label in labels]
        assert is_unharmed(neighbour)
        assert b"evicted_keys:0\r" in operator.call("INFO", "stats")
        assert any(reply.startswith(b"-OOM the index does not fit") for reply in replies)
        assert "quota" in refusal(c, "GRAPH.QUERY", "g", "CALL db.idx.fulltext.createNodeIndex('A', 't')")
        operator.call("DEL", *range(25))
        until(lambda: c.call_raw("GRAPH.RO_QUERY", "g", "CALL db.idx.fulltext.queryNodes('L0', 'w1x1')").startswith(b"*"))


@pytest.mark.parametrize("delete", [("UNLINK", "copy"), ("PEXPIRE", "copy", 0), ("SET", "copy", 1)], ids=lambda words: words[0])
def test_a_pipeline_builds_values_no_faster_than_they_are_freed(delete):
    with start_process(prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "16mb").client()
        c.call("HSET", "k", *[word for i in range(2000) for word in (i, LONG[:2000])])
        assert c.pipeline([("COPY", "k", "copy", "REPLACE"), delete] * 80)[::2] == [1] * 80
        assert peak_bytes(node) < PEAK_BYTES


def offload_zeros(c, keys):
    for key in keys:
        until(lambda key=key: c.call_raw("SETRANGE", key, 7_000_000, "x")[:1] == b":")  # Each node must first learn of the workspace.
        until(lambda key=key: c.call("OBJECT", "TIER", key) == b"disk")


@pytest.mark.full
def test_a_commit_loads_no_more_offloaded_values_than_fit():
    with start_process(args=[*OFFLOADING, "--maxmemory", "64mb"], prefix=CAPPED) as node:
        tenant, keys = Workspace(node, "BYTES", "16mb"), range(40)
        c, other = tenant.client(), tenant.client()
        offload_zeros(c, keys)
        for count, reply in (len(keys), b"-OOM the request"), (2, b"+OK"):
            c.call("TXN", "BEGIN")
            for key in keys[:count]:
                assert c.call("SETBIT", key, 1, 1) == 0
                until(lambda key=key: other.call("OBJECT", "TIER", key) == b"disk")
            assert c.call_raw("TXN", "COMMIT").startswith(reply)
        assert [c.call("GETBIT", key, 1) for key in keys[:3]] == [1, 1, 0]


@pytest.mark.full
def test_a_request_across_nodes_loads_no_more_offloaded_values_than_fit():
    with start_cluster(primaries=2, args=[*OFFLOADING, "--maxmemory", "64mb"], prefix=CAPPED) as cluster:
        c, keys = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "16mb").client(), range(90)
        offload_zeros(c, keys)
        for requests in ([("MGET", *keys)], [("DEL", *keys)], [("MULTI",), *[("STRLEN", key) for key in keys], ("EXEC",)],
                         [("MULTI",), *[("SETBIT", key, 1, 1) for key in keys], ("EXEC",)]):
            assert b"OOM the request" in c.pipeline_raw(requests)[-1]
            until(lambda: all(c.call("OBJECT", "TIER", key) == b"disk" for key in keys))


# For each case: the operator's command, and the tenant's requests.
OBSERVED = {
    "slow log": (("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 300), [("GET", "k")] * 300),
    "ACL log": (("CONFIG", "SET", "acllog-max-len", 300), [("AUTH", user, "wrong") for user in range(300)]),
    "hot keys": (("HOTKEYS", "START", "METRICS", 2, "CPU", "NET"), [("GET", f"{i}{LONG[:100_000]}") for i in range(100)]),
    "before-images": (("CONFIG", "SET", "cdc-before-images", "yes"), [("SREM", f"{i}{LONG * 7}", 1) for i in range(4)]),
}


@pytest.mark.parametrize("case", OBSERVED)
def test_what_observes_a_tenant_keeps_little_of_its_names(case):
    with start_process(appendonly="yes", args=CACHE) as node:
        (switch, requests), neighbour, c = OBSERVED[case], settle_neighbour(node), Workspace(node, "BYTES", "8mb").client()
        node.client().call(*switch)
        c.call("CLIENT", "SETNAME", LONG[:65_000])
        for request in requests:
            c.call_raw(*request)
        assert is_unharmed(neighbour)


@pytest.mark.full
@pytest.mark.skipif(not CAPPED, reason="a sanitizer needs its address space")
@pytest.mark.parametrize("nodes", ["alone", "cluster"])
def test_a_transaction_whose_events_do_not_fit_is_an_error_for_the_consumer(nodes):
    options = {"appendonly": "yes", "prefix": CAPPED, "args": ["--auto-aof-rewrite-percentage", 0]}
    with start_process(**options) if nodes == "alone" else start_cluster(primaries=1, **options) as started:
        node = started if nodes == "alone" else started.nodes[0].server
        consumer, c = node.client(), Workspace(node, "BYTES", "4mb").client()
        consumer.call("CDC.SLOT", "CREATE", "s", "$")
        c.call("EVAL", "local s = string.rep('\\1', 1000000) for i = 1, 15 do redis.call('SET', 'k', s) end", 0)
        with pytest.raises(ReplyError, match="OOM there is no memory to read the WAL"):
            consumer.call("CDC.READ", "*", "@s", "BLOCK", 0)
        assert len(consumer.call("CDC.READ", "*", "@s", "BLOCK", 0, "FORMAT", "RESP")[1:]) == 15


@pytest.mark.full
def test_the_events_of_many_consumers_stay_within_memory():
    with start_process(shards=2, appendonly="yes", args=["--client-write-timeout-ms", 0], prefix=CAPPED) as node:
        consumers, c = [node.client() for _ in range(8)], Workspace(node, "BYTES", "4mb").client()
        consumers[0].call("CDC.SLOT", "CREATE", "s", "$")
        c.call("EVAL", "local s = string.rep('\\1', 1000000) for i = 1, 8 do redis.call('SET', 'k', s) end", 0)
        for consumer in consumers:
            consumer.send(encode(["CDC.READ", "*", "@s", "BLOCK", 0]))
        for consumer in consumers:
            consumer.socket.recv(1, socket.MSG_PEEK)
        assert all(consumer.read_raw().startswith((b"*9", b"-OOM")) for consumer in consumers)


@pytest.mark.full
def test_the_before_images_of_one_commit_stay_within_memory():
    with start_process(appendonly="yes", args=["--cdc-before-images", "yes"], prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        c.call("SETRANGE", "k", 50_000, "x")
        c.pipeline([("TXN", "BEGIN"), *[("SETBIT", "k", 1, i % 2) for i in range(1500)], ("TXN", "COMMIT")])
        assert c.call("GETBIT", "k", 1) == 1


def test_the_list_of_clients_shows_little_of_a_tenants_names():
    with start_process() as node:
        c, name = Workspace(node, "BYTES", "1mb").client(), LONG[:65_000]
        c.pipeline([("CLIENT", "SETNAME", name), ("CLIENT", "SETINFO", "LIB-NAME", name), ("CLIENT", "SETINFO", "LIB-VER", name)])
        assert node.client().call("CLIENT", "LIST").count(f"={name[:1024]} ".encode()) == 3
        assert c.call("CLIENT", "GETNAME") == name.encode()


@pytest.mark.full
def test_the_slow_logs_of_many_graphs_evict_no_key():
    with start_process(args=[*CACHE, "--maxmemory", "6mb"]) as node:
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "1mb").client()
        for graph in range(250):
            c.call("GRAPH.QUERY", graph, "CREATE ()")
            while not c.call("GRAPH.SLOWLOG", graph):
                c.call_raw("GRAPH.RO_QUERY", graph, "UNWIND range(1, 10000) AS i UNWIND range(1, 10000) AS j RETURN max(i + j)", "TIMEOUT", 11)
        assert is_unharmed(neighbour)


@pytest.mark.full
def test_an_index_is_built_over_a_few_offloaded_values_at_a_time():
    with start_process(shards=1, args=OFFLOADING, prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "32mb").client()
        for key in range(100):
            c.call("HSET", key, "t", 1, "x", LONG * 6)
            until(lambda key=key: c.call("OBJECT", "TIER", key) == b"disk")
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        assert c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [100]
        assert peak_bytes(node) < PEAK_BYTES


# For each case: the writes, and the command that reads their words.
LONG_NAMED = {
    "one group": ([("FT.SYNUPDATE", "alias", "g", *range(3000))], "FT.SYNDUMP"),
    "many groups": ([("FT.SYNUPDATE", "alias", group, "a", group) for group in range(1500)], "FT.SYNDUMP"),
    "a dictionary": ([("FT.DICTADD", LONG[:200_000], *range(100_000))], "FT.DICTDUMP"),
}


@pytest.mark.full
@pytest.mark.parametrize("case", LONG_NAMED)
def test_a_checkpoint_seldom_repeats_a_long_name_that_the_previous_release_stored(tmp_path, case):
    (writes, dump), name = LONG_NAMED[case], LONG[:200_000]
    keeps_wal = {"shards": 1, "folder": tmp_path, "appendonly": "yes", "args": ["--auto-aof-rewrite-percentage", 0, "--save", ""]}
    with start_process(binary=released_binary(LEVEL_3), **keeps_wal) as old:
        c = old.client()
        for write in ("FT.CREATE", name, "SCHEMA", "t", "TEXT"), ("FT.ALIASADD", "alias", name), *writes:
            c.call(*write)
        words = c.call(dump, name)
    for _ in range(2):
        with start_process(prefix=CAPPED, **keeps_wal) as node:
            c = node.client()
            assert c.call(dump, name) == words
            c.call("BGREWRITEAOF")
            until(lambda c=c: b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
            assert b"aof_last_bgrewrite_status:ok" in c.call("INFO", "persistence")
            assert c.call("SAVE") == b"OK"
            assert peak_bytes(node) < PEAK_BYTES


def test_a_command_across_nodes_repeats_its_arguments_within_the_budget():
    with start_cluster(primaries=2, args=CACHE, prefix=CAPPED) as cluster:
        c, streams = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "1mb").client(), range(300)
        for stream in streams:  # Each node must first learn of the workspace.
            until(lambda stream=stream: c.call_raw("XGROUP", "CREATE", stream, "g", 0, "MKSTREAM") == b"+OK\r\n")
        for request in (("XREADGROUP", "GROUP", "g", LONG[:200_000], "STREAMS", *streams, *[">"] * len(streams)),
                        ("XREAD", *["COUNT", 1] * 20_000, "STREAMS", *range(3000), *[0] * 3000)):
            with pytest.raises(ReplyError, match="OOM the request needs more working memory"):
                c.call(*request)
        assert all(peak_bytes(node.server) < PEAK_BYTES for node in cluster.nodes)


def test_the_results_that_a_node_collects_for_another_stay_within_the_budget():
    with start_cluster(primaries=2, args=CACHE, prefix=CAPPED) as cluster:
        c, streams = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", "4mb").client(), "abcd" * 1000
        for stream in "abcd":  # Each node must first learn of the workspace.
            until(lambda stream=stream: c.call_raw("XADD", stream, 1, "f", LONG[:400_000]) == b"$3\r\n1-0\r\n")
        assert c.call_raw("XREAD", "STREAMS", *streams, *[0] * len(streams)).startswith(b"-OOM")
        assert b"OOM the request" in c.pipeline_raw([("MULTI",), *[("XRANGE", stream, "-", "+") for stream in streams], ("EXEC",)])[-1]
        assert len(c.call("XREAD", "STREAMS", *"abcd", 0, 0, 0, 0)) == 4
        assert all(peak_bytes(node.server) < PEAK_BYTES for node in cluster.nodes)


def test_a_cluster_applies_synonyms_without_a_copy_of_a_long_name_for_each():
    with start_cluster(primaries=1, prefix=CAPPED) as cluster:
        node, name, words = cluster.nodes[0].server, LONG[:200_000], ["skipinitialscan", *[f"w{i}" for i in range(3000)]]
        c = node.client()
        c.call("FT.CREATE", name, "SCHEMA", "t", "TEXT")
        c.call("FT.SYNUPDATE", name, "g", "SKIPINITIALSCAN", *words)
        assert sorted(c.call("FT.SYNDUMP", name)[::2]) == sorted(word.encode() for word in words)
        assert peak_bytes(node) < PEAK_BYTES


def test_the_definitions_that_wait_in_a_cluster_share_the_quota():
    with start_cluster(primaries=1, args=CACHE) as cluster:
        node = cluster.nodes[0].server
        neighbour, tenant = settle_neighbour(node), Workspace(node, "BYTES", "1mb")
        clients = [tenant.client() for _ in range(40)]
        for i, c in enumerate(clients):
            c.send(encode(["FT.DICTADD", i, *[f"{word}{LONG[:100]}" for word in range(2000)]]))
        replies = [c.read_raw() for c in clients]
        assert b":2000\r\n" in replies
        assert tenant.info()["bytes"] < 1.25 * (1 << 20)
        assert is_unharmed(neighbour)


def test_a_clusters_copies_of_definitions_evict_no_key():
    with start_cluster(primaries=1, args=CACHE) as cluster:
        node = cluster.nodes[0].server
        neighbour, c = settle_neighbour(node), Workspace(node, "BYTES", "12mb").client()
        for i in range(25):
            c.call("FT.DICTADD", i, *[f"{word}{LONG[:100]}" for word in range(2000)])
        assert is_unharmed(neighbour)


def test_a_cluster_keeps_little_of_dropped_indexes():
    with start_cluster(primaries=1, args=CACHE) as cluster:
        node = cluster.nodes[0]
        neighbour, c = settle_neighbour(node.server), Workspace(node.server, "BYTES", "4mb").client()
        for i in range(60):
            c.call("FT.CREATE", i, "PREFIX", 1, LONG[:400_000], "SCHEMA", "t", "TAG")
            c.call("FT.DROPINDEX", i)
            assert is_unharmed(neighbour)
        with pytest.raises(ReplyError, match="at most 256 bytes"):
            c.call("FT.DICTADD", LONG[:200_000], *range(500))
        # The entries are held twice: 8 MiB since the last snapshot, and 2 MiB from before it.
        until(lambda: int(node.text("INFO", "memory").split("resident_system:")[1].split()[0]) < 32 << 20)


@pytest.mark.parametrize(("write", "count", "query"), [
    (lambda i: ("TS.ADD", i, 1, 1, "LABELS", "a", "b", "c", i), 20_000, ("TS.MGET", "WITHLABELS", "FILTER", "a=b")),
    # The filter makes each search take many slices. Searches that end in their first one never hold memory at the same time.
    pytest.param(lambda i: ("VADD", "v", "VALUES", 2, 1, i, i, "M", 4, "EF", 4, "SETATTR", '{"a":1}'), 30_000,
                 ("VSIM", "v", "ELE", 1, "COUNT", 10 ** 6, "TRUTH", "FILTER", ".a + .a + .a > 0"),
                 marks=pytest.mark.skipif(is_sanitized(), reason="under a sanitizer these searches take minutes of CPU"))], ids=["series", "vectors"])
def test_a_crowd_of_forwarded_queries_is_charged_where_they_run(write, count, query):
    """No engine counts these, and together they would take several hundred megabytes."""
    with start_cluster(2, shards=2, args=["--workspace-time-share", 100]) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "BYTES", "16mb")
        tenant.client().pipeline([write(i) for i in range(count)])
        entry, owner = sorted((node.server for node in cluster.nodes), key=lambda server: used_memory(server.client()))
        before, crowd = peak_bytes(owner), [tenant.client(entry) for _ in range(800)]
        entry.signal(signal.SIGSTOP)  # Otherwise a slow sender's queries end before they become a crowd.
        try:
            for client in crowd:
                client.send(encode(query))
        finally:
            entry.signal(signal.SIGCONT)
        assert b"-OOM the request needs" in {client.socket.recv(22) for client in crowd}
        assert peak_bytes(owner) - before < PEAK_BYTES


@pytest.mark.parametrize("steps", [["FILTER", '@t=="%s"' % ("a" * (6 << 20))], ["APPLY", '"%s"' % ("a" * (200 << 10)), "AS", "x"] * 30], ids=["one", "many"])
def test_the_shards_do_not_each_copy_a_long_expression(steps):
    with start_process(shards=16, args=["--shard-threads", "all"]) as node:
        c = Workspace(node, "SPREAD", "BYTES", "16mb").client()
        c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), *[("HSET", i, "t", "a") for i in range(64)]])
        before = peak_bytes(node)
        assert c.call_raw("FT.AGGREGATE", "i", "*", "LOAD", 1, "@t", *steps).startswith(b"-OOM")
        assert is_sanitized() or peak_bytes(node) - before < 48 << 20
        assert c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@t", "FILTER", '@t!="%s"' % ("a" * 100_000), "GROUPBY", 0, "REDUCE", "COUNT", 0)[1][1] == b"64"


def test_a_spell_check_ends_after_the_timeout_of_searches():
    with start_process(args=["--search-timeout", 20]) as node:
        c = Workspace(node, "BYTES", "64mb").client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        c.call("FT.DICTADD", "d", *(f"{i * 2654435761 % 2**40:010x}" for i in range(20_000)))
        words = " ".join(f"w{i:08x}" for i in range(400))
        assert c.call_raw("FT.SPELLCHECK", "i", words, "DISTANCE", 4, "TERMS", "INCLUDE", "d").startswith(b"-Timeout")
