"""A client that has been blocked since before a migration writes nothing into a slot that is leaving."""
import contextlib

import pytest

from moonlib.across import PROXY, slot_of
from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.resp import encode, value_of
from moonlib.together import let_pass, together, until

SOURCE, DESTINATION = "b", "f"  # Both are in the first node's half of the slots.
SLOT = slot_of(DESTINATION)


@contextlib.contextmanager
def blocked_moves(count, shards):
    with start_cluster(primaries=2, shards=shards, appendonly="yes", args=PROXY) as cluster, contextlib.ExitStack() as stack:
        cluster.wait_ok()
        owner, other = cluster.nodes
        owner.call("RPUSH", DESTINATION, "first")
        clients = [stack.enter_context(owner.client()) for _ in range(count)]
        for client in clients:
            client.send(encode(["BLMOVE", SOURCE, DESTINATION, "LEFT", "RIGHT", 0]))
        until(lambda: f"\nblocked_clients:{count}\r" in owner.text("INFO", "clients"))
        yield owner, other, clients


@pytest.mark.parametrize("shards", [1, 4])
def test_a_blocked_move_loses_nothing_in_a_frozen_slot(shards):
    def push():
        with owner.client() as pusher:
            for n in range(len(clients)):
                pusher.call("RPUSH", SOURCE, n)
                let_pass(0.0005, "some pushes come while the slot is frozen")

    with blocked_moves(200, shards) as (owner, other, clients):
        together(push, lambda: move_slots(owner, other, SLOT, SLOT))
        moved = [value_of(client.read_raw()) for client in clients]
        assert sorted(other.call("LRANGE", DESTINATION, 1, -1)) == sorted(moved) == sorted(b"%d" % n for n in range(len(clients)))


@pytest.mark.parametrize("ends", ["moved", "cancelled"])
def test_a_blocked_move_waits_for_a_slot_that_moves_key_by_key(ends):
    with blocked_moves(1, 2) as (owner, other, (client,)):
        other.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", owner.id)
        owner.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", other.id)
        if ends == "moved":
            owner.call("MIGRATE", "127.0.0.1", other.port, DESTINATION, 0, 60000)
        owner.call("RPUSH", SOURCE, "second")
        for node in (other, owner):
            soon(lambda node=node: not node.error("CLUSTER", "SETSLOT", SLOT, *(("NODE", other.id) if ends == "moved" else ("STABLE",))))
        assert value_of(client.read_raw()) == b"second" and owner.call("LRANGE", DESTINATION, 0, -1) == [b"first", b"second"]
