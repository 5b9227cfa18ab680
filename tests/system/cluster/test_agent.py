"""Tests the agent, gossip and recovery from an operator's view (docs/operating/cluster.md). tests/sim/sim_agent.c tests the planner alone."""
import concurrent.futures
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import threading
from pathlib import Path

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.groups import NOT_NOW, ask, group_info, groups_of, in_sync, set_mode
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import ROOT, moonctl_binary, start_moon
from moonlib.setups import usually

QUICK = ["--cluster-node-timeout", "1500", "--enable-debug-command", "yes"]


def moonctl(node, *words, code=0):
    done = subprocess.run([moonctl_binary(), *map(str, words), "-p", str(node.port)], capture_output=True, text=True,
                          timeout=200, stdin=subprocess.DEVNULL, check=False)
    assert code is None or done.returncode == code, done
    return done


def declare(node, *words):
    moonctl(node, "cluster", "set", "--yes", "--wait", "120s", *words)


def table(node, *words):
    def plain(value):
        return value.decode() if isinstance(value, bytes) else value
    return [dict(zip(map(plain, row[::2]), map(plain, row[1::2]))) for row in node.call("CLUSTER", *words)]


def roles(node):
    return sorted(row["role"] for row in table(node, "VITALS"))


def problems(node):
    return {row["kind"] for row in table(node, "AGENT", "PROBLEMS")}


class Writer:
    """Sets new keys without a pause, on whichever node takes them, and remembers those that were acknowledged."""

    def __init__(self, cluster):
        self.cluster, self.acknowledged, self.done = cluster, 0, threading.Event()
        self.clients = {}
        self.thread = threading.Thread(target=self.write)

    def __enter__(self):
        self.thread.start()
        soon(lambda: self.acknowledged > 20)
        return self

    def __exit__(self, kind, *_):
        alive = self.thread.is_alive()
        self.done.set()
        self.thread.join()
        if kind is None:
            assert alive
            for i in range(self.acknowledged):
                assert soon(lambda i=i: self.call("GET", f"key{i}")) == [b"%d" % i]

    def call(self, *words):
        for node in self.cluster.alive():
            try:
                if node not in self.clients:
                    self.clients[node] = node.client()
                return [self.clients[node].call(*words)]
            except ReplyError as error:
                assert error.text.startswith(NOT_NOW), error
            except (Disconnected, OSError):
                self.clients.pop(node, None)
        return None

    def write(self):
        while not self.done.wait(0.005):
            self.acknowledged += self.call("SET", f"key{self.acknowledged}", self.acknowledged) is not None


def met(count, zones=None, args=()):
    """Starts a cluster whose nodes know each other and have no slots."""
    cluster = Cluster(appendonly="yes")
    with contextlib.ExitStack() as failing:
        failing.push(cluster)
        for i in range(count):
            cluster.add(args=[*QUICK, *args, *(["--availability-zone", zones[i]] if zones else [])])
        failing.pop_all()
    return cluster


def test_a_declared_cluster_forms_grows_and_shrinks_under_load():
    with met(6, zones="aaabbb") as cluster:
        first = cluster.nodes[0]
        declare(first, "--primaries", 2, "--replicas", 1, "--mode", "sync")
        assert roles(first) == ["primary"] * 2 + ["replica"] * 2 + ["spare"] * 2
        with Writer(cluster):
            steps = json.loads(moonctl(first, "cluster", "set", "--primaries", 3, "--dry-run", "-o", "json").stdout)["steps"]
            if "the zones have unequal numbers of primaries" in steps[-1]["step"]:
                steps.pop()  # By their random IDs, all three primaries can be in one zone.
            assert "a replica of" in steps[0]["step"] and "move" in steps[-1]["step"] and roles(first).count("spare") == 2
            declare(first, "--primaries", 3)
            nodes = table(first, "VITALS")
            assert all(5400 < row["slots"] < 5600 for row in nodes)
            zone = {row["id"]: row["zone"] for row in nodes}
            assert all(zone[replica] != zone[line.primary] for replica, line in first.view().items() if "slave" in line.flags)
            assert {group_info(node)["mode"] for node in cluster.nodes} == {"sync"}

            moonctl(first, "cluster", "pause")
            moonctl(first, "cluster", "set", "--primaries", 2, "--yes")
            assert "paused" in moonctl(first, "health", code=10).stdout and first.info()["size"] == "3"
            moonctl(first, "cluster", "resume")
            leaving = cluster.nodes[2:4]
            moonctl(first, "node", "remove", *(node.id for node in leaving), "--yes", "--wait", "120s")
            declare(first)
        assert roles(first) == ["primary"] * 2 + ["replica"] * 2
        for node in leaving:
            soon(lambda node=node: len(node.view()) == 1 and node.call("DBSIZE") == 0)
        moonctl(first, "health", "--wait", "60s")
        assert "move" in moonctl(cluster.nodes[-1], "cluster", "jobs").stdout


