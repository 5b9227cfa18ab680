"""History copies a value before its first change, and the copy of short elements is several times as large. A workspace's quota bounds that."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon, start_process
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace

QUOTA, KEYS = 8 << 20, [f"{{a}}{i}" for i in range(72)]
MOST = QUOTA * 5 // 4 + (8 << 20)
FAR_OVER = "quota exceeded by far"


@pytest.fixture(name="tenant", scope="module", params=MODES)
def fixture_tenant(request):
    with start_moon(shards=2, args=["--enable-debug-command", "yes"]) as node:
        yield Workspace(node, request.param, "BYTES", QUOTA)


@pytest.fixture(name="c")
def fixture_c(tenant):
    """The lists take 7.7 MB, and 22 MB as history."""
    with tenant.client() as c:
        c.pipeline([("TEMPORAL.RETAIN", "", 0), ("FLUSHALL",)])
        until(lambda: tenant.info()["bytes"] < 100_000)
        c.call("RPUSH", KEYS[0], *[-4000] * 33_000)
        assert c.pipeline([("COPY", KEYS[0], key) for key in KEYS[1:]]) == [1] * 71
        yield c


@pytest.mark.parametrize("requests", [
    [("DEL", *KEYS)], [("MULTI",), ("UNLINK", *KEYS), ("EXEC",)], [("EVAL", "return redis.call('DEL', unpack(KEYS))", len(KEYS), *KEYS)],
    [("TXN", "BEGIN"), *[("DEL", key) for key in KEYS], ("TXN", "COMMIT")], [("FLUSHALL",)],
], ids=["DEL", "MULTI", "script", "TXN", "FLUSHALL"])
def test_the_copies_of_many_keys_count_together(c, requests):
    c.call("TEMPORAL.RETAIN", "", 10**9)
    assert FAR_OVER in str(c.pipeline(requests)[-1])
    assert c.pipeline([("EXISTS", *KEYS), ("DEL", KEYS[0])]) == [len(KEYS), 1]


@pytest.mark.parametrize("mode", MODES)
def test_a_refused_flush_leaves_the_indexes_and_the_keys_of_every_shard(mode):
    """In a cluster, each primary decides for its own keys."""
    with start_process(shards=2) as node:
        c = Workspace(node, mode, "BYTES", QUOTA).client()
        c.pipeline([("RPUSH", KEYS[0], *[-4000] * 33_000), *[("COPY", KEYS[0], key) for key in KEYS[1:]], *[("SET", i, 1) for i in range(20)],
                    ("FT.CREATE", "index", "SCHEMA", "t", "TEXT"), ("TEMPORAL.RETAIN", "", 10**9)])
        with pytest.raises(ReplyError, match=FAR_OVER):
            c.call("FLUSHDB")
        assert c.pipeline([("DBSIZE",), ("FT._LIST",)]) == [len(KEYS) + 20, [b"index"]]


def test_keys_are_deleted_one_by_one_only_up_to_the_limit(tenant, c):
    c.call("TEMPORAL.RETAIN", "", 10**9)
    with pytest.raises(ReplyError, match=FAR_OVER):
        for key in KEYS:
            c.call("DEL", key)
    assert tenant.info()["bytes"] < MOST + 100_000


def test_expired_keys_stay_hidden_until_their_history_fits(tenant, c):
    tenant.admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    c.pipeline([*[("PEXPIRE", key, 1) for key in KEYS], ("TEMPORAL.RETAIN", "", 10**9)])
    tenant.admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    until(lambda: c.call("EXISTS", *KEYS) == 0)
    assert tenant.info()["bytes"] < MOST + 100_000
    c.call("TEMPORAL.RETAIN", "", 0)
    until(lambda: tenant.info()["keys"] == 0)


def test_history_takes_no_memory_that_is_promised_to_a_neighbour():
    with start_moon(args=["--maxmemory", "40mb"]) as node:
        tenant = Workspace(node, "BYTES", "2mb")
        Workspace(node, "BYTES", "36mb")
        c, keys = tenant.client(), KEYS[:15]
        c.pipeline([("RPUSH", keys[0], *[-4000] * 33_000), *[("COPY", keys[0], key) for key in keys[1:]], ("TEMPORAL.RETAIN", "", 10**9)])
        assert FAR_OVER in str(c.pipeline([("DEL", key) for key in keys])[-1])
        assert tenant.info()["bytes"] < (2 << 20) * 5 // 4 + 100_000


def test_each_key_of_a_pop_counts_beside_disk_offload():
    with start_process(shards=1, args=["--disk-offload", "yes"]) as node:
        c, key = Workspace(node, "BYTES", "1mb").client(), "{a}kept" + "x" * 50_000
        c.pipeline([("RPUSH", key, *range(1000)), ("RPUSH", "{a}plain", 1), ("TEMPORAL.RETAIN", "{a}kept", 10**9)])
        with pytest.raises(ReplyError, match=FAR_OVER):
            for _ in range(1000):
                c.call("BLPOP", "{a}none", key, "{a}nothing", 0)
        assert c.call("BLPOP", "{a}none", "{a}plain", 0) == [b"{a}plain", b"1"]


def store_small_keys(c, thousands):
    for i in range(thousands):
        c.call("EVAL", "for i = 1, 1000 do redis.call('SET', KEYS[1] .. i, 'a value.') end", 1, f"{{{i}}}")


def test_the_history_of_small_keys_is_charged_in_full():
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", "64mb")
        c = tenant.client()

        def unpaid():
            return int(tenant.admin.call("INFO", "memory").split(b"used_memory:")[1].split()[0]) - tenant.info()["bytes"]

        store_small_keys(c, 100)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        before = unpaid()
        for i in range(50):
            c.call("DEL", *[f"{{{i}}}{j}" for j in range(1001)])
        until(lambda: unpaid() - before < 500_000, seconds=10)


@pytest.mark.full
def test_history_above_the_quota_leaves_room_in_the_process():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(160 << 20)) as node:
        c, neighbour = (Workspace(node, "SPREAD", "BYTES", quota).client() for quota in ("88mb", "38mb"))
        store_small_keys(c, 1088)
        assert FAR_OVER in str(c.pipeline([("TEMPORAL.RETAIN", "", 10**9), ("FLUSHALL",)])[1])
        assert {neighbour.call("SET", i, bytes(8000)) for i in range(36 * 128)} == {b"OK"}
        assert peak_bytes(node) < 155 << 20


FIRST_CHANGES = {  # How a small value is made, and a change that the quota alone would not refuse.
    "stream": ([("XADD", "t", "*", "a long name of a field", 1)] * 100, ("XTRIM", "MAXLEN", 5)),
    "series": ([("TS.ADD", "t", i, 1) for i in range(1, 1000)], ("TS.DEL", 0, 900)),
    "set": ([("SADD", "t", *range(10000, 10400))], ("SREM", 10000)),
    "large set": ([("SADD", "t", *range(100_000, 100_400))], ("SREM", *range(100_000, 100_100))),
}


@pytest.mark.parametrize("in_txn", [False, pytest.param(True, marks=pytest.mark.full)])
@pytest.mark.parametrize("kind", FIRST_CHANGES)
def test_the_first_changes_of_many_values_stop_above_the_quota(kind, in_txn):
    making, (change, *args) = FIRST_CHANGES[kind]
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c = tenant.client()
        c.pipeline(making)
        count = c.pipeline([("COPY", "t", i) for i in range(10_000)]).count(1)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        for first in range(0, count, 40):
            changes = [(change, key, *args) for key in range(first, first + 40)]
            c.pipeline([("TXN", "BEGIN"), *changes, ("TXN", "COMMIT")] if in_txn else changes)
        assert QUOTA < tenant.info()["bytes"] < MOST + (1 << 20)


@pytest.mark.parametrize("is_bound", [True, False])
def test_a_stream_too_large_to_copy_takes_changes_that_need_no_copy(is_bound):
    with start_process(shards=2, args=["--maxmemory", "128mb"], prefix=in_container(160 << 20)) as node:
        place = Workspace(node, "BYTES", "100mb") if is_bound else node
        c, waiter = place.client(), place.client()
        for first in range(1, 60_000, 500):
            c.pipeline([("XADD", "s", i, "a", bytes(1000)) for i in range(first, first + 500)])
        c.pipeline([("XGROUP", "CREATE", "s", "g", 59_999), ("TEMPORAL.RETAIN", "", 10**9)])
        assert c.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        waiter.send(encode(["XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"]))
        until(lambda: b"blocked_clients:1" in node.client().call("INFO", "clients"))
        assert c.pipeline([("XACK", "s", "g", 60_000), ("XADD", "s", "MAXLEN", 60_000, 70_000, "a", 1)]) == [1, b"70000-0"]
        assert b"70000-0" in waiter.read_raw()
        with pytest.raises(ReplyError, match="no room for the copy"):
            c.call("XTRIM", "s", "MAXLEN", 30_000)


@pytest.mark.parametrize("change", [("HSET", "k", *["doc", 1] * 200), ("HDEL", "k", *["doc"] * 200)], ids=["HSET", "HDEL"])
@pytest.mark.parametrize("in_txn", [False, True])
def test_a_field_that_is_named_again_and_again_is_kept_once(tenant, c, change, in_txn):
    c.pipeline([("FLUSHALL",), ("HSET", "k", "doc", bytes(100_000), *range(4000)), ("TEMPORAL.RETAIN", "", 10**9)])
    c.pipeline([("TXN", "BEGIN"), change, ("TXN", "COMMIT")] if in_txn else [change])
    assert c.call("HSTRLEN", "k", "doc") <= 1
    until(lambda: tenant.info()["bytes"] < 1 << 20)


def test_a_large_series_takes_usual_changes_without_a_copy():
    with start_process(shards=1, args=["--workspace-time-share", 100]) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.pipeline([("TS.CREATE", "k", "ENCODING", "UNCOMPRESSED", "RETENTION", 10**6), ("TS.CREATE", "source"),
                    ("TS.CREATERULE", "source", "k", "AGGREGATION", "sum", 1), ("TS.MADD", "source", 1, 1, "source", 5000, 1)])
        for first in range(10, 790_000, 5000):
            c.call("EVAL", f"for i = {first}, {first + 4999} do redis.call('TS.ADD', KEYS[1], i, 1) end", 1, "k")
        c.call("TEMPORAL.RETAIN", "", 10**9)
        times = list(range(800_000, 801_000))
        assert c.call("TS.MADD", *[word for time in times for word in ("k", time, 1)]) == times
        assert c.pipeline([("TS.DEL", "k", 20, 29), ("EXPIRE", "k", 1000)]) == [10, 1] and tenant.info()["bytes"] < 17 << 20


@pytest.mark.parametrize("in_txn", [False, True])
def test_a_large_stream_takes_usual_changes_without_a_copy(in_txn):
    with start_process(shards=1, args=["--workspace-time-share", 100]) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()

        def change(*words):
            """The first TXN meets the rule only when it commits."""
            if in_txn:
                c.pipeline([("TXN", "BEGIN"), words])
            tenant.client().call("TEMPORAL.RETAIN", "", 10**9)
            return c.pipeline([("TXN", "COMMIT") if in_txn else words])[0]

        for _ in range(30):
            c.pipeline([("XADD", "s", "*", "a", bytes(1000))] * 490)
        for words in [("XTRIM", "s", "MAXLEN", 14_600), ("XADD", "s", "*", "a", 1), ("XGROUP", "CREATE", "s", "g", 0), ("EXPIRE", "s", 1000)]:
            assert not isinstance(change(*words), ReplyError), words
        assert c.call("XLEN", "s") == 14_601 and tenant.info()["bytes"] < 17 << 20


def test_a_condition_that_fails_copies_nothing(tenant, c):
    c.pipeline([("DEL", *KEYS[1:]), ("SET", "k", bytes(200_000)), ("TEMPORAL.RETAIN", "", 10**9)])
    until(lambda: tenant.info()["bytes"] < 400_000)
    assert c.pipeline([("SET", "k", 1, "NX"), ("SETNX", "k", 1), ("DELIFEQ", "k", 1), ("EXPIRE", "k", -1, "XX")]) == [None, 0, 0, 0]
    assert c.call_raw("DELIFEQ", KEYS[0], 1).startswith(b"-WRONGTYPE") and tenant.info()["bytes"] < 400_000
    assert c.call("DELIFEQ", "k", bytes(200_000)) == 1


def test_a_long_replay_ends_like_a_long_script():
    with start_process(shards=1, args=["--workspace-time-share", 100, "--busy-reply-threshold", 20]) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c = tenant.client()
        c.pipeline([*[("RPUSH", "k", *range(first, first + 5000)) for first in range(0, 200_000, 5000)], ("TEMPORAL.RETAIN", "", 10**9)])
        assert set(c.pipeline([("LREM", "k", 0, item) for item in range(300)])) == {1}
        now = c.call("TEMPORAL.SNAPSHOT_AT")
        with pytest.raises(ReplyError, match="longer than busy-reply-threshold"):
            c.call("TEMPORAL.GET", "k", "AS_OF", now, "DUMP")
        assert node.client().call("TEMPORAL.GET", tenant.prefix + b"k", "AS_OF", now, "DUMP")


def test_counting_adds_no_history(tenant, c):
    c.pipeline([("PFADD", "seen", *range(5000)), ("TEMPORAL.RETAIN", "", 10**9)])
    before = tenant.info()["bytes"]
    assert c.call("PFCOUNT", "seen") > 4900 and tenant.info()["bytes"] == before


@pytest.mark.full
@pytest.mark.parametrize("is_bound", [True, False])
def test_deletions_wait_for_the_holes_that_they_leave(is_bound):
    """The hashes grow side by side, so they share their pages."""
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(160 << 20)) as node:
        c, keys = Workspace(node, "SPREAD", "BYTES", "126mb").client() if is_bound else node.client(), range(4000)
        for field in range(62):
            assert set(c.pipeline([("HSET", key, field, bytes(400)) for key in keys])) == {1}
        c.call("TEMPORAL.RETAIN", "", 10**9)
        until(lambda: c.pipeline([*[("DEL", key * 1237 % len(keys)) for key in keys], ("DBSIZE",)])[-1] < 1000, pause=0.2)
        assert peak_bytes(node) < 152 << 20


@pytest.mark.full
def test_compacting_the_holes_of_graphs_takes_no_new_pages():
    """Other threads than the shard's have allocated their nodes."""
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--workspace-time-share", 100], prefix=in_container(160 << 20)) as node:
        tenant, keys = Workspace(node, "SPREAD", "BYTES", "126mb"), range(4000)
        c = tenant.client()
        while tenant.info()["bytes"] < 113 << 20:
            c.pipeline([("GRAPH.ADDNODE", key, "N", "a", "x" * 400) for key in keys])
        full = peak_bytes(node)
        c.pipeline([("DEL", key * 1237 % len(keys)) for key in range(1000)])
        until(lambda: int(tenant.admin.call("INFO", "memory").split(b"used_memory_rss:")[1].split()[0]) < full - (12 << 20), pause=0.05)
        assert peak_bytes(node) < full + (4 << 20)  # In the shard's own arena, the moved nodes would take 13 MiB.


