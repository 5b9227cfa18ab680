"""Writes that a full workspace may still run, because they seldom make it grow. They are measured, and refused once they have."""

import pytest

from moonlib.cluster import start_cluster
from moonlib.resp import ReplyError, encode
from moonlib.server import start_process
from moonlib.together import until, until_at_rest
from moonlib.workspaces import Workspace, refusal

QUOTA, SOURCE_BYTES = 2 << 20, 100_000
LONG_KEY = "k" * 200
PUSH = "for i = 1, 500 do redis.call('MQ', 'PUSH', 'q', 'a', 1) end"


@pytest.fixture
def node():
    with start_process(shards=2, args=["--workspace-time-share", 100]) as node:
        yield node


def until_refused(client, command, most=5000):
    """Returns how many of the commands have run."""
    for i in range(most):
        if (reply := client.call_raw(*command(i))).startswith(b"-"):
            assert b"quota" in reply
            return i
    raise AssertionError("nothing is refused")


@pytest.mark.parametrize(("source", "overwrite"), [
    (("SET", "from", bytes(SOURCE_BYTES)), lambda key: ("COPY", "from", key, "REPLACE")),
    (("SET", "from", bytes(SOURCE_BYTES)), lambda key: ("BITOP", "NOT", key, "from")),
    (("SADD", "from", *range(2000)), lambda key: ("SUNIONSTORE", key, "from")),
    (("SET", "from", 1), lambda key: ("MSET", *[key, ""] * 40, key, bytes(30_000)))], ids=["COPY", "BITOP", "SUNIONSTORE", "MSET"])
def test_overwrites_that_grow_end_near_the_quota(node, source, overwrite):
    tenant = Workspace(node, "BYTES", QUOTA)
    c = tenant.client()
    c.call(*source)
    until_refused(c, overwrite, most=until_refused(c, lambda i: ("SET", i, bytes(1000))))
    assert tenant.info()["bytes"] < QUOTA + 3 * SOURCE_BYTES


