"""Users, functions, indexes, workspaces, retention rules and settings belong to the cluster, not to a node."""
import contextlib
import functools
import hashlib
import itertools
import json
import os
import pathlib
import random
import select
import shutil
import signal
import threading
import time

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.definitions import all_agree, defined, draw_definition, is_ready, library, moonctl
from moonlib.faulty import build_library
from moonlib.groups import hand_over, in_sync
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import ROOT, start_moon
from moonlib.setups import FULL
from moonlib.together import together, until


@pytest.fixture(scope="module")
def shared():
    with start_cluster(primaries=2, replicas=1, shards=2) as cluster:
        for primary in cluster.primaries:
            in_sync([primary, *cluster.replicas_of(primary)])
        yield cluster


def key_of(node):
    return next(key for key in "abcdefgh" if not node.error("EXISTS", key))


def setting(node, name):
    return node.call("CONFIG", "GET", name)[1].decode()


def logs_in(node, *words):
    with node.client() as client:
        return client.pipeline([("AUTH", *words)]) == [b"OK"]


def define_one_of_each(node):
    node.call("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "(~a) +get)")
    node.call("FUNCTION", "LOAD", library("one"))
    node.call("FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
    node.call("FT.ALIASADD", "other", "idx")
    node.call("FT.SYNUPDATE", "idx", "g", "Hello", "hi")
    node.call("FT.DICTADD", "d0", "ant", "bee")
    node.call("TEMPORAL.RETAIN", "h:", 60000)
    return node.text("WS", "CREATE", "tenant", "TOKEN", "secret", "KEYS", 10)


def test_any_node_answers_as_a_single_one_does_and_all_have_it_by_then(shared):
    rng = random.Random(1)
    with start_moon(shards=2) as single, single.client() as model:
        ids = [model.call("WS", "CREATE", "w") for _ in range(3)]
        model.pipeline([("WS", "DROP", each) for each in ids])
        for step in range(3000 if FULL else 300):
            command, node = draw_definition(rng, ids), rng.choice(shared.nodes)
            expected, got = model.call_raw(*command), node.connection.call_raw(*command)
            was_just_removed = command[1] in ("DELETE", "DELUSER") and (expected, got) in [(b"-ERR Library not found\r\n", b"+OK\r\n"),
                                                                                         (b":0\r\n", b":1\r\n")]
            assert got == expected or was_just_removed, (step, command)
            if step % 3 == 0:
                assert {**defined(rng.choice(shared.nodes).connection), "fingerprints": None} == defined(model), (step, command)
    all_agree(shared.nodes)


def test_tools_may_send_a_command_to_every_node(shared):
    shared.nodes[0].call("FUNCTION", "FLUSH")
    shared.nodes[0].call("FUNCTION", "LOAD", library("dumped"))
    payload = shared.nodes[0].call("FUNCTION", "DUMP")
    for command, reply in [(("FUNCTION", "FLUSH"), b"OK"), (("FUNCTION", "RESTORE", payload), b"OK"), (("FUNCTION", "LOAD", library("tool")), b"tool"),
                           (("ACL", "SETUSER", "tool", "on", ">old", ">new", "(~a +get)"), b"OK"), (("ACL", "SETUSER", "tool", "<old"), b"OK")]:
        assert [node.call(*command) for node in shared.nodes] == [reply] * 4
    assert len(shared.nodes[2].call("ACL", "GETUSER", "tool")[-1]) == 1
    for node in shared.nodes:  # Repeating the command on the same node is an error, as in Redis, and so is a malformed command.
        assert "already exists" in node.error("FUNCTION", "LOAD", library("tool"))
        assert "already exists" in node.error("FUNCTION", "LOAD", library("tool", 2))
        assert "does not exist" in node.error("ACL", "SETUSER", "tool", "<mistyped")
    assert [node.call("FUNCTION", "DELETE", "tool") for node in shared.nodes] == [b"OK"] * 4
    assert [node.call("ACL", "DELUSER", "tool") for node in shared.nodes] == [1] * 4
    assert [node.call("ACL", "DELUSER", "tool") for node in shared.nodes] == [0] * 4
    assert "not found" in shared.nodes[1].error("FUNCTION", "DELETE", "tool")


def test_changes_through_all_nodes_at_once_lose_none(shared):
    created = []

    def work(number, node):
        with node.client() as client:
            for i in range(15):
                client.call("ACL", "SETUSER", "busy", f"~{number}:{i}")
                assert client.call("FT.DICTADD", "busy", f"{number}:{i}") == 1
            created.extend(client.pipeline([("FT.CREATE", "contested", "SCHEMA", f"f{number}", "TEXT")]))
    together(*(lambda number=number, node=node: work(number, node) for number, node in enumerate(shared.nodes)))
    assert created.count(b"OK") == 1
    for node in shared.nodes:
        assert len(node.call("ACL", "GETUSER", "busy")[7].split()) == len(node.call("FT.DICTDUMP", "busy")) == 60


def test_large_definitions(shared):
    node, other = shared.primaries
    words = [f"{i:0100}" for i in range(20000)]  # This is more than one Raft entry holds.
    assert node.call("FT.DICTADD", "large", *words) == len(words)
    assert sorted(other.call("FT.DICTDUMP", "large")) == [word.encode() for word in words]
    assert other.call("FT.DICTDEL", "large", *words, "absent") == len(words)
    assert node.error("FT.DICTDUMP", "large")
    assert "at most 508 KiB" in node.error("FUNCTION", "LOAD", library("big") + "--" + "x" * 600000)
    assert node.call("FT.CREATE", "n" * 5000, "SCHEMA", "t", "TEXT") == other.call("FT.DROPINDEX", "n" * 5000) == b"OK"


def test_a_deleted_user_is_thrown_out_everywhere(shared):
    shared.nodes[0].call("ACL", "SETUSER", "leaver", "on", ">pw", "+@all")
    clients = [node.client() for node in shared.nodes]
    assert [client.call("AUTH", "leaver", "pw") for client in clients] == [b"OK"] * 4
    assert clients[2].call("ACL", "DELUSER", "leaver") == 1
    for client in clients:
        with pytest.raises(Disconnected):
            client.call("PING")


def test_multi_and_scripts(shared):
    node, other = shared.primaries
    key, create = key_of(node), ("FT.CREATE", "in-multi", "SCHEMA", "t", "TEXT")
    replies = node.connection.pipeline([("MULTI",), create, ("HSET", key, "t", "queued"), ("ACL", "SETUSER", "queued"), create, ("EXEC",)])[-1]
    assert replies[:3] == [b"OK", 1, b"OK"] and replies[3].text == b"Index already exists"
    assert other.call("FT.SEARCH", "in-multi", "queued", "NOCONTENT") == [1, key.encode()]
    for definition, follower in [(("FUNCTION", "LOAD", library("late")), ("FCALL", "late", 0)), (("FT.DROPINDEX", "in-multi", "DD"), ("HSET", key, "t", "x"))]:
        replies = node.connection.pipeline([("MULTI",), definition, follower, ("EXEC",), ("PING",)])
        assert b"before MULTI" in replies[2].text and replies[3].text.startswith(b"EXECABORT") and replies[4] == b"PONG"
    assert node.connection.pipeline([("MULTI",), ("ACL", "SETUSER", "never"), ("DISCARD",), ("ACL", "GETUSER", "never")])[2:] == [b"OK", None]
    assert "script cannot change indexes" in node.error("EVAL", "return redis.call('FT.DROPINDEX', 'in-multi')", 0)
    assert other.call("FT.DROPINDEX", "in-multi", "DD") == b"OK" and node.call("EXISTS", key) == 0


def test_a_node_at_its_memory_limit_gets_them_too(shared):
    node, full = shared.primaries
    full.call("CONFIG", "SET", "maxmemory", 1)
    try:
        assert full.error("FT.CREATE", "tight", "SCHEMA", "t", "TEXT").startswith("OOM")
        node.call("FT.CREATE", "tight", "SCHEMA", "t", "TEXT")
        assert b"tight" in full.call("FT._LIST") and is_ready(full)
    finally:
        full.call("CONFIG", "SET", "maxmemory", 0)


def test_the_rule_of_an_index_goes_only_with_the_index(shared):
    first = shared.nodes[0]
    first.call("FT.CREATE", "kept", "PREFIX", 1, "kept:", "TEMPORAL", "RETAIN", 60000, "SCHEMA", "t", "TEXT")
    assert all("FT.DROPINDEX" in node.error("TEMPORAL.RETAIN", "kept:", 0) for node in shared.nodes)
    first.call("TEMPORAL.RETAIN", "kept:", 1000)
    assert not any(node.error("TEMPORAL.RETAIN", "kept:", 0) for node in shared.nodes)  # A cluster client sends it to each.
    assert "FT.DROPINDEX" in first.error("TEMPORAL.RETAIN", "kept:", 0)
    first.call("FT.DROPINDEX", "kept")
    assert not any(node.error("TEMPORAL.RETAIN", "kept:", 0) for node in shared.nodes)


def test_a_txn_refuses_a_list_of_them_with_advice_that_helps(shared):
    with shared.primaries[0].client() as c:
        refused = c.pipeline([("CLIENT", "CAPA", "proxy"), ("TXN", "BEGIN"), ("FT._LIST",), ("TXN", "ABORT")])[2]
        assert "READCOMMITTED, or send it outside" in str(refused)
        assert c.pipeline([("TXN", "BEGIN", "READCOMMITTED"), ("FT._LIST",), ("TXN", "COMMIT")])[1] == c.call("FT._LIST")


def test_they_outlast_restarts_and_reach_nodes_that_were_away():
    with start_cluster(primaries=3, args=["--rename-command", "FT.ALIASUPDATE", ""]) as cluster:
        first, second, away = cluster.nodes
        away.stop()
        away.start(appendonly="yes")
        workspace = define_one_of_each(first)
        all_agree(cluster.nodes)
        away.kill()
        first.call("FUNCTION", "LOAD", "REPLACE", library("one", 2))
        first.call("FT.DROPINDEX", "idx")
        first.call("FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT", "n", "NUMERIC")  # The new index has no alias and no synonyms.
        first.call("FT.DICTDEL", "d0", "ant")
        first.call("TEMPORAL.RETAIN", "h:", 0)
        first.call("ACL", "DELUSER", "app")
        first.call("ACL", "SETUSER", "later", "on", ">pw")
        assert first.error("WS", "DROP", workspace).startswith("CLUSTERDOWN")  # The drop is refused, because the keys on the missing node would stay.
        expected = defined(first.connection)
        first.kill()
        second.kill()
        away.start()
        assert not is_ready(away) and moonctl(away, "health").returncode == 10
        first.start()  # These two nodes keep no data.
        second.start()
        assert all_agree(cluster.nodes) == expected
        assert all_agree([cluster.add(), cluster.add(away)]) == expected
        assert away.info()["definitions_aside"] == "0"


def test_a_restarted_primary_never_calls_a_replaced_function():
    def version(number):
        return f"#!lua name=lib\nredis.register_function('version', function() return {number} end)"

    with start_cluster(primaries=3, shards=2, appendonly="yes") as cluster:
        first, last = cluster.primaries[0], cluster.primaries[2]
        cluster.wait_ok()
        first.call("FUNCTION", "LOAD", version(0))
        for number in range(1, 20 if FULL else 4):
            last.stop()
            soon(lambda number=number: not first.error("FUNCTION", "LOAD", "REPLACE", version(number)))
            last.start()
            calls = [("FCALL", "version", 1, "a")] * 50
            answers = until(lambda calls=calls: [a for a in last.connection.pipeline(calls) if not isinstance(a, ReplyError)], pause=0)
            assert set(answers) == {number}


def test_a_replica_that_takes_over_goes_on():
    with start_cluster(primaries=1, replicas=2) as cluster:
        primary, heir, _ = in_sync(cluster.nodes)
        workspace = define_one_of_each(heir)
        hand_over(heir)
        in_sync(cluster.nodes)
        primary.call("FT.ALTER", "other", "SCHEMA", "ADD", "n", "NUMERIC")
        primary.call("WS", "DROP", workspace)
        assert all_agree(cluster.nodes)["workspaces"] == []
        assert heir.call("FT.SEARCH", "idx", "@n:[0 1]") == [0]


def test_a_frozen_node_delays_a_change_but_does_not_stop_it():
    with start_cluster(primaries=3) as cluster:
        frozen, node = cluster.with_role("follower")
        frozen.signal(signal.SIGSTOP)
        node.call("FUNCTION", "LOAD", library("one"))
        frozen.signal(signal.SIGCONT)
        assert len(all_agree(cluster.nodes)["libraries"]) == 1


@pytest.mark.full
def test_a_long_queue_of_changes_does_not_time_out_while_it_advances():
    with start_cluster(primaries=1, shards=1, args=["--enable-debug-command", "yes"]) as cluster:
        node, done = cluster.primaries[0], threading.Event()

        def slow_down():
            with node.client() as sleeper:
                while not done.is_set():
                    sleeper.call("DEBUG", "SLEEP", 0.05)

        thread = threading.Thread(target=slow_down)
        thread.start()
        try:
            began = time.monotonic()
            replies = node.connection.pipeline([("MULTI",), *[("FT.DICTADD", "words", i) for i in range(150)], ("EXEC",)])
        finally:
            done.set()
            thread.join()
        assert replies[-1] == [1] * 150 and time.monotonic() - began > 10


def test_a_busy_node_is_waited_for_longer_than_a_silent_one():
    with start_cluster(primaries=2, shards=1, args=["--enable-debug-command", "yes"]) as cluster:
        node, busy = cluster.primaries
        with busy.client() as sleeper:
            began = time.monotonic()
            sleeper.send(encode(("DEBUG", "SLEEP", 4.5)))
            assert node.call("FT.DICTADD", "words", "ant") == 1
            assert time.monotonic() - began >= 4.5
        assert busy.call("FT.DICTDUMP", "words") == [b"ant"]


@pytest.mark.parametrize("before", [[], [("SET", "k", 1)]], ids=["alone", "behind a write"])
def test_changes_that_keep_coming_hold_up_neither_a_handover_nor_the_new_primary(before):
    with start_cluster(primaries=1, replicas=1, shards=1) as cluster:
        group, longest, changes, is_over = cluster.nodes, [0.0], itertools.count(), threading.Event()
        group[0].call("FT.DICTADD", "words", "first")
        in_sync(group)

        def keep_changing(node):
            with node.client() as c:
                while not is_over.is_set():
                    began = time.monotonic()
                    c.pipeline([*before, ("FT.DICTADD", "words", next(changes))])
                    longest[0] = max(longest[0], time.monotonic() - began)

        def change_primaries():
            try:
                for heir in group[::-1] * 3:
                    in_sync(group)
                    hand_over(heir)
            finally:
                is_over.set()
        together(change_primaries, *(functools.partial(keep_changing, node) for node in group * 2))
        assert longest[0] < 15
        all_agree(group)


@contextlib.contextmanager
def before_a_handover():
    """Returns a primary, a second primary that has a document of the index `idx`, the second one's replica, and the document's key."""
    with start_cluster(primaries=2, replicas=1, shards=1) as cluster:
        other, old = cluster.primaries
        heir, key = in_sync([old, *cluster.replicas_of(old)])[1], key_of(old)
        other.call("FT.CREATE", "idx", "SCHEMA", "t", "TEXT")
        old.call("HSET", key, "t", "word")
        yield other, old, heir, key


def pause_writes(*nodes):
    """A paused primary applies no definitions."""
    for node in nodes:
        node.call("CLIENT", "PAUSE", 60000, "WRITE")


def stays_unanswered(client):
    return not select.select([client.socket], [], [], 0.7)[0]


def test_a_change_waits_for_a_node_that_has_become_primary_meanwhile():
    with before_a_handover() as (other, old, heir, _), other.client() as changer:
        pause_writes(old, heir)
        changer.send(encode(("FT.DICTADD", "words", "ant")))
        until(lambda: other.error("FT.DICTDUMP", "words") == "")
        hand_over(heir)
        assert stays_unanswered(changer)
        heir.call("CLIENT", "UNPAUSE")
        assert changer.read_raw() == b":1\r\n"
        assert heir.call("FT.DICTDUMP", "words") == [b"ant"]


@pytest.mark.parametrize("through", ["old", "heir"])
def test_a_drop_through_either_member_goes_on_across_their_handover(through):
    with before_a_handover() as (other, old, heir, key), {"old": old, "heir": heir}[through].client() as dropper:
        paused, witness = (other, old) if through == "old" else (old, other)
        pause_writes(paused)
        dropper.send(encode(("FT.DROPINDEX", "idx", "DD")))
        until(lambda: not witness.call("FT._LIST"))
        began = time.monotonic()
        hand_over(heir)
        paused.call("CLIENT", "UNPAUSE")
        assert dropper.read_raw() == b"+OK\r\n"
        assert time.monotonic() - began < 30  # A drop that kept waiting for the old primary would take a minute.
        assert heir.call("EXISTS", key) == 0


def test_a_drop_is_not_acknowledged_for_a_new_primary_that_still_has_the_documents():
    with before_a_handover() as (other, old, heir, _), other.client() as dropper:
        pause_writes(old, heir)
        dropper.send(encode(("FT.DROPINDEX", "idx", "DD")))
        until(lambda: not other.call("FT._LIST"))
        hand_over(heir)
        assert stays_unanswered(dropper)
        heir.kill()
        assert b"has not confirmed that its keys are deleted" in dropper.read_raw()


@pytest.mark.full
def test_without_a_majority_nothing_is_defined():
    with start_cluster(primaries=3) as cluster:
        node = cluster.nodes[0]
        for other in cluster.nodes[1:]:
            other.kill()
        assert node.error("ACL", "SETUSER", "x").startswith("NOQUORUM")
        assert node.call("ACL", "GETUSER", "x") is None
        assert node.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "LOCAL") == b"OK"


