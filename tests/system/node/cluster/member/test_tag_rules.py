"""Tag rules keep all keys of a prefix in one slot (docs/operating/tag-rules.md)."""
import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import Running, ctl, done, move_slots
from moonlib.group_replication import STEADY, caught_up
from moonlib.groups import hand_over, in_sync
from moonlib.resp import encode
from moonlib.server import start_moon

RULE = "bull:*:"
DIGESTS = ["--enable-debug-command", "yes"]  # contents() needs DEBUG to compare a queue.
KEYS = [f"bull:mail:{n}" for n in range(40)]
TAKE = "local id = redis.call('RPOP', KEYS[1]) return redis.call('HSET', id, 'state', 'active')"


def plain(node):
    client = node.client()
    client.call("CLIENT", "CAPA", "proxy")
    return client


def rules_of(node):
    return node.call("CLUSTER", "TAGRULES", "LIST")[1]


def test_a_rule_from_its_suggestion_to_its_removal(tmp_path):
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=[*STEADY, *DIGESTS]) as cluster:
        first, second = cluster.nodes
        replica = in_sync([first, cluster.add(first)])[1]
        cluster.wait_ok()
        client, waiter = plain(first), plain(second)
        client.pipeline([*(("SET", key, 1) for key in KEYS), ("SET", "bull:{own}:1", 1)])
        assert client.call("BITOP", "OR", *KEYS) == 1 and f"tag-rules add '{RULE}'" in ctl("doctor", "-o", "json", "-p", second.port)[1]
        for bad in ("*:", "a*", "a b", "{a}", "a**b", "", "a" * 65):
            assert "A tag rule is" in first.error("CLUSTER", "TAGRULES", "ADD", bad)
        waiter.send(encode(["BLPOP", "bull:mail:wait", 0]))
        soon(lambda: any("\nblocked_clients:1\r" in node.text("INFO", "clients") for node in (first, second)))
        assert "in force" in done("cluster", "tag-rules", "add", RULE, "-p", second.port)
        assert client.call("EXISTS", *KEYS) == len(KEYS) and client.call("LPUSH", "bull:mail:wait", "job") == 1
        assert waiter.read_raw().endswith(b"job\r\n")
        slot = first.call("CLUSTER", "KEYSLOT", "{bull:mail:}")
        assert {node.call("CLUSTER", "KEYSLOT", key) for node in cluster.nodes for key in KEYS[:3]} == {slot}
        for node in cluster.nodes:  # A cluster client may send these keys to any node.
            queued = [("MULTI",), ("LPUSH", "bull:mail:wait", *KEYS), ("DEL", *KEYS), ("EXEC",)]
            assert node.client().pipeline([*queued, *[("EVAL", TAKE, 1, "bull:mail:wait")] * len(KEYS)])[4:] == [1] * len(KEYS)
        client.pipeline([("RENAME", KEYS[0], "bull:mail:first"), ("DEL", KEYS[1], KEYS[2]), ("MQ", "CREATE", "bull:mail:queue", "MAXDELIVERY", 1),
                         ("XADD", "{bull:mail:queue}::mq:dlq", "*", "f", "dead")])
        held = contents(client)
        assert len(held) == len(KEYS) + 1 and client.call("MQ", "DLQLEN", "bull:mail:queue") == 1
        owner, other = (first, second) if slot < 8192 else (second, first)
        move_slots(owner, other, slot, slot)
        caught_up(first, replica)
        hand_over(replica)
        for node in (second, first):
            node.kill()
            node.start()
            cluster.wait_ok()
        client = plain(replica)
        assert contents(client) == held and rules_of(cluster.add()) == [RULE.encode()]
        done("backup", "create", tmp_path / "backup", "-p", second.port)
        done("export", "rdb", tmp_path / "all.rdb", "--for", "moon", "-p", second.port)
        with start_moon(args=[*DIGESTS, "--dbfilename", "all.rdb"], folder=str(tmp_path)) as alone, start_cluster(primaries=2, args=DIGESTS) as fresh:
            fresh.wait_ok()
            done("restore", tmp_path / "backup", "-p", fresh.nodes[0].port, "--yes")
            assert contents(plain(fresh.nodes[0])) == held == contents(alone.client()) and rules_of(fresh.nodes[1]) == [RULE.encode()]
        client.call("FLUSHALL")
        assert client.call("CLUSTER", "TAGRULES", "DEL", RULE) == b"OK"
        assert len({client.call("CLUSTER", "KEYSLOT", key) for key in KEYS}) == len(KEYS)


@pytest.mark.full
def test_initial_rules_and_a_node_with_only_a_dump():
    with start_cluster(primaries=2, shards=2, args=["--cluster-initial-tag-rules", f"rq: {RULE}"]) as cluster:
        cluster.wait_ok()
        soon(lambda: all(rules_of(node) == [b"rq:", RULE.encode()] for node in cluster.nodes))
        assert plain(cluster.nodes[0]).call("MSETNX", *(word for key in KEYS for word in (key, 1))) == 1
        for node in cluster.nodes:
            node.call("SAVE")
            node.stop()
            node.start()
            cluster.wait_ok()
        assert plain(cluster.nodes[1]).call("EXISTS", *KEYS) == len(KEYS)


@pytest.mark.full
def test_writes_that_race_with_a_new_rule_are_kept():
    with start_cluster(primaries=2, shards=2, appendonly="yes") as cluster:
        cluster.wait_ok()
        client, admin = plain(cluster.nodes[0]), cluster.nodes[1].client()
        for attempt in range(12):
            keys = [f"q{attempt}:{n}" for n in range(20)]
            admin.send(encode(["CLUSTER", "TAGRULES", "ADD", f"q{attempt}:"]))
            replies = client.pipeline_raw([*[("INCR", "other")] * (attempt * 10), *(("SET", key, 1) for key in keys)])[-len(keys):]
            assert [admin.read_raw(), *replies] == [b"+OK\r\n"] * 21 and client.call("EXISTS", *keys) == len(keys)
        held = contents(client)
        for node in cluster.nodes:
            node.stop()
            node.start()
            cluster.wait_ok()
        assert contents(plain(cluster.nodes[0])) == held


@pytest.mark.full
def test_an_import_follows_the_rules_of_its_source(tmp_path):
    with start_cluster(primaries=2) as source, start_cluster(primaries=3) as target:
        source.wait_ok()
        target.wait_ok()
        client = plain(source.nodes[0])
        client.pipeline([("CLUSTER", "TAGRULES", "ADD", RULE), *(("SET", key, 1) for key in KEYS)])
        with Running(tmp_path / "log", "import", "follow", f"redis://127.0.0.1:{source.nodes[0].port}", "-p", target.nodes[0].port) as run:
            soon(lambda: "changes follow" in run.said())
            client.pipeline([("DEL", *KEYS[:9]), ("CLUSTER", "TAGRULES", "ADD", "rq:"), *(("SET", f"rq:{n}", 1) for n in range(40))])
            copy = plain(target.nodes[0])
            soon(lambda: contents(copy) == contents(client))
            soon(lambda: rules_of(target.nodes[1]) == [RULE.encode(), b"rq:"])