@pytest.fixture(name="hemmed_in")
def fixture_hemmed_in():
    """A tenant beside whose quota all memory is claimed, so that it gets only a quarter more."""
    with start_process(shards=1, args=["--maxmemory", "40mb"]) as node:
        Workspace(node, "BYTES", "36mb")
        yield Workspace(node, "BYTES", QUOTA)


def test_a_commit_copies_a_sketch_whose_notes_would_outweigh_it(hemmed_in):
    c = hemmed_in.client()
    c.pipeline([*[("CF.RESERVE", key, 4000) for key in range(60)], ("TEMPORAL.RETAIN", "", 10**9)])
    assert c.pipeline([("TXN", "BEGIN"), *[("CF.INSERT", key, "ITEMS", *range(3000)) for key in range(60)], ("TXN", "COMMIT")])[-1] == b"OK"
    assert hemmed_in.info()["bytes"] < 3 << 20


def test_a_commit_keeps_the_names_of_a_top_k_list_only_once():
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c, changes = tenant.client(), [("TOPK.ADD", "k", *["n" * 50_000] * 2), *[("TOPK.ADD", "k", item) for item in range(300)]]
        c.pipeline([("TOPK.RESERVE", "k", 3, 400_000, 1, 0.9), ("TEMPORAL.RETAIN", "", 10**9)])
        assert c.pipeline([("TXN", "BEGIN"), *changes, ("TXN", "COMMIT")])[-1] == b"OK"
        assert tenant.info()["bytes"] < QUOTA


