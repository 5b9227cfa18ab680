"""The feature level of a cluster, the upgrade node by node from the previous release, and the start of a cluster of earlier ones."""
import collections
import itertools
import json
import random
import threading

import pytest

from moonlib.across import apart
from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.definitions import all_agree, library, moonctl
from moonlib.groups import ask, groups_of, in_sync, set_mode
from moonlib.released import LEVEL_1, LEVEL_2, LEVEL_3, PREVIOUS, released_binary
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.server import StartFailed


def upgrade(node, *words, **more):
    return moonctl(node, "cluster", "upgrade", *words, **more)


def test_a_new_cluster_is_at_the_newest_level():
    with start_cluster(primaries=2) as cluster:
        assert [node.info()["feature_level"] for node in cluster.nodes] == ["5", "5"]
        for action in ("status", "finish"):
            status = json.loads(upgrade(cluster.nodes[1], action, "-o", "json").stdout)
            assert (status["state"], status["level"]) == ("finished", 5)
            assert {(node["id"], node["level"]) for node in status["nodes"]} == {(node.id, 5) for node in cluster.nodes}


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


def runs_everything(node):
    """Sends each kind of request that the nodes pass to each other."""
    with node.client() as c:
        replies = c.pipeline([
            ("MSET", "a", 1, "b", 2, "c", 3), ("WATCH", "a", "b"), ("MULTI",), ("INCR", "a"), ("INCR", "b"), ("EXEC",), ("RENAME", "b", "c"),
            ("EVAL", "return redis.call('INCRBY', KEYS[1], redis.call('GET', ARGV[1]))", 1, "a", "c"), ("DEL", "a", "b", "c"),
            ("TXN", "BEGIN"), ("RPUSH", "a", "x"), ("RPUSH", "b", "y"), ("TXN", "COMMIT"), ("LMOVE", "a", "c", "LEFT", "LEFT"),
            ("BLPOP", "a", "b", "c", 1), ("FCALL", "own", 1, "b"), ("DEL", "a", "b", "c")])
    return replies[5:] == [[2, 3], b"OK", 5, 2, b"OK", 1, 1, b"OK", b"x", [b"b", b"y"], 1, 1]


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_no_request_logs_a_record_that_a_replica_of_the_previous_release_cannot_read():
    with start_cluster(primaries=2, replicas=1, binary=released_binary(PREVIOUS), args=["--cluster-mode", "proxy"]) as cluster:
        groups, new = groups_of(cluster), cluster.primaries[0]
        replace(new, None, groups)
        if new.call("ROLE")[0] != b"master":
            new.call("CLUSTER", "FAILOVER")
            soon(lambda: new.call("ROLE")[0] == b"master")
        c = new.client()
        c.call("SADD", "b", 1)
        for words in [("SEXPIRE", "b", 99, "MEMBERS", 1, 1), ("SADDEX", "b", "EX", 99, "MEMBERS", 1, 1), ("BLESS", "SET", "b", "NO-EVICT")]:
            across = ("EVAL", "redis.call('SET', KEYS[1], 1) return redis.call(unpack(ARGV))", 2, "a", "b", *words)
            for request in ([words], [("TXN", "BEGIN"), words, ("TXN", "COMMIT")], [("MULTI",), ("SET", "a", 1), words, ("EXEC",)], [across]):
                assert b"upgrade finish" in b"".join(c.pipeline_raw(request)), request
        assert "upgrade finish" in new.error("ACL", "SETROLE", "reader", "+get")
        for group in groups:
            in_sync(group)


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_both_releases_count_the_same_words_of_a_query():
    with start_cluster(primaries=1, binary=released_binary(PREVIOUS), args=["--cluster-mode", "proxy"]) as cluster:
        old = cluster.nodes[0]
        old.call("SET", "kept", 1)  # Of two lone nodes without keys, either may be the one that joins.
        new = cluster.add(binary=None)
        move_slots(old, new, 0, 8000)
        old.call("FT.CREATE", "idx", "SCHEMA", "t", "TEXT")
        old.client().pipeline([("HSET", key, "t", "red SKU-12 lamp") for key in "ab"])
        for words in [("lamp", "FILTER", "@t:red", "FILTER", "@t:(sku 12)"), ("lamp|$p*", "PARAMS", 2, "p", "SKU-12"), ("lamp|red.w'la*'",)]:
            assert [node.call("FT.SEARCH", "idx", *words)[0] for node in (new, old)] == [2, 2], words


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_the_previous_release_is_upgraded_under_load_goes_back_and_finishes():
    old = released_binary(PREVIOUS)
    with start_cluster(primaries=3, replicas=1, binary=old, appendonly="yes", shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        groups = groups_of(cluster)
        for group in groups:
            set_mode(group, "sync")
        first, last = cluster.nodes[0], cluster.nodes[-1]
        first.call("FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
        first.call("FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('own', function() return 1 end)")
        load = Load(cluster.nodes)
        for step, node in enumerate(cluster.nodes):
            replace(node, None, groups)
            load.goes_on()
            for each in cluster.nodes:
                assert runs_everything(each)
                assert each.call("FT.DICTADD", "words", f"{step}-{each.port}") == 1
            if step == 3:
                refused = upgrade(node, "finish", "--yes")
                assert refused.returncode == 5 and [each.id in refused.stderr for each in cluster.nodes] == [False] * 4 + [True] * 2
                assert last.id in node.error("CLUSTER", "UPGRADE", "FINISH")
        for binary in (old, None):
            for node in cluster.nodes:
                replace(node, binary, groups)
            load.goes_on()
        assert first.info()["feature_level"] == "4" and "upgrade finish" in moonctl(first, "doctor").stdout
        with first.client() as early:
            assert early.call("MSET", "a", 1, "b", 2) == b"OK"
            assert json.loads(upgrade(first, "finish", "--yes", "--force", "-o", "json").stdout)["level"] == 5
            soon(lambda: all(node.info()["feature_level"] == "5" for node in cluster.nodes))
            assert early.call("RENAME", "a", "b") == b"OK" and all(map(runs_everything, cluster.nodes))
        load.goes_on()
        written = load.end()
        assert last.call("EXISTS", *written) == len(written) <= last.call("FT.SEARCH", "idx", "hello", "LIMIT", 0, 0)[0]
        last.stop()
        with pytest.raises(StartFailed, match="feature level 5"):
            last.start(binary=old)


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("first", ["leader", "observer"])
def test_an_observer_follows_a_leader_of_the_other_release(first):
    with start_cluster(primaries=2, binary=released_binary(PREVIOUS)) as cluster:
        (leader,), (observer,), (upgraded,) = map(cluster.with_role, ("leader", "observer", first))
        upgraded.stop()
        upgraded.start(binary=None)
        cluster.wait_ok()
        observer.stop()  # It misses an entry, and must ask for it.
        soon(lambda: leader.error("CLUSTER", "DELSLOTS", 0) == "")
        observer.start()
        soon(lambda: observer.info()["slots_assigned"] == "16383")


class Across:
    """Sends requests across nodes to any member, from two clients of each kind, and checks every reply."""
    COUNTERS = {"multi": apart("multi"), "script": [f"{{{key}}}" for key in apart("script")],
                "loop": [key for n in range(8) for key in apart(f"loop{n}:")]}
    SET, QUEUES, PLACES = apart("set"), apart("queue"), [*apart("place"), "{place}1", "{place}2", apart("near")[0]]
    LOOP = "local all = {} for _, key in ipairs(%s) do all[#all + 1] = redis.call('INCR', key) end return all"
    DID_NOT_RUN = ("TRYAGAIN", "CLUSTERDOWN", "LOADING", "NOREPLICAS", "ERR the server is shutting down")
    MOVED = [b"%0100d" % n for n in range(300)]

    def __init__(self, nodes):
        self.nodes, self.ends, self.wrong, self.numbers = nodes, threading.Event(), [], itertools.count()
        self.done, self.unknown, self.pushed, self.popped = (collections.defaultdict(list), collections.defaultdict(list), [], [])
        nodes[0].call("RPUSH", self.PLACES[0], *self.MOVED)
        self.kinds = [self.multi, self.script, self.loop, self.mset, self.rename, self.push, self.pop]
        self.threads = [threading.Thread(target=self.repeat, args=[kind], daemon=True) for kind in self.kinds * 2]
        for thread in self.threads:
            thread.start()

    def repeat(self, kind):
        client = None
        while not self.ends.wait(0.02):
            try:
                client = client or Client(random.choice(self.nodes).port)  # A node closes those of its own under their threads.
            except OSError:
                continue
            try:
                kind(client)
                self.done[kind.__name__].append(1)
            except (ReplyError, Disconnected, OSError) as error:
                if not isinstance(error, ReplyError) or str(error).startswith("IOERR"):
                    self.unknown[kind.__name__].append(error)
                elif not str(error).startswith(self.DID_NOT_RUN):
                    self.wrong.append((kind.__name__, error))
                client = client.close()
            except AssertionError as error:
                self.wrong.append((kind.__name__, error))

    @staticmethod
    def in_multi(client, commands):
        replies = client.pipeline([("MULTI",), *commands, ("EXEC",)])
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise reply
        return replies[-1]

    def multi(self, client):
        assert len(set(self.in_multi(client, [("INCR", key) for key in self.COUNTERS["multi"]]))) == 1

    def script(self, client):
        """Has a hash tag, so it begins in place at either level, and is undone."""
        first, *others = self.COUNTERS["script"]
        assert len(set(client.call("EVAL", self.LOOP % "{KEYS[1], unpack(ARGV)}", 1, first, *others))) == 1

    def loop(self, client):
        assert len(set(client.call("EVAL", self.LOOP % "KEYS", len(self.COUNTERS["loop"]), *self.COUNTERS["loop"]))) == 1

    def mset(self, client):
        number = next(self.numbers)
        client.call("MSET", *(word for key in self.SET for word in (key, number)))
        assert len(set(client.call("MGET", *self.SET))) == 1

    def rename(self, client):
        lengths = self.in_multi(client, [("LLEN", key) for key in self.PLACES])
        assert sorted(lengths) == [0] * 5 + [len(self.MOVED)]
        try:
            client.call("RENAME", self.PLACES[lengths.index(len(self.MOVED))], random.choice(self.PLACES))
        except ReplyError as error:
            if "no such key" not in str(error):
                raise

    def push(self, client):
        client.call("RPUSH", random.choice(self.QUEUES), number := next(self.numbers))
        self.pushed.append(number)

    def pop(self, client):
        if reply := client.call("BLPOP", *self.QUEUES, 1):
            self.popped.append(int(reply[1]))

    def goes_on(self):
        before = {kind.__name__: len(self.done[kind.__name__]) for kind in self.kinds}
        soon(lambda: self.wrong or all(len(self.done[name]) > count + 10 for name, count in before.items()))
        assert self.wrong == []

    def end(self, node):
        self.ends.set()
        for thread in self.threads:
            thread.join()
        assert self.wrong == []
        for name, keys in self.COUNTERS.items():
            (count,) = set(node.call("MGET", *keys))
            assert 0 <= int(count) - len(self.done[name]) <= len(self.unknown[name])
        assert [item for key in self.PLACES for item in node.call("LRANGE", key, 0, -1)] == self.MOVED
        seen = self.popped + [int(item) for key in self.QUEUES for item in node.call("LRANGE", key, 0, -1)]
        assert len(seen) == len(set(seen)) and len(set(self.pushed) - set(seen)) <= len(self.unknown["pop"])


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_requests_across_nodes_stay_whole_through_the_upgrade_and_after_it():
    with start_cluster(primaries=3, replicas=1, binary=released_binary(PREVIOUS), appendonly="yes", shards=2,
                       args=["--cluster-mode", "proxy"]) as cluster:
        groups = groups_of(cluster)
        for group in groups:
            set_mode(group, "sync")
        load = Across(cluster.nodes)
        for level in 4, 5:  # In the second round each member replays, and takes over, what was logged at the new level.
            for node in cluster.nodes:
                load.goes_on()
                assert node.info()["feature_level"] == str(level)
                replace(node, None, groups)
            soon(lambda: upgrade(cluster.nodes[0], "finish", "--yes", "--force").returncode == 0)
            soon(lambda: all(node.info()["feature_level"] == "5" for node in cluster.nodes))
        load.end(cluster.nodes[0])


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("first", ["leader", "observer"])
def test_the_previous_release_is_upgraded_though_its_own_upgrade_was_never_finished(first):
    with start_cluster(primaries=3, replicas=1, binary=released_binary(LEVEL_3), appendonly="yes", shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        groups = groups_of(cluster)
        for group in groups:
            set_mode(group, "sync")
        for node in cluster.nodes:
            replace(node, released_binary(PREVIOUS), groups)
        assert {node.info()["feature_level"] for node in cluster.nodes} == {"3"}
        load, start = Across(cluster.nodes), cluster.with_role(first)[0]
        for node in sorted(cluster.nodes, key=lambda node: node is not start):
            load.goes_on()
            replace(node, None, groups)
            soon(lambda: {each.info()["feature_level"] for each in cluster.nodes} == {"4"})
        load.end(start)


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("release", [LEVEL_1, LEVEL_2, LEVEL_3])
def test_a_cluster_of_an_early_release_opens_when_all_members_start_on_this_one(release):
    with start_cluster(primaries=3, replicas=1, binary=released_binary(release), appendonly="yes", args=["--requirepass", "pw"], login=("pw",)) as cluster:
        groups = groups_of(cluster)
        ask(groups[0], "FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
        ask(groups[0], "FUNCTION", "LOAD", library("own"))
        ask(groups[0], "HSET", "doc:{b}", "t", "hello")  # The other groups stay without keys.
        for group in groups:
            in_sync(group)
        early = cluster.nodes[-1]
        early.stop()
        early.start(binary=None)
        soon(lambda: "Start all members with this release" in early.error("GET", "a") and (release == LEVEL_3 or "cannot share a cluster" in early.log()))
        with early.client() as client:
            client.pipeline([("AUTH", "pw"), ("CLIENT", "CAPA", "proxy")])
            assert all("Start all members" in str(reply) for reply in client.pipeline([("GET", "b"), ("MSET", "a", 1, "b", 2), ("DBSIZE",)]))
        for node in cluster.nodes:
            node.stop()
        for node in cluster.nodes:
            node.start(binary=None)
        cluster.wait_ok()
        assert all(node.info()["feature_level"] == "4" for node in cluster.nodes)
        assert len(all_agree(cluster.nodes)["libraries"]) == 1
        assert ask(groups[0], "HGET", "doc:{b}", "t") == b"hello"
        soon(lambda: ask(groups[2], "FT.SEARCH", "idx", "hello", "LIMIT", 0, 0)[0] == 1)
        assert upgrade(cluster.nodes[0], "finish", "--yes", login="pw").returncode == 0