def test_what_a_joining_node_has_is_merged_or_set_aside():
    with start_cluster(primaries=2) as cluster:
        node, joiner = cluster.nodes[0], cluster.start_node()
        define_one_of_each(node)
        node.call("ACL", "SETUSER", "fired", "on", ">pw")
        node.call("ACL", "DELUSER", "fired")
        for command in [("ACL", "SETUSER", "fired", "on", ">pw"), ("ACL", "SETUSER", "own"), ("FUNCTION", "LOAD", library("one", 2)),
                        ("FUNCTION", "LOAD", library("clash", 1, "ONE2")), ("FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT", "n", "TAG"),
                        ("FT.DICTADD", "d0", "cat"), ("TEMPORAL.RETAIN", "h:", 1000), ("WS", "CREATE", "second")]:
            joiner.call(*command)
        node.call("FUNCTION", "LOAD", library("one2"))
        joiner.meet(node)
        merged = all_agree([*cluster.nodes, joiner])
        assert node.call("ACL", "USERS") == [b"app", b"default", b"own"]
        assert (merged["words"][0], merged["rules"], len(merged["workspaces"])) == ([b"ant", b"bee", b"cat"], [(b"h:", 60000, b"")], 2)
        assert node.call("FT.SEARCH", "other", "@n:{x}") == [0] and joiner.call("FCALL", "one", 0) == 1
        aside = {entry[3]: entry for entry in node.call("CLUSTER", "DEFINITIONS", "ASIDE")}
        assert set(aside) == {b"fired", b"one", b"clash"} and aside[b"one"][5].decode() == joiner.id
        assert "differently from the cluster" in node.log() and "set aside" in moonctl(node, "doctor").stdout
        for name in (b"one", b"fired"):
            node.call(*aside[name][7])
        assert joiner.call("FCALL", "one", 0) == 2 and logs_in(joiner, "fired", "pw")
        assert node.call("CLUSTER", "DEFINITIONS", "DISCARD") == 3 and joiner.info()["definitions_aside"] == "0"