def test_overwrites_that_do_not_grow_go_on_above_the_quota(node):
    tenant = Workspace(node, "BYTES", QUOTA)
    c = tenant.client()
    keys = until_refused(c, lambda i: ("SET", i, bytes(1000)))
    tenant.quota("BYTES", QUOTA // 2)
    assert set(c.pipeline([("SET", i, bytes(900)) for i in range(keys)])) == {b"OK"}


def test_leases_end_above_the_quota_but_the_queue_can_be_worked_off(node):
    tenant = Workspace(node, "BYTES", QUOTA)
    c = tenant.client()
    c.call("MQ", "CREATE", "q", "LEASE", 600_000)
    until_refused(c, lambda _: ("EVAL", PUSH, 0))
    tenant.quota("BYTES", QUOTA // 2)
    for _ in range(3):
        leased = []
        while not isinstance(messages := c.pipeline([("MQ", "POP", "q", "COUNT", 100)])[0], ReplyError):
            assert messages, "nothing is refused"
            leased += [message[0] for message in messages]
        assert leased and "quota" in str(messages) and tenant.info()["bytes"] < QUOTA * 1.25
        assert c.call("MQ", "ACK", "q", *leased) == len(leased)


def test_the_messages_of_a_crashed_consumer_are_delivered_again_without_credit(node):
    tenant = Workspace(node, "BYTES", QUOTA)
    c = tenant.client()
    c.call("MQ", "CREATE", "q", "LEASE", 600_000)
    until_refused(c, lambda _: ("EVAL", PUSH, 0))
    first = c.call("MQ", "POP", "q")[0][0]
    until_refused(c, lambda _: ("MQ", "POP", "q", "COUNT", 100))
    assert c.call("MQ", "EXTEND", "q", first, "LEASE", 1) == 1
    until(lambda: c.call("MQ", "PEEK", "q")[0][0] == first)
    assert [message[0] for message in c.call("MQ", "POP", "q", "COUNT", 100)] == [first]


def test_replayed_dead_letters_end_above_the_quota(node):
    tenant = Workspace(node, "BYTES", QUOTA)
    c = tenant.client()
    c.call("MQ", "CREATE", "q")
    until_refused(c, lambda _: ("EVAL", "for i = 1, 500 do redis.call('XADD', '{q}::mq:dlq', '*', 'a', 1) end", 0))
    assert until_refused(c, lambda _: ("MQ", "DLQ", "REPLAY", "q", "COUNT", 500), most=400) > 0
    assert tenant.info()["bytes"] < QUOTA * 1.4


def test_keys_that_move_to_other_databases_end_above_the_quota(node):
    tenant = Workspace(node, "SPREAD", "BYTES", QUOTA // 2)
    c = tenant.client()
    c.pipeline([("SET", i, 1) for i in range(20_000)])
    until_refused(c, lambda i: ("MOVE", i, 1 + i % 15))
    assert tenant.info()["bytes"] < QUOTA


def test_deleted_samples_that_fill_the_destinations_of_rules_end_above_the_quota(node):
    tenant = Workspace(node, "BYTES", QUOTA // 4)
    c = tenant.client()
    c.pipeline([("TS.ADD", "s", i, i / 7) for i in range(10_000)])
    c.pipeline([write for i in range(30) for write in (("TS.CREATE", i), ("TS.CREATERULE", "s", i, "AGGREGATION", "avg", 2))])
    until_refused(c, lambda i: ("TS.DEL", "s", 2 * i, 2 * i))
    assert tenant.info()["bytes"] < QUOTA // 2


def test_dropping_an_index_creates_no_graph_at_a_full_quota(node):
    c = Workspace(node, "KEYS", 10).client()
    assert until_refused(c, lambda i: ("GRAPH.QUERY", i, "DROP INDEX IF EXISTS FOR (n:L) ON (n.a)"), most=20) == 10


def send_together(tenant, commands):
    """Returns the first byte of each reply."""
    crowd = [tenant.client() for _ in commands]
    for client, command in zip(crowd, commands, strict=True):
        client.send(encode(command))
    return {client.socket.recv(1) for client in crowd}


def test_graph_writes_that_have_queued_meet_the_quota_when_they_commit(node):
    tenant = Workspace(node, "BYTES", QUOTA)
    tenant.client().call("GRAPH.QUERY", "g", "CREATE ()")
    slow = "UNWIND range(1, 2000) AS a UNWIND range(1, 2000) AS b WITH count(*) AS n CREATE ()"
    small = "UNWIND range(1, 50) AS i CREATE ({t: '" + "t" * 1000 + "' + toString(rand())})"
    assert send_together(tenant, [("GRAPH.QUERY", "g", text) for text in (slow, *[small] * 150)]) == {b"*", b"-"}
    assert tenant.info()["bytes"] < QUOTA * 1.25


def test_copies_of_a_graph_that_replace_keys_meet_the_quota_when_they_end(node):
    tenant = Workspace(node, "BYTES", 4 * QUOTA)
    c = tenant.client()
    c.pipeline([("GRAPH.QUERY", "g", "UNWIND range(1, 10000) AS i CREATE ({i: i})")] * 4 + [("SET", i, 1) for i in range(12)])
    assert b"-" in send_together(tenant, [("COPY", "g", i, "REPLACE") for i in range(12)])
    assert tenant.info()["bytes"] < 4 * QUOTA * 1.25


MOVES = {"RENAME": "redis.call('SET', KEYS[1], ARGV[1])", "SMOVE": "redis.call('SADD', KEYS[1], ARGV[1])"}


@pytest.mark.parametrize("move", MOVES)
@pytest.mark.parametrize("quota", [("BYTES", QUOTA), ("KEYS", 20)], ids=["bytes", "keys"])
def test_what_moves_to_another_node_counts_there(move, quota):
    with start_cluster(2, shards=2) as cluster:
        tenant, value = Workspace(cluster.nodes[0].server, "SPREAD", *quota), bytes(SOURCE_BYTES)
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))  # Each node must first learn of the workspace.

        def step(i):
            c.call("EVAL", MOVES[move], 1, "{a}", value)
            return move, "{a}", f"{{b}}{i}", *[value] * (move == "SMOVE")

        moved = until_refused(c, step, most=40)
        assert 20 <= moved <= 27 and c.pipeline([("EXISTS", "{a}"), ("DBSIZE",)]) == [1, moved + 1]


@pytest.mark.parametrize("write", [lambda i: ("RENAME", f"{{b}}{i}", f"{{b}}{i}" + "n" * SOURCE_BYTES),
                                   lambda i: ("XREADGROUP", "GROUP", i, "c", "STREAMS", "{b}s", ">")], ids=["RENAME", "XREADGROUP"])
def test_a_multi_across_nodes_ends_above_the_quota(write):
    with start_cluster(2, shards=2) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", QUOTA)
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))
        c.pipeline([("XADD", "{b}s", "*", "a", 1)] * 1000 + [make for i in range(100) for make in (("SET", f"{{b}}{i}", 1), ("XGROUP", "CREATE", "{b}s", i, 0))])
        replies = [c.pipeline([("MULTI",), ("GET", "{a}"), write(i), ("EXEC",)])[-1] for i in range(100)]
        assert "quota" not in str(replies[0]) and "quota" in str(replies[-1])
        assert tenant.info()["bytes"] < QUOTA * 1.4


