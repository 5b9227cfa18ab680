"""The feature level of a cluster, and the upgrade of a cluster of the last release."""
import json
import select
import struct
import threading
import time

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import make_engines, released_writes
from moonlib.definitions import all_agree, library, moonctl
from moonlib.groups import ask, groups_of, hand_over, in_sync, serving, set_mode
from moonlib.released import LEVEL_1, LEVEL_2, released_binary
from moonlib.resp import Disconnected, ReplyError, parse, to_python
from moonlib.server import StartFailed, start_moon
from system.node.persistence.test_checkpoint import wait_rewritten


def upgrade(node, *words, **more):
    return moonctl(node, "cluster", "upgrade", *words, **more)


def test_a_new_cluster_is_at_the_newest_level():
    with start_cluster(primaries=2) as cluster:
        assert [node.info()["feature_level"] for node in cluster.nodes] == ["3", "3"]
        for action in ("status", "finish"):
            status = json.loads(upgrade(cluster.nodes[1], action, "-o", "json").stdout)
            assert (status["state"], status["level"]) == ("finished", 3)
            assert {(node["id"], node["level"]) for node in status["nodes"]} == {(node.id, 3) for node in cluster.nodes}


class Load(threading.Thread):
    """Writes documents, each to whichever node takes it, and keeps the names of those that were acknowledged."""

    def __init__(self, nodes):
        super().__init__(daemon=True)
        self.nodes, self.written, self.ends, self.clients = nodes, [], threading.Event(), {}
        self.start()

    def write(self, node, key):
        try:
            client = self.clients.get(node) or self.clients.setdefault(node, node.client())
            return client.call("HSET", key, "t", "hello") in (0, 1)
        except ReplyError:
            return False
        except (Disconnected, OSError):
            self.clients.pop(node, None)
            return False

    def run(self):
        while not self.ends.wait(0.002):
            key = f"doc:{len(self.written)}"
            if any(self.write(node, key) for node in self.nodes):
                self.written.append(key)

    def goes_on(self):
        count = len(self.written)
        soon(lambda: len(self.written) > count + 30)

    def end(self):
        self.ends.set()
        self.join()
        return self.written