def test_a_node_that_joins_with_keys_keeps_what_they_need():
    with Cluster() as cluster:
        node, _, joiner = cluster.add(), cluster.add(), cluster.start_node()
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        joiner.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for each in (node, joiner):
            each.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
            each.call("FT.CREATE", "idx", "SCHEMA", "t", "TEXT")
        node.call("FT.DROPINDEX", "idx", "DD")
        workspace = joiner.text("WS", "CREATE", "tenant", "SPREAD")
        node.call("WS", "CREATE", "tenant", "ID", workspace)
        node.call("WS", "DROP", workspace)
        prefix = joiner.call("WS", "INFO", workspace)[11].decode()
        keys = [key for key in ["a", *(f"{prefix}{i}" for i in range(20))] if not joiner.error("HSET", key, "t", "hello")]
        joiner.call("FT.CREATE", "own", "SCHEMA", "t", "TEXT")
        joiner.call("FUNCTION", "LOAD", library("own"))
        joiner.meet(node)
        merged = all_agree([node, joiner])
        assert len(keys) > 1 and joiner.call("DBSIZE") == len(keys)
        assert (list(merged["indexes"]), len(merged["workspaces"]), node.call("FCALL", "own", 0)) == ([b"own"], 1, 1)
        assert b"a" in node.call("FT.SEARCH", "own", "hello", "NOCONTENT", "LIMIT", 0, 100)
        assert [entry[3] for entry in node.call("CLUSTER", "DEFINITIONS", "ASIDE")] == [b"idx"]