def test_small_commits_do_not_renew_the_credit():
    with start_cluster(2, shards=2) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", QUOTA // 4)
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))
        for i in range(300):
            c.pipeline([("SET", "{a}", bytes(4000)), ("RENAME", "{a}", f"{{b}}{i}")])
        assert tenant.info()["bytes"] < QUOTA // 4 * 1.3


def test_the_history_of_ttls_across_nodes_ends_at_the_quota():
    with start_cluster(2, shards=2) as cluster:
        tenant, key = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", QUOTA // 4), "{b}" + "k" * 2000
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))
        c.pipeline([("TEMPORAL.RETAIN", "", 10 ** 9), ("SET", key, 1)])
        script = "redis.call('GET', KEYS[1]) for i = 1, 10 do redis.call('PEXPIRE', KEYS[2], 1e6 + i) end"
        until_refused(c, lambda _: ("EVAL", script, 2, "{a}", key), most=100)
        assert tenant.info()["bytes"] < QUOTA // 4 * 1.25


@pytest.mark.parametrize("pops", [[("LMPOP", 1, LONG_KEY, "LEFT")] * 50, [("MULTI",), *[("BLPOP", LONG_KEY, 0)] * 50, ("EXEC",)],
                                  [("TXN", "BEGIN"), *[("LPOP", LONG_KEY)] * 50, ("TXN", "COMMIT")]], ids=["LMPOP", "BLPOP", "TXN"])
def test_the_history_of_any_pop_ends_above_the_quota(pops):
    with start_process(shards=2, args=["--maxmemory", "40mb", "--workspace-time-share", 100]) as node:
        tenant = Workspace(node, "BYTES", QUOTA // 4)
        Workspace(node, "BYTES", "39mb")  # No memory is unclaimed.
        c = tenant.client()
        c.pipeline([("RPUSH", LONG_KEY, *range(1000))] * 10 + [("TEMPORAL.RETAIN", "", 10 ** 9)])
        assert any("quota" in str(c.pipeline(pops)) for _ in range(190))
        assert tenant.info()["bytes"] < QUOTA // 4 * 1.4


def test_the_history_of_pops_across_nodes_ends_above_the_quota():
    with start_cluster(2, shards=2, args=["--maxmemory", "40mb"]) as cluster:
        tenant, key = Workspace(cluster.nodes[0].server, "SPREAD", "BYTES", QUOTA // 4), "{b}" + "k" * 200
        Workspace(cluster.nodes[0].server, "BYTES", "39mb")  # No memory is unclaimed.
        c = tenant.client()
        until(lambda: all(c.call_raw("DEL", key) == b":0\r\n" for key in ("{a}", "{b}")))
        c.pipeline([("RPUSH", key, *range(1000))] * 10 + [("TEMPORAL.RETAIN", "", 10 ** 9)])
        script = "redis.call('GET', KEYS[1]) for i = 1, 50 do redis.call('LPOP', KEYS[2]) end"
        until_refused(c, lambda _: ("EVAL", script, 2, "{a}", key), most=400)
        assert tenant.info()["bytes"] < QUOTA // 4 * 1.4


@pytest.mark.parametrize("grows", ["pending entries", "an index"])
def test_a_quarter_above_a_large_quota_refuses_no_neighbour(grows):
    with start_process(shards=2, args=["--maxmemory", "16mb", "--workspace-time-share", 100]) as node:
        tenant, neighbour = Workspace(node, "BYTES", "13mb"), Workspace(node, "BYTES", "1mb").client()
        c = tenant.client()
        if grows == "an index":
            until_refused(c, lambda i: ("HSET", f"{i % 20}:{i}", "t", " ".join(f"w{i}x{k}" for k in range(20)), "other", bytes(5000)))
            c.call("DEL", *[f"0:{20 * i}" for i in range(20)])
            c.pipeline([("MULTI",), *[("FT.CREATE", i, "PREFIX", 1, f"{i}:", "SCHEMA", "t", "TEXT") for i in range(20)], ("EXEC",)])
            until_at_rest(node.pid)
            assert tenant.info()["bytes"] > 14 << 20
        else:
            until_refused(c, lambda i: ("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM") if i == 0 else
                          ("EVAL", "for i = 1, 5000 do redis.call('XADD', 's', '*', 'a', 1) end", 0))
            until_refused(c, lambda _: ("XREADGROUP", "GROUP", "g", "a", "COUNT", 1000, "STREAMS", "s", ">"))
        assert set(neighbour.pipeline([("SET", i, bytes(1000)) for i in range(900)])) == {b"OK"}
        assert "quota" in refusal(c, "SET", "k", bytes(1 << 20))