def replace(node, binary, groups):
    node.stop()
    node.start(binary=binary)
    in_sync(next(group for group in groups if node in group))


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_a_large_cluster_keeps_all_links_until_its_upgrade_is_finished():
    with start_cluster(primaries=34, binary=released_binary(LEVEL_1), shards=1) as cluster:
        def upgrade_nodes(nodes):
            for node in nodes:
                node.stop()
                node.start(binary=None)
                soon(lambda node=node: node.info()["raft_leader"].strip("0") and node.info()["state"] == "ok")
            cluster.settle()

        def all_hear(publisher):
            subscribers = [node.client() for node in cluster.nodes]
            for subscriber in subscribers:
                subscriber.call("SUBSCRIBE", "news")
            publisher.call("PUBLISH", "news", publisher.id)
            for subscriber in subscribers:
                with subscriber:
                    assert to_python(parse(subscriber.read_raw()))[2].decode() == publisher.id

        upgrade_nodes(cluster.nodes[::2])
        time.sleep(20)  # This is longer than a link may stay idle at feature level 2.
        soon(lambda: all(len(node.call("CLUSTER", "LINKS")) == 33 for node in cluster.nodes))
        all_hear(cluster.nodes[-1])
        all_hear(cluster.nodes[-2])
        upgrade_nodes(cluster.nodes[1::2])
        assert upgrade(cluster.nodes[0], "finish", "--yes").returncode == 0
        soon(lambda: all(len(node.call("CLUSTER", "LINKS")) <= 24 for node in cluster.with_role("observer")))
        all_hear(cluster.with_role("observer")[0])


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_a_released_cluster_is_upgraded_under_load_goes_back_and_finishes():
    old = released_binary(LEVEL_1)
    with start_cluster(primaries=3, replicas=1, binary=old, appendonly="yes", shards=2) as cluster:
        groups = groups_of(cluster)
        for group in groups:
            set_mode(group, "sync")
        ask(groups[0], "FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
        workspace = ask(groups[0], "WS", "CREATE", "tenant")
        for number, group in enumerate(groups):
            ask(group, "FUNCTION", "LOAD", library(f"own{number}"))
            ask(group, "FUNCTION", "LOAD", library("contested", min(number, 1)))
        load = Load(cluster.nodes)
        for step, node in enumerate(cluster.nodes):
            replace(node, None, groups)
            load.goes_on()
            for group in groups:  # Old and new primaries pass the definition on to each other.
                assert ask(group, "FT.DICTADD", "d0", f"{step}-{group[0].port}") == 1
            if step == 3:
                refused = upgrade(node, "finish", "--yes")
                assert refused.returncode == 5 and [each.id in refused.stderr for each in cluster.nodes] == [False] * 4 + [True] * 2
                assert cluster.nodes[5].id in node.error("CLUSTER", "UPGRADE", "FINISH")
        for binary in (old, None):
            for node in cluster.nodes:
                replace(node, binary, groups)
            load.goes_on()
        node, last = cluster.nodes[0], cluster.nodes[-1]
        last.call("ACL", "SETUSER", "only-here", "on", ">pw")
        assert node.call("ACL", "GETUSER", "only-here") is None and node.info()["feature_level"] == "1"
        spare = cluster.add(binary=None)
        assert "upgrade finish" in moonctl(node, "slots", "move", "0-99", "--to", spare.id, "--yes").stderr
        refused = upgrade(node, "finish", "--yes")
        assert refused.returncode == 5 and "library" in refused.stderr and "contested" in refused.stderr
        assert node.info()["feature_level"] == "1"
        finished = json.loads(upgrade(node, "finish", "--yes", "--force", "-o", "json").stdout)
        assert finished["level"] == 3 and {entry["name"] for entry in finished["set_aside"]} == {"contested"}
        merged = all_agree(cluster.nodes)
        assert (len(merged["libraries"]), len(merged["users"]), len(merged["words"][0]), merged["workspaces"][0][0]) == (4, 2, 18, workspace)
        assert moonctl(node, "slots", "move", "0-99", "--to", spare.id, "--yes").returncode == 0
        load.goes_on()
        written = load.end()
        for key in written:
            assert any(each.connection.pipeline([("EXISTS", key)]) == [1] for each in cluster.nodes), key
        assert ask(groups[1], "FT.SEARCH", "idx", "hello", "LIMIT", 0, 0)[0] >= len(written)
        last.stop()
        with pytest.raises(StartFailed, match="feature level 3"):
            last.start(binary=old)


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("lock", ["requirepass", "aclfile"])
def test_a_locked_cluster_of_level_2_admits_nodes_throughout_its_upgrade(lock, tmp_path):
    users = tmp_path / "users.acl"
    users.write_text("user default on >pw ~* &* +@all\n")
    locked = {"args": [f"--{lock}", "pw" if lock == "requirepass" else users], "login": ("pw",)}
    with start_cluster(primaries=3, binary=released_binary(LEVEL_2), **locked) as cluster:
        for each in cluster.nodes[:3]:
            each.stop()
            each.start(binary=None)
            cluster.wait_ok()
            cluster.nodes.append(cluster.start_node(binary=None))
            cluster.nodes[-1].meet(cluster.nodes[1])
            soon(lambda: all(len(node.view()) == len(cluster.nodes) for node in cluster.nodes))
        finished = upgrade(cluster.nodes[0], "finish", "--yes", login="pw")
        assert finished.returncode == 0, finished.stderr
        cluster.nodes[1].stop()
        cluster.nodes[1].start()
        cluster.wait_ok()


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("lock", ["requirepass", "aclfile"])
def test_a_locked_cluster_gets_its_secret(lock, tmp_path):
    users = tmp_path / "users.acl"
    users.write_text("user default on >pw ~* &* +@all\n")
    args = [f"--{lock}", "pw" if lock == "requirepass" else users]
    with start_cluster(primaries=3, binary=released_binary(LEVEL_1), args=args, login=("pw",)) as cluster:
        node, other, _ = cluster.nodes
        for step, each in enumerate(cluster.nodes):
            each.stop()
            each.start(binary=None)
            cluster.wait_ok()
            if lock == "requirepass":  # A source of an earlier release has no other way to log in.
                moved = moonctl(node, "slots", "move", f"{step},{6000 + step}", "--to", cluster.nodes[2].id, "--yes", login="pw")
                assert moved.returncode == 0, moved.stderr
        assert node.info()["admission"] == ("password" if lock == "requirepass" else "anybody")
        assert upgrade(node, "finish", "--yes", login="pw").returncode == 0
        assert node.info()["admission"] == "password"
        node.call("ACL", "SETUSER", "default", "resetpass", ">new")
        other.stop()
        other.start(login=("new",))
        cluster.wait_ok()


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_new_types_wait_until_no_member_runs_the_previous_release():
    writes = [("JSON.SET", "j", "$", "{}"), ("BF.ADD", "b", "a"), ("TS.ADD", "t", 1, 1), ("ARSET", "a", 0, "a"), ("TDIGEST.CREATE", "d")]
    with start_moon() as alone, alone.client() as c:
        c.call(*writes[0])
        writes.append(("RESTORE", "r", 0, c.call("DUMP", "j")))
    with start_cluster(primaries=1, replicas=2, binary=released_binary(LEVEL_1), appendonly="yes") as cluster:
        groups = groups_of(cluster)
        first, *others = groups[0]
        replace(first, None, groups)
        if serving(groups[0]) is not first:
            hand_over(first)
        for words in writes:
            assert "previous release" in first.error(*words)
            script = ("EVAL", "return redis.call(unpack(ARGV))", 1, words[1], *words)
            assert "previous release" in first.error(*script)
            with first.client() as c:
                assert "previous release" in str(c.pipeline([("MULTI",), words, ("EXEC",)])[2][0])
                for inside in words, script:
                    assert "previous release" in str(c.pipeline([("TXN", "BEGIN"), inside, ("TXN", "COMMIT")])[1])
        assert "previous release" in first.error("FUNCTION", "LOAD", "#!javascript name=a order=0 functions=\n")
        assert first.call("DBSIZE") == 0
        for node in others:
            replace(node, None, groups)
        soon(lambda: serving(groups[0]).error(*writes[0]) == "")
        for words in writes[1:]:
            ask(groups[0], *words)


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_indexes_stay_whole_beside_the_previous_release():
    texts = [f"t{i} TEXT" for i in range(65)]
    changes = [f"FT.CREATE new {words}".split() for words in (
        "TEMPORARY 9000 SCHEMA t TEXT", "LANGUAGE_FIELD l SCHEMA t TEXT", "ON JSON SCHEMA $.t TEXT", "NOSTEM SCHEMA t TEXT", "SCHEMA s GEOSHAPE",
        "SCHEMA v VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2", "SCHEMA " + " ".join(texts))]
    changes += [line.split() for line in ("FT.ALTER i SCHEMA ADD " + " ".join(texts[1:]), "FT._CREATEIFNX new SCHEMA t TEXT", "FT.DROP i")]
    with start_cluster(primaries=3, binary=released_binary(LEVEL_1), appendonly="yes") as cluster:
        groups = groups_of(cluster)
        first, _, old = cluster.nodes
        for node in cluster.nodes[:2]:
            replace(node, None, groups)
        cluster.wait_ok()
        ask(groups[0], "FT.CREATE", "i", "PREFIX", 1, "temporary", "SCHEMA", "reduce", "TEXT", "NOSTEM", "n", "NUMERIC")
        for words in changes:
            assert "previous release" in first.error(*words) and old.error(*words), words
            assert "previous release" in first.error("EVAL", "return redis.call(unpack(ARGV))", 0, *words)
            with first.client() as c:
                assert "EXECABORT" in str(c.pipeline([("MULTI",), words, ("EXEC",)])[2])
        assert [node.call("FT._LIST") for node in cluster.nodes] == [[b"i"]] * 3
        assert sum(not old.error("HSET", f"temporary{i}", "n", 0) for i in range(30)) > 0
        assert first.call(*"FT.AGGREGATE i * LIMIT 0 3 FILTER @n>0 SORTBY 1 @n".split())[1:] == []
        replace(old, None, groups)
        soon(lambda: first.error(*changes[0]) == "")


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_what_old_commands_write_at_level_1_opens_in_the_previous_release():
    old = released_binary(LEVEL_1)
    with start_cluster(primaries=1, replicas=2, binary=old, appendonly="yes", shards=2, args=["--enable-debug-command", "yes"]) as cluster:
        groups = groups_of(cluster)
        for node in cluster.nodes:
            replace(node, None, groups)
        with serving(groups[0]).client() as c:
            make_engines(c)
            c.call("FT.CREATE", "v", "PREFIX", 1, "v:", "SCHEMA", "v", "VECTOR", "HNSW", 6, "TYPE", "FLOAT32", "DIM", 4, "DISTANCE_METRIC", "L2")
            c.pipeline([("HSET", f"v:{i}", "v", struct.pack("4f", i, i % 7, i % 11, 1)) for i in range(5000)])
            for checkpoint in (True, False):
                c.pipeline([words for i in range(20) for words in released_writes(i)])
                c.pipeline([("SETRANGE", "{a}1", 9000, "x"), ("RENAME", "{a}1", "{a}2")])
                for node in cluster.nodes if checkpoint else ():
                    with node.client() as each:
                        each.call("BGREWRITEAOF")
                        wait_rewritten(each, 1)
            held = contents(c, 1)
        for node in cluster.nodes:
            replace(node, old, groups)
        with serving(groups[0]).client() as c:
            assert c.call("DBSIZE") == sum(name.startswith("0/") for name in held) and c.call("STRLEN", "{a}2") == 9001


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_the_one_address_serves_through_an_upgrade_from_level_2():
    with start_cluster(primaries=2, replicas=1, binary=released_binary(LEVEL_2), appendonly="yes", shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        groups = groups_of(cluster)
        for group in groups:
            set_mode(group, "sync")
        load = Load(cluster.nodes)
        news = [("SELECT", 1), ("MSETNX", "b", 1, "c", 1), ("CLUSTER", "TAGRULES", "ADD", "rq:"), ("CLIENT", "TRACKING", "ON")]
        usual = [("MSET", "x", 1, "y", 2), ("WATCH", "a"), ("MULTI",), ("SET", "a", 1), ("EXEC",), ("EVAL", "return 1", 1, "a"), ("MGET", "x", "y")]
        split = [("CONFIG", "SET", "cluster-proxy-split-multi", "yes"), ("MULTI",), ("SET", "a", 1), ("SET", "b", 1), ("EXEC",)]
        for node in cluster.nodes:
            replace(node, None, groups)
            load.goes_on()
            for each in cluster.nodes:  # Old and new nodes forward to each other.
                soon(lambda each=each: each.client().pipeline(split)[-1] == [b"OK", b"OK"])
                soon(lambda each=each: each.client().pipeline(usual)[-3:] == [[b"OK"], 1, [b"1", b"2"]])
                assert all(reply.startswith(b"-") for reply in each.client().pipeline_raw(news))
        front, listener = cluster.nodes[0].client(), cluster.nodes[3].client()
        front.pipeline([("DEL", "b"), ("CONFIG", "SET", "notify-keyspace-events", "E$"), ("GET", "a"), ("GET", "b")])
        listener.call("SUBSCRIBE", "__keyevent@1__:set")
        assert json.loads(upgrade(cluster.nodes[0], "finish", "--yes", "-o", "json").stdout)["level"] == 3
        soon(lambda: all(node.info()["feature_level"] == "3" for node in cluster.nodes))
        assert front.pipeline(news) == [b"OK", 1, b"OK", b"OK"]
        front.call("CLIENT", "TRACKING", "OFF")
        # Connections from before the upgrade get the new features too.
        soon(lambda: front.call("SET", "b", 1) and select.select([listener.socket], [], [], 0.05)[0])
        assert front.pipeline([("TXN", "BEGIN"), ("INCR", "a"), ("TXN", "COMMIT")]) == [b"OK", 1, b"OK"]
        load.goes_on()
        written = load.end()
        assert cluster.nodes[1].call("EXISTS", *written) == len(written)