def test_the_write_that_crosses_the_limit_stops_the_next():
    """The value fits the quota, and its first change copies it."""
    with start_process(shards=1) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.pipeline([("SADD", "set", *range(1000)), *[("RPUSH", "k", bytes(100_000))] * 150, ("TEMPORAL.RETAIN", "", 10**9)])
        assert c.call("LSET", "k", 0, 1) == b"OK"
        before = tenant.info()["bytes"]
        assert before > 28 << 20
        assert FAR_OVER in str(c.pipeline([("SREM", "set", 1)])) and "quota" in str(c.pipeline([("SET", "k", 1)]))
        assert tenant.info()["bytes"] == before


@pytest.mark.parametrize("deletion", [("DEL", *KEYS), ("FLUSHALL",)], ids=["DEL", "FLUSHALL"])
def test_keys_can_be_deleted_as_soon_as_their_rule_is_gone(c, deletion):
    c.pipeline([("TEMPORAL.RETAIN", "", 10**9), *[("EXPIRE", key, 1000) for key in KEYS]])
    assert FAR_OVER in str(c.pipeline([deletion]))
    assert c.pipeline([("TEMPORAL.RETAIN", "", 0), deletion, ("DBSIZE",)])[-1] == 0


@pytest.mark.parametrize("deletion", [("FLUSHALL",), ("FT.DROPINDEX", "i", "DD")], ids=["FLUSHALL", "DD"])
@pytest.mark.parametrize("mode", MODES)
def test_a_deletion_in_slices_is_judged_before_the_first(mode, deletion):
    with start_process(shards=2, args=["--maxmemory", "40mb"]) as node:
        Workspace(node, "BYTES", "36mb")
        tenant = Workspace(node, mode, "BYTES", QUOTA)
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        for i in range(40):
            c.call("EVAL", "for i = 1, 1000 do redis.call('HSET', KEYS[1] .. i, 'n', 1) end", 1, f"{{{i}}}")
        assert FAR_OVER in str(c.pipeline([("TEMPORAL.RETAIN", "", 10**9), deletion]))
        assert c.pipeline([("DBSIZE",), ("FT.SEARCH", "i", "*", "LIMIT", 0, 0)]) == [40_000, [40_000]]
        tenant.quota("BYTES", "20mb")
        assert c.pipeline([deletion, ("DBSIZE",), ("FT._LIST",)]) == [b"OK", 0, []]