def test_a_time_outside_of_cluster_mode_is_not_undone():
    with start_cluster(primaries=1, appendonly="yes") as cluster:
        node = cluster.nodes[0]
        define_one_of_each(node)
        node.stop()
        with start_moon(folder=node.folder, appendonly="yes") as single, single.client() as client:
            client.call("FUNCTION", "LOAD", "REPLACE", library("one", 2))
            client.call("FT.DICTADD", "d0", "cat")
        assert all_agree([node.start()])["words"][0] == [b"ant", b"bee", b"cat"]
        assert node.call("FCALL", "one", 0) == 2


def test_format_1_is_read_for_ever():
    """The fixture is the data directory of a node without a WAL, after define_one_of_each(), a changed setting and a deleted user."""
    with Cluster() as cluster:
        shutil.copytree(os.path.join(ROOT, "tests", "fixtures", "definitions-v1"), os.path.join(cluster.folder, "0"))
        node = cluster.add()
        found = all_agree([node])
        assert (found["words"][0], found["rules"], found["workspaces"][0][1]) == ([b"ant", b"bee"], [(b"h:", 60000, b"")], b"tenant")
        assert found["indexes"] == {b"idx": [b"hello", [b"g"], b"hi", [b"g"]]} and node.call("FT.SEARCH", "other", "hello") == [0]
        assert node.call("ACL", "USERS") == [b"app", b"default"] and logs_in(node, "app", "pw")
        assert node.call("FCALL", "one", 0) == 1 and setting(node, "maxmemory") == str(200 << 20)