def test_dead_and_emptied_nodes_are_replaced():
    with met(4) as cluster:
        declare(cluster.nodes[0], "--primaries", 1, "--replicas", 1, "--mode", "sync", "--replace-after", "2s")
        cluster.settle()

        def member(role):
            wanted = next(row["id"] for row in table(cluster.alive()[0], "VITALS") if row["role"] == role)
            return next(node for node in cluster.alive() if node.id == wanted)

        with Writer(cluster):
            dead = member("primary")
            dead.kill()
            survivor = cluster.alive()[0]
            soon(lambda: dead.id not in survivor.view())
            declare(survivor, "--replace-after", "1h")
            assert roles(survivor) == ["primary", "replica", "spare"]

            emptied, primary = member("replica"), member("primary")
            former = emptied.id
            soon(lambda: all(node.info()["raft_role"] != "observer" for node in cluster.alive()))
            emptied.kill()
            shutil.rmtree(emptied.folder + "/raft")
            shutil.rmtree(emptied.folder + "/log")
            emptied.start().meet(primary)
            soon(lambda: former not in primary.view())
            declare(primary)
        events = moonctl(emptied, "cluster", "events").stdout
        assert f"node {dead.id} at 127.0.0.1:{dead.port} has failed" in events and "has taken over" in events


@pytest.mark.parametrize("role, is_frozen", [("replica", False), ("primary", False), ("primary", True)])
def test_a_member_that_was_away_becomes_an_empty_spare_and_can_get_slots(role, is_frozen):
    with met(3) as cluster:
        declare(cluster.nodes[0], "--primaries", 1, "--replicas", 2, "--mode", "sync-fsync")
        cluster.settle()
        keys = [f"key{i}" for i in range(20)]
        for key in keys:
            ask(cluster.nodes, "SET", key, "old")
        wanted = next(row["id"] for row in table(cluster.nodes[0], "VITALS") if row["role"] == role)
        away, other, third = sorted(cluster.nodes, key=lambda node: node.id != wanted)
        soon(lambda: all(node.info()["raft_role"] != "observer" for node in cluster.nodes))
        away.signal(signal.SIGSTOP) if is_frozen else away.kill()
        for key in keys:
            ask([other, third], "DEL", key)
        moonctl(other, "cluster", "set", "--replicas", 1, "--yes")
        soon(lambda: "out of the group" in moonctl(other, "cluster", "jobs").stdout and "slave" not in other.view()[wanted].flags)
        away.signal(signal.SIGCONT) if is_frozen else away.start()
        soon(lambda: "an empty spare" in moonctl(other, "cluster", "jobs").stdout)
        declare(other, "--primaries", 3, "--replicas", 0)
        assert roles(other) == ["primary"] * 3 and [node.call("DBSIZE") for node in cluster.nodes] == [0] * 3
        assert ["keys:20\n" in about.read_text() for about in Path(away.folder).glob("aside/*/ABOUT")] == [True]


def lose_a_disk_before_the_first_sync(cluster, mode, has_keys, has_replica):
    """Returns a survivor, and the node that has the lost primary's address."""
    first = cluster.nodes[0]
    declare(first, "--primaries", 1, "--replicas", 0, "--mode", mode, "--replace-after", "1h")
    cluster.settle()
    owner = next(row["id"] for row in table(first, "VITALS") if row["role"] == "primary")
    primary = next(node for node in cluster.nodes if node.id == owner)
    others = [node for node in cluster.nodes if node is not primary]
    if has_keys:
        ask([primary], "SET", "key", "value")
    soon(lambda: all((row["state"], row["keys"]) in (("up", has_keys), ("slow", has_keys))
                     for node in others for row in table(node, "VITALS") if row["id"] == owner))
    primary.kill()
    if has_replica:
        soon(lambda: not others[0].error("CLUSTER", "REPLICATE", owner))
    shutil.rmtree(primary.folder)
    os.mkdir(primary.folder)
    primary.start()
    soon(lambda: not primary.error("CLUSTER", "MEET", "127.0.0.1", others[0].port) and primary.id in others[0].view())
    return others[0], primary


