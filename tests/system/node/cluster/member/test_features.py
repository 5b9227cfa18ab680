"""Tests features in a cluster: durability modes with moving slots, a hung primary, dead letters, and tenants behind a proxy."""

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import group_info, groups_of, in_sync, set_mode
from moonlib.resp import ReplyError, encode
from moonlib.together import let_pass
from moonlib.workspaces import refusal

SLOT = 3300  # This is the slot of {b}, which the first primary owns.


def owner(node):
    return next(each for each, line in node.view().items()
                for slots in line.slots if slots[0] != "[" and int(slots.split("-")[0]) <= SLOT <= int(slots.split("-")[-1]))


def move_atomically(source, target):
    return source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", target.id)


def mark(source, target):
    return (target.error("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
            or source.error("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id))


def finish(source, target):
    return target.error("CLUSTER", "SETSLOT", SLOT, "NODE", target.id) or source.error("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)


def move_by_marks(source, target):
    return mark(source, target) or finish(source, target)


def give_up_and_take(source, target):
    source.call("CLUSTER", "DELSLOTS", SLOT)
    soon(lambda: target.info()["slots_assigned"] == "16383")
    return target.error("CLUSTER", "ADDSLOTS", SLOT)


def know_each_other(cluster):
    """Waits until every node has applied all Raft entries decided so far."""
    soon(lambda: len({node.info()["meta_version"] for node in cluster.nodes}) == 1)


@pytest.mark.parametrize("move, mode", [(move_atomically, "sync-fsync"), (move_by_marks, "sync"), (give_up_and_take, "sync")])
def test_a_new_primary_takes_on_the_mode_of_its_slots(move, mode):
    with start_cluster(1, appendonly="yes") as cluster:
        source, target = cluster.nodes[0], cluster.add()
        set_mode([source], mode)
        know_each_other(cluster)
        assert move(source, target) == ""
        soon(lambda: owner(target) == target.id)
        assert group_info(target)["mode"] == mode
        soon(lambda: target.error("SET", "{b}", 1) == "")


def test_slots_do_not_move_where_they_would_be_less_durable():
    with start_cluster(2, appendonly="yes", args=["--cluster-lease-time", 30000]) as cluster:
        source, weaker = cluster.nodes
        group, empty = [source, cluster.add(source)], cluster.add(appendonly="no")
        set_mode(group, "sync", "MIN-IN-SYNC", 2)
        know_each_other(cluster)
        for move in move_atomically, move_by_marks:
            assert "CLUSTER GROUP MODE sync MIN-IN-SYNC 2" in move(source, weaker)
            assert "give it replicas" in move(source, empty)
        set_mode(group, "sync-fsync")
        know_each_other(cluster)
        assert "needs appendonly yes" in move_by_marks(source, empty)
        assert move_atomically(source, empty) == ""
        soon(lambda: "needs appendonly yes" in str(source.call("CLUSTER", "GETSLOTMIGRATIONS")))
        assert owner(source) == source.id and group_info(weaker)["mode"] == "async"
        set_mode([weaker], "sync-fsync")
        know_each_other(cluster)
        assert move_by_marks(source, weaker) == ""


def test_a_hung_primary_keeps_its_replica_in_sync_and_is_replaced_by_force():
    with start_cluster(1, 1, args=["--enable-debug-command", "yes"]) as cluster:
        cluster.add()
        cluster.settle()
        (group,) = groups_of(cluster)
        set_mode(group, "sync")
        primary, heir = in_sync(group)
        primary.call("SET", "k", "acknowledged")
        with primary.client() as sleeper:
            sleeper.send(encode(["SET", "other", "under way"]) + encode(["DEBUG", "SLEEP", 600]))
            let_pass(2, "twice the lag at which a replica leaves the in-sync set")
            assert heir.error("CLUSTER", "FAILOVER", "FORCE") == ""
        assert soon(lambda: heir.error("GET", "k") == "") and heir.call("GET", "k") == b"acknowledged"


def follow_redirects(nodes, *words):
    """Returns the reply or error of a request for SLOT, from whichever of the two nodes has the key."""
    source, target = nodes
    (reply,) = source.connection.pipeline([words])
    if isinstance(reply, ReplyError) and reply.text.startswith((b"ASK", b"MOVED")):
        reply = target.connection.pipeline([("ASKING",), words])[1]
    return reply.text.split()[0] if isinstance(reply, ReplyError) else reply


@pytest.mark.parametrize("first", ["{b}q", "{b}q::mq:dlq"])
def test_a_message_may_die_while_its_slot_moves_key_by_key(first):
    with start_cluster(2) as cluster:
        nodes = source, target = cluster.nodes
        source.call("MQ", "CREATE", "{b}q", "MAXDELIVERY", 1)
        early, late = (source.call("MQ", "PUSH", "{b}q", "n", n) for n in range(2))
        source.connection.pipeline([("MQ", "POP", "{b}q", "COUNT", 2), ("MQ", "NACK", "{b}q", early)])
        assert mark(source, target) == ""
        source.call("MIGRATE", "127.0.0.1", target.port, first, 0, 60000)
        assert follow_redirects(nodes, "MQ", "NACK", "{b}q", late) == 1
        for words in "DLQLEN {b}q", "INFO {b}q", "DLQ READ {b}q", "DLQ REPLAY {b}q", "DROP {b}q FORCE":
            assert follow_redirects(nodes, "MQ", *words.split()) == b"TRYAGAIN", words
        (second,) = source.call("CLUSTER", "GETKEYSINSLOT", SLOT, 10)
        source.call("MIGRATE", "127.0.0.1", target.port, second, 0, 60000)
        assert finish(source, target) == ""
        soon(lambda: follow_redirects(nodes, "MQ", "DLQLEN", "{b}q") == 2)
        assert [entry for entry, _ in target.call("MQ", "DLQ", "READ", "{b}q")] == [early, late]


def test_the_command_of_a_trigger_reaches_the_keys_of_another_node():
    with start_cluster(2, args=["--cluster-mode", "redirect"]) as cluster:
        first, second = cluster.nodes
        first.call("MQ", "CREATE", "{b}q")
        for command in ("SET", "a", 1), ("MSET", "a", 2, "b", 2):
            first.call("MQ", "TRIGGER", "{b}q", "CMD", len(command), *command, "DEBOUNCE", 0)
            first.call("MQ", "PUSH", "{b}q", "f", "v")
            soon(lambda command=command: second.call("GET", "a") == b"%d" % command[-1])


def test_a_tenant_with_a_quota_sets_a_trigger_through_every_node():
    with start_cluster(2) as cluster:
        tenant = cluster.nodes[0].call("WS", "CREATE", "tenant", "KEYS", 1000)
        for number, node in enumerate(cluster.nodes):
            with node.client() as c:
                c.call("WS", "AUTH", tenant)
                c.call("MQ", "CREATE", "q")
                assert c.call("MQ", "TRIGGER", "q", "CMD", 3, "SET", "ran", number, "DEBOUNCE", 1) == b"OK"
                c.call("MQ", "PUSH", "q", "f", "v")
                soon(lambda c=c, number=number: c.call("GET", "ran") == b"%d" % number)
                assert "cannot block" in refusal(c, "MQ", "TRIGGER", "q", "CMD", 3, "BLPOP", "k", 0)