# ---- settings

def test_settings_of_the_cluster_and_of_one_node():
    with start_cluster(primaries=2) as cluster:
        a, b = cluster.nodes
        a.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "timeout", 1000)
        assert [(setting(node, "maxmemory-policy"), setting(node, "timeout")) for node in (a, b)] == [("allkeys-lru", "1000"), ("allkeys-lru", "0")]
        assert moonctl(b, "config", "set", "maxmemory-policy", "volatile-ttl").returncode == 0
        assert [setting(node, "maxmemory-policy") for node in (a, b)] == ["allkeys-lru", "volatile-ttl"]
        assert moonctl(b, "config", "set", "maxmemory", "200mb", "appendfsync", "always", "--all").returncode == 0
        assert setting(b, "maxmemory-policy") == "volatile-ttl"
        a.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        b.kill()
        for node in (a, b.start(), cluster.add()):
            soon(lambda node=node: is_ready(node))
            assert [setting(node, name) for name in ("maxmemory", "maxmemory-policy", "appendfsync")] == [str(200 << 20), "allkeys-lru", "always"]
        assert "argument must be" in a.error("CONFIG", "SET", "maxmemory", "lots", "CLUSTER")
        assert "setting of one node" in a.error("CONFIG", "SET", "cluster-announce-port", 1, "CLUSTER")
        assert "leave out LOCAL" in a.error("CONFIG", "SET", "requirepass", "x", "LOCAL")
        assert a.call("CLUSTER", "DEFINITIONS", "UNSET", "maxmemory") == 1
        assert sorted(b.call("CLUSTER", "DEFINITIONS", "SETTINGS")[::2]) == [b"appendfsync", b"maxmemory-policy"]