@pytest.mark.parametrize("has_replica", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_primary_that_loses_its_disk_before_it_has_keys_is_replaced(has_replica):
    with met(3) as cluster:
        survivor, emptied = lose_a_disk_before_the_first_sync(cluster, "sync", False, has_replica)
        soon(lambda: len(survivor.view()) == 3 and emptied.id in survivor.view())
        cluster.wait_ok()
        declare(survivor, "--replicas", 1)
        assert roles(survivor) == ["primary", "replica", "spare"]
        assert "before it had any keys" in moonctl(survivor, "cluster", "jobs").stdout
        assert not any(word in emptied.log() for word in ("unknown-version", "wrong-node", "another node answers")), emptied.log()


@pytest.mark.parametrize("mode", ["sync", pytest.param("async", marks=pytest.mark.full)])
def test_slots_whose_only_copy_is_lost_are_named_with_the_next_step(mode):
    with met(3) as cluster:
        survivor, _ = lose_a_disk_before_the_first_sync(cluster, mode, True, True)
        soon(lambda: any("came back empty" in row["problem"] for row in table(survivor, "AGENT", "PROBLEMS")))
        for verb in ("health", "doctor"):
            done = moonctl(survivor, verb, "-o", "json", code=10)
            assert f"CLUSTER FAILOVER TAKEOVER on 127.0.0.1:{survivor.port}" in done.stdout, done
        moonctl(survivor, "cluster", "set", "--yes", "--replace-after", "2s")
        if mode == "sync":  # Only an operator may give up acknowledged writes.
            soon(lambda: not table(survivor, "AGENT", "PLAN"))
            assert "unserved" in problems(survivor)
            survivor.call("CLUSTER", "FAILOVER", "TAKEOVER")
        cluster.wait_ok()
        declare(survivor)
        assert "unserved" not in problems(survivor)


def seeded(cluster, count):
    """Starts the first node of a self-organizing cluster of six, and `count` - 1 more nodes."""
    args = [*QUICK, "--cluster-initial-nodes", 6, "--cluster-initial-replicas", 1]
    first = cluster.start_node(args=args)
    args += ["--cluster-join", f"127.0.0.1:{first.port}"]
    cluster.nodes = [first] + [cluster.start_node(args=args) for _ in range(count - 1)]
    return args


def test_a_cluster_expects_its_replicas_before_it_serves_and_forms_without_warnings():
    with Cluster() as cluster:
        seeded(cluster, 6)
        with cluster.nodes[0].client() as client:
            soon(lambda: client.call("CLUSTER", "SLOTS"))
            assert b"repairs" in client.call("CLUSTER", "AGENT", "SHAPE")
        cluster.wait_ok()
        cluster.settle()
        for node in cluster.nodes:
            assert not any(word in node.log() for word in ("wrong-cluster", "wrong-node", "refused-by-peer")), node.log()
            soon(lambda node=node: b"cluster_connections:5\r" in node.call("INFO", "clients"))


@pytest.mark.parametrize("joined", usually(6, of=[5, 6]))
def test_the_first_layout_ends_although_a_node_loses_its_disk(joined):
    """With five nodes the layout has not begun. The sixth node is the first to get a role, so the layout is then in progress."""
    with Cluster() as cluster:
        args = seeded(cluster, 5)
        soon(lambda: all(len(node.view()) == 5 and node.info()["raft_role"] in ("leader", "follower") for node in cluster.nodes))
        if joined == 6:
            cluster.nodes.append(cluster.start_node(args=args))
            soon(lambda: "slave" in cluster.nodes[5].view()[cluster.nodes[5].id].flags)
        first, victim = cluster.nodes[0], cluster.nodes[-1]
        former = victim.id
        victim.kill()
        shutil.rmtree(victim.folder)
        os.mkdir(victim.folder)
        victim.start()
        cluster.nodes += [cluster.start_node(args=args) for _ in range(6 - joined)]
        soon(lambda: former not in first.view() and roles(first) == ["primary"] * 3 + ["replica"] * 3)
        cluster.wait_ok()


def test_a_shape_in_the_settings_founds_a_cluster_and_lets_it_grow_but_not_shrink():
    with Cluster() as cluster:
        def start(primaries):
            seed = ["--cluster-join", f"127.0.0.1:{cluster.nodes[0].port}"] if cluster.nodes else []
            cluster.nodes.append(cluster.start_node(args=[*seed, "--cluster-shape", f"primaries {primaries} replicas 0 mode sync"]))
            return cluster.nodes[-1]

        first = start(2)
        for primaries, size in ((2, "2"), (3, "3"), (1, "3")):
            node = start(primaries)
            soon(lambda node=node, size=size: {"size": size, "shape_met": "1", "node_placed": "1"}.items() <= node.info().items())
        assert roles(first) == ["primary"] * 3 + ["spare"] and first.info()["groups_sync"] == "3"


def test_format_1_is_read_for_ever():
    """The fixture is the data directory of the last remaining node, after the agent set a durability mode and removed another node."""
    with Cluster() as cluster:
        shutil.copytree(f"{ROOT}/tests/fixtures/agent-v1", f"{cluster.folder}/0")
        node = cluster.add()
        assert node.call("CLUSTER", "AGENT", "SHAPE")[1::2] == [b"paused", 1, 0, b"sync", 1, 77]
        assert [job["step"].split()[0] for job in table(node, "AGENT", "JOBS")] == ["give", "let"]
        assert "has joined" in table(node, "EVENTS")[0]["event"]


def test_a_cluster_made_by_hand_is_only_advised():
    with start_cluster(2, 0, args=QUICK) as cluster:
        spare = cluster.add(args=["--cluster-shape", "primaries 1 replicas 1"])
        soon(lambda: "smaller than the cluster" in spare.log())
        cluster.add(cluster.primaries[0])
        soon(lambda: f"make 127.0.0.1:{spare.port} a replica" in moonctl(spare, "cluster", "plan").stdout)
        assert table(spare, "AGENT", "JOBS") == [] and "spare" in roles(spare)
        moonctl(spare, "health", "--wait", "60s")
        for words, error in (("RETIRE " + spare.id, "declared shape"), ("SHAPE PRIMARIES 0", "at least one"), ("SHAPE MODE fast", "async"),
                             ("SHAPE REPLICAS 32", "up to 31"), ("SHAPE MIN-IN-SYNC 2", "needs mode sync"), ("SHAPE REPLICAS", "syntax"),
                             ("SHAPE PRIMARIES 4000", "more nodes"), ("RETIRE x", "40 hex"), ("PAUSE", "no shape"),
                             ("DANCE", "Try CLUSTER AGENT")):
            assert error in spare.error("CLUSTER", "AGENT", *words.split()), words


def test_every_node_knows_of_a_slow_one_and_logs_an_outage():
    with start_cluster(3, 0, args=QUICK) as cluster:
        slow, *others = cluster.nodes
        with slow.client() as blocker:
            while others[0].info()["nodes_slow"] == "0":
                blocker.call("DEBUG", "SLEEP", "0.9")
            assert any(row["node"].endswith(f":{slow.port}") for row in table(others[0], "AGENT", "PROBLEMS"))
        slow.kill()
        for node in others:
            soon(lambda node=node: "slots are not served" in node.log())


def test_copies_in_one_zone_are_named_and_then_spread():
    with met(4, zones="aabb") as cluster:
        a1, a2, b1, b2 = cluster.nodes
        a1.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        b1.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        a2.call("CLUSTER", "REPLICATE", a1.id)
        b2.call("CLUSTER", "REPLICATE", b1.id)
        soon(lambda: b2.info()["groups_in_one_place"] == "2")
        soon(lambda: "placement" in problems(a1))  # Each node learns the other nodes' zones at a different time.
        assert "in one zone" in moonctl(a1, "health", code=10).stdout
        declare(a1)
        assert cluster.replicas_of(a1) == [b2] and cluster.replicas_of(b1) == [a2] and not problems(a1)


def test_a_witness_lets_a_pair_fail_over_and_gets_no_data():
    with met(2) as cluster:
        witness = cluster.add(args=[*QUICK, "--cluster-witness", "yes"])
        moonctl(witness, "cluster", "set", "--primaries", 1, "--replicas", 2, "--yes")
        declare(witness, "--replicas", 1)
        cluster.settle()
        assert roles(witness) == ["primary", "replica", "witness"]
        primary, replica = in_sync(cluster.nodes[:2])
        primary.kill()
        assert ask([replica], "SET", "key", 1)


@pytest.mark.parametrize("restarted", [False, pytest.param(True, marks=pytest.mark.full)])
def test_recovery_after_a_lost_majority(restarted):
    with start_cluster(3, 1, appendonly="yes", args=QUICK) as cluster:
        groups = groups_of(cluster)
        for group, key in zip(groups, "bca"):
            set_mode(group, "SYNC")
            ask(group, "SET", key, "kept")
        assert "nothing to recover" in moonctl(cluster.nodes[0], "cluster", "recover", "--yes", code=5).stderr
        voters = cluster.with_role("leader", "follower")
        lost = [next(node for node in in_sync(group) if node in voters) for group in groups]
        for node in lost:
            node.signal(signal.SIGSTOP)
        for node in lost:
            node.kill()
        first, second, late = cluster.alive()
        if restarted:
            for node in (first, second):
                node.stop()
                node.start()
        late.stop()
        soon(lambda: first.info()["raft_has_leader"] == second.info()["raft_has_leader"] == "0")
        assert moonctl(first, "cluster", "recover", "--dry-run").stdout.count("is lost") == 4
        moonctl(first, "cluster", "recover", "--yes")
        late.start()
        moonctl(late, "cluster", "recover", "--yes")
        for group in groups:
            survivor = next(node for node in group if node.is_alive())
            # In mode sync, a restarted member cannot prove that it has every write, so it may need a TAKEOVER.
            soon(lambda node=survivor: group_info(node)["state"] == "serving" or node.error("CLUSTER", "FAILOVER", "TAKEOVER") == "")
        for group, key in zip(groups, "bca"):
            assert ask(group, "GET", key) == b"kept"
        lost[0].start()
        assert lost[0].info()["state"] == "fail"
        for node in lost:
            second.call("CLUSTER", "FORGET", node.id)
        first.stop()
        first.start()
        soon(lambda: len(first.view()) == 3 and first.info()["raft_has_leader"] == "1")


@pytest.mark.parametrize("shards", [4, pytest.param(1, marks=pytest.mark.full)])
def test_a_running_node_grows_into_a_cluster(tmp_path, shards):
    with Cluster(appendonly="yes") as cluster, start_moon(shards=shards, appendonly="yes", folder=str(tmp_path)) as alone:
        new = cluster.start_node()
        client, counts, done = alone.client(), [0] * 4, threading.Event()
        client.call("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
        client.call("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@read")
        client.pipeline_raw([("HSET", f"book{i}", "title", "moon") for i in range(500)])
        client.pipeline([("SELECT", 1), ("FT.CREATE", "other", "SCHEMA", "title", "TEXT")])
        said = moonctl(alone, "node", "add", f"127.0.0.1:{new.port}", "--yes", code=None).stderr
        assert "only in database 0" in said and "compaction rule" in said and "transaction" not in said
        client.pipeline_raw([("FT.DROPINDEX", "other"), ("MSET", "a", 1, "b", 1), ("SELECT", 0)])
        with socket.create_server(("127.0.0.1", alone.port + 10000)):
            assert client.call_raw("CLUSTER", "ENABLE").startswith(b"-ERR") and client.call("EXISTS", "book1", "book2") == 2

        def count(i):
            with alone.client() as counter:
                while not done.is_set():
                    assert counter.call("INCR", f"count{i}") == counts[i] + 1
                    counts[i] += 1

        with concurrent.futures.ThreadPoolExecutor() as pool:
            counters = [pool.submit(count, i) for i in range(len(counts))]
            try:
                moonctl(alone, "node", "add", f"127.0.0.1:{new.port}", "--yes")
            finally:
                done.set()
        assert [counter.result() for counter in counters] == [None] * len(counts)
        assert 0 < new.call("DBSIZE") < 500 and new.call("AUTH", "reader", "secret")
        assert client.call("FT.SEARCH", "books", "moon", "LIMIT", 0, 0) == [500]
        alone.kill()
        with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), port=alone.port) as again:
            expected = b"*4\r\n" + b"".join(b"$%d\r\n%d\r\n" % (len(str(n)), n) for n in counts)
            soon(lambda: again.client().call_raw("MGET", *(f"count{i}" for i in range(4))) == expected)


@pytest.mark.parametrize("threads", ["load", "all"])
def test_a_flush_at_the_one_address_drops_the_indexes_of_a_node_that_has_just_become_a_cluster(tmp_path, threads):
    with start_moon(shards=2, folder=str(tmp_path), args=["--shard-threads", threads]) as node, node.client() as client:
        client.call("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
        assert client.pipeline([("CLUSTER", "ENABLE"), ("FLUSHALL",), ("FT._LIST",)]) == [b"OK", b"OK", []]


def test_a_flush_keeps_the_indexes_of_a_node_that_became_a_cluster(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path)) as node, node.client() as client:
        client.call("FT.CREATE", "books", "SCHEMA", "title", "TEXT")
        client.call("CLUSTER", "ENABLE")
        # Without CAPA node, a flush at the cluster's single address would cover all nodes and drop their indexes.
        client.call("CLIENT", "CAPA", "node")
        soon(lambda: client.call_raw("FLUSHALL") == b"+OK\r\n")
        assert client.call("FT._LIST") == [b"books"]