def test_an_index_is_dropped_with_all_its_offloaded_documents_or_none():
    """They take little on disk, and five times the quota as history."""
    args = ["--maxmemory", "1gb", "--disk-offload", "yes", "--disk-offload-memory-percent", 0]
    with start_process(shards=2, args=args) as node:
        tenant = Workspace(node, "BYTES", QUOTA)
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        for first in range(0, 2000, 100):
            assert c.pipeline([("HSET", first + i, "n", i, "t", bytes(20_000)) for i in range(100)]) == [2] * 100
            until(lambda: tenant.info()["bytes"] < QUOTA // 4)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        assert c.call_raw("FT.DROPINDEX", "i", "DD")[:1] == b"-" and c.call("DBSIZE") == 2000


def test_under_a_quota_that_counts_on_the_disk_history_leaves_a_third_of_maxmemory():
    """A replica needs that room for the values that it loads, and a neighbour for its writes."""
    with start_process(shards=2, args=["--maxmemory", "48mb", "--disk-offload", "yes", "--workspace-time-share", 100]) as node:
        tenant, neighbour = Workspace(node, "BYTES", "1gb"), Workspace(node, "BYTES", "8mb").client()
        c = tenant.client()
        c.call("TEMPORAL.RETAIN", "", 10**9)
        refusal = next(reply for i in range(1000) if (reply := c.call_raw("SET", "k", f"{i:0200000}")) != b"+OK\r\n")
        assert neighbour.call("SET", "k", bytes(100_000)) == b"OK"
        assert b"history" in refusal and 28 << 20 < tenant.info()["bytes"] < 34 << 20


def test_a_full_sync_offloads_values_to_make_room_for_history():
    """History comes last, and the values may be on other shards."""
    def start(*args):
        settings = ["--save", "", "--maxmemory", "128mb", "--disk-offload", "yes", "--workspace-time-share", 100]
        return start_process(shards=4, appendonly="yes", args=[*settings, *args], prefix=in_container(limit))

    limit = 152 << 20
    with start() as node:
        c, neighbour = (Workspace(node, "BYTES", "400mb").client() for _ in range(2))
        for first in range(0, 11_000, 200):
            neighbour.pipeline([("SET", first + i, bytes(10_000)) for i in range(200)])
        c.call("TEMPORAL.RETAIN", "", 10**9)
        for key in range(700):
            until(lambda key=key: c.pipeline([("SET", key, bytes(100_000)), ("DEL", key)]) == [b"OK", 1])
        for _ in range(4 if FULL else 1):
            with start("--replicaof", "127.0.0.1", node.port) as replica:
                until(lambda replica=replica: "after a full sync" in replica.log_tail())
                assert peak_bytes(replica) < limit