def test_an_old_file_gives_way_and_an_edited_one_counts(tmp_path):
    files = [tmp_path / f"{i}.conf" for i in range(3)]
    with Cluster() as cluster:
        for file in files:
            file.write_text("maxmemory 100mb\nuser app on >first +ping\nuser gone on >pw\n")
            cluster.add(args=["--config", file])
        cluster.settle()
        a, b, _ = cluster.nodes

        def restart():
            b.stop()
            all_agree([a, b.start()])
        a.call("ACL", "SETUSER", "app", "resetpass", ">second")
        a.call("ACL", "DELUSER", "gone")
        a.call("CONFIG", "SET", "maxmemory", "200mb", "CLUSTER")
        restart()
        assert logs_in(b, "app", "second") and not logs_in(b, "gone", "pw") and setting(b, "maxmemory") == str(200 << 20)
        b.call("CONFIG", "REWRITE")  # Rewriting the file does not count as an edit.
        a.call("ACL", "SETUSER", "app", "resetpass", ">third")
        restart()
        assert logs_in(a, "app", "third")
        files[1].write_text("maxmemory 300mb\nuser app on >fourth +ping\n")
        for _ in range(2):
            restart()
            assert logs_in(a, "app", "fourth") and [setting(node, "maxmemory") for node in (a, b)] == [str(200 << 20), str(300 << 20)]
        files[1].write_text("")
        restart()
        assert logs_in(b, "app", "fourth") and "stays a user of the cluster" in b.log() and setting(b, "maxmemory") == str(200 << 20)


# ---- Admission of new nodes

def locked_node(cluster, tmp_path, users):
    file = tmp_path / f"{len(cluster.started)}.acl"
    file.write_text(users)
    return cluster.start_node(args=["--aclfile", file], login=("ops", users.split(">")[1].split()[0]))


def test_a_cluster_that_is_locked_by_users_admits_no_stranger(tmp_path):
    users = "user default off\nuser ops on >right ~* &* +@all\nuser reader on >read ~* +@read\n"
    with Cluster() as cluster:
        member, friend = locked_node(cluster, tmp_path, users), locked_node(cluster, tmp_path, users)
        strangers = [cluster.start_node(), cluster.start_node(args=["--masterauth", "read"]), locked_node(cluster, tmp_path, users.replace("right", "wrong"))]
        for stranger in strangers:
            assert "its password or cluster secret differs" in stranger.error("CLUSTER", "MEET", "127.0.0.1", member.port)
        assert "its password or cluster secret differs" in member.error("CLUSTER", "MEET", "127.0.0.1", strangers[0].port)
        friend.meet(member)
        invited = cluster.start_node(args=["--masterauth", "right"])
        invited.call("CLUSTER", "MEET", "127.0.0.1", member.port)
        soon(lambda: len(member.view()) == 3 and logs_in(invited, "reader", "read"))
        with invited.client() as client, pytest.raises(ReplyError, match="NOAUTH"):
            client.call("DBSIZE")
        findings = json.loads(moonctl(member, "doctor", "-o", "json", login="ops:right").stdout)["findings"]
        assert [each["finding"] for each in findings if each["check"] == "joining"] == ["a node needs a password to join the cluster"]
        assert (member.info()["admission"], strangers[0].info()["admission"]) == ("password", "anybody")
        (tmp_path / "0.acl").write_text(users.replace("reader", "writer"))
        member.call("ACL", "LOAD")
        assert friend.call("ACL", "USERS") == [b"default", b"ops", b"writer"]


def test_the_hash_of_a_password_admits_no_node(tmp_path):
    users = tmp_path / "hashes.acl"
    users.write_text(f"user default off\nuser ops on #{hashlib.sha256(b'right').hexdigest()} ~* &* +@all\nuser guest on nopass ~* +@all -cluster|meet\n")
    stolen = tmp_path / "stolen.acl"
    stolen.write_text(users.read_text() + "user thief on >own ~* &* +@all\n")
    with Cluster() as cluster:
        first = cluster.start_node(args=["--aclfile", users], login=("ops", "right"))
        second, third = (cluster.start_node(args=["--aclfile", users], login=("guest", "")) for _ in range(2))
        thief = cluster.start_node(args=["--aclfile", stolen], login=("thief", "own"))
        assert "knows only the hash" in thief.error("CLUSTER", "MEET", "127.0.0.1", first.port)
        for invited in (second, third):
            first.call("CLUSTER", "MEET", "127.0.0.1", invited.port)
        soon(lambda: all(len(node.view()) == 3 for node in (first, second, third)))
        assert "knows only the hash" in thief.error("CLUSTER", "MEET", "127.0.0.1", third.port)


def test_passwords_and_the_secret_rotate_while_a_node_is_down():
    with start_cluster(primaries=3, args=["--requirepass", "old"], login=("old",)) as cluster:
        node, other, away = cluster.nodes
        away.kill()
        node.call("CONFIG", "SET", "requirepass", "brand-new")
        node.call("CLUSTER", "ROTATESECRET")
        assert logs_in(other, "brand-new") and not logs_in(other, "old")
        other.kill()
        other.start(login=("brand-new",))  # The node's command line still has the old password.
        away.server = start_moon(args=["--cluster-enabled", "yes", "--requirepass", "old"], folder=away.folder, port=away.port)
        soon(lambda: logs_in(away, "brand-new"))
        late = cluster.start_node()
        assert "secret differs" in late.error("CLUSTER", "MEET", "127.0.0.1", node.port)
        moved = moonctl(node, "slots", "move", "8000,16000", "--to", node.id, "--yes", login="brand-new")
        assert moved.returncode == 0, moved.stderr
        node.kill()  # It would rename files while they are read.
        for folder, _, names in os.walk(node.folder):
            for name in names:
                with open(os.path.join(folder, name), "rb") as file:
                    assert b"brand-new" not in file.read(), name


def crash_together(*nodes):
    """Kills the nodes in the order given, before any of them can save more. One that then starts alone has no majority to learn from."""
    for node in nodes:
        node.signal(signal.SIGSTOP)
    for node in nodes:
        node.kill()


def test_answered_changes_of_users_and_settings_survive_a_crash_of_all_nodes():
    with start_cluster(primaries=3, args=["--requirepass", "old"], login=("old",)) as cluster:
        first = cluster.nodes[0]
        first.call("ACL", "SETUSER", "gone", "on", ">pw")
        first.call("CONFIG", "SET", "requirepass", "brand-new")
        first.call("CONFIG", "SET", "slowlog-max-len", 77, "CLUSTER")
        first.call("ACL", "DELUSER", "gone")
        crash_together(*cluster.nodes)
        for node in cluster.nodes:
            node.start(login=("brand-new",))
            assert not logs_in(node, "old") and not logs_in(node, "gone", "pw")
            soon(lambda node=node: setting(node, "slowlog-max-len") == "77")
            node.kill()


@pytest.mark.parametrize("slow_role, in_multi", [("leader", False), ("observer", True), pytest.param("follower", False, marks=pytest.mark.full)])
def test_a_change_of_users_waits_for_a_slow_disk(tmp_path, slow_role, in_multi):
    """A node that is still saving is busy, not silent, so the reply waits for it longer than three seconds."""
    order = tmp_path / "order"
    faulty = ["env", f"LD_PRELOAD={build_library('faulty_disk', tmp_path)}", f"MOON_FAULT={order}", "ASAN_OPTIONS=verify_asan_link_order=0"]
    with start_cluster(primaries=6, prefix=faulty) as cluster:
        asked, slow = cluster.leader(), cluster.with_role(slow_role)[0]
        asked.call("ACL", "SETUSER", "gone", "on", ">pw")
        order.write_text(f"hang {slow.folder}/raft/member\n")
        with asked.client() as client:
            if in_multi:
                client.pipeline([("MULTI",), ("ACL", "DELUSER", "gone")])
            client.send(encode(("EXEC",) if in_multi else ("ACL", "DELUSER", "gone")))
            assert not select.select([client.socket], [], [], 4.5)[0]
            order.unlink()
            assert client.read_raw() == (b"*1\r\n:1\r\n" if in_multi else b":1\r\n")
        crash_together(slow, *(node for node in cluster.nodes if node is not slow))
        assert not logs_in(slow.start(), "gone", "pw")


def test_a_user_that_was_edited_in_a_file_survives_a_crash_of_all_nodes(tmp_path):
    """The node crashes just after it has noted in its file `definitions` that the cluster has the edit."""
    users = tmp_path / "users.acl"
    users.write_text("user app on >old\n")
    with start_cluster(primaries=3, args=["--aclfile", users]) as cluster:
        node = cluster.nodes[-1]
        noted = pathlib.Path(node.folder, "definitions")
        soon(lambda: is_ready(node))
        node.stop()
        before = noted.read_bytes()
        users.write_text("user app on >new\n")
        node.start()
        until(lambda: noted.read_bytes() != before, pause=0.001)
        crash_together(*reversed(cluster.nodes))
        node.start()
        assert logs_in(node, "app", "new") and not logs_in(node, "app", "old")


def test_a_rolling_restart_rotates_the_password():
    def restart(node, password, **more):
        node.stop()
        node.start(args=["--requirepass", password, "--masterauth", "stable"], login=(password,), **more)
        soon(lambda: is_ready(node))

    def valid(*nodes):
        found = [[password for password in ("one", "two", "three") if logs_in(node, password)] for node in nodes]
        return found[0] if all(each == found[0] for each in found) else None
    with start_cluster(primaries=3, args=["--requirepass", "one", "--masterauth", "stable"], login=("one",)) as cluster:
        a, b, c = cluster.nodes
        restart(a, "two")
        restart(b, "one")  # Node b crashed before its turn to get the new password, so it restarts with the old one.
        restart(b, "two")
        soon(lambda: c.info()["definitions_awaited"] == "1")
        assert valid(a, b, c) == ["one", "two"] and "still valid" in moonctl(a, "doctor", login="two").stdout
        restart(c, "two")
        soon(lambda: valid(a, b, c) == ["two"])
        # On nodes without a disk, a retired password does not come back, but a new one is accepted.
        for password, expected in (("one", ["two"]), ("three", ["two", "three"])):
            fresh = cluster.start_node(args=["--requirepass", password, "--masterauth", "stable"], login=(password,))
            fresh.meet(a)
            soon(lambda fresh=fresh, expected=expected: is_ready(fresh) and valid(a, fresh) == expected)
        a.call("CONFIG", "SET", "requirepass", "three")
        assert valid(a, b, c) == ["three"] and (a.info()["definitions_awaited"], a.info()["definitions_aside"]) == ("0", "0")


@pytest.mark.full
def test_a_slow_primary_loads_a_library_that_the_cluster_has_accepted():
    code = "#!lua name=slow\nfor _ = 1, 12000000 do end\nredis.register_function('slow', function() return 1 end)"
    with start_cluster(primaries=3, replicas=0, shards=1, args=["--cluster-lease-time", 30000, "--cluster-node-timeout", 120000]) as cluster:
        fast, _, slow = cluster.nodes
        key, done = key_of(slow), threading.Event()

        def throttle():
            while not done.wait(0.008):
                os.kill(slow.server.pid, signal.SIGSTOP)
                done.wait(0.3)
                os.kill(slow.server.pid, signal.SIGCONT)

        def load():
            try:
                until(lambda: not fast.error("FUNCTION", "LOAD", code))  # A busy machine can make this node slow too.
                until(lambda: not slow.error("FCALL", "slow", 1, key))
            finally:
                done.set()

        together(throttle, load)
