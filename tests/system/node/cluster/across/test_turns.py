"""Clients that are blocked on keys of several nodes wait in the same queues as others, and a push wakes one (docs/concepts/guarantees.md)."""
import contextlib
import functools
import select
import signal
import time

import pytest

from moonlib.across import PROXY, apart, counter, slot_of
from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import hand_over, in_sync
from moonlib.resp import Disconnected, encode
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

A, B, C = apart()
TURN_SECONDS = 2
GROUP = ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "BLOCK", 0, "STREAMS")
# A wait for A and B, a wait for B alone, and a push to B.
KINDS = {"list": (("BLPOP", A, B, 0), ("BLPOP", B, 0), ("RPUSH", B, "job")),
         "move": (("BLMOVE", B, A, "LEFT", "LEFT", 0), ("BLPOP", B, 0), ("RPUSH", B, "job")),
         "zset": (("BZPOPMIN", A, B, 0), ("BZPOPMIN", B, 0), ("ZADD", B, 1, "job")),
         "group": ((*GROUP, A, B, ">", ">"), (*GROUP, B, ">"), ("XADD", B, "*", "job", 1))}


@pytest.fixture(scope="module", name="four")
def fixture_four():
    """Three primaries, and a node without slots. With these times, a node that is stopped for a moment does not count as failed."""
    with start_cluster(primaries=3, shards=2, args=[*PROXY, "--cluster-lease-time", "30000", "--cluster-node-timeout", "120000"]) as cluster:
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield cluster


def blocked(node):
    return int(node.text("INFO", "clients").split("blocked_clients:")[1].split()[0])


class Queue:
    """The clients that wait for B. Its primary counts a client as blocked once that is in the queue."""

    def __init__(self, nodes, kind):
        self.nodes, self.clients = nodes, []
        self.wide, self.narrow, self.push = KINDS[kind]

    def __enter__(self):
        until(lambda: not any(b"flags=b" in node.call("CLIENT", "LIST") or blocked(node) for node in self.nodes))
        self.nodes[0].call("DEL", A, B, C)
        for key in (A, B) if self.wide[0] == "XREADGROUP" else ():
            self.nodes[0].call("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.close()

    def join(self, node, command, client=None):
        if client is None:
            self.clients.append(client := node.client())
        client.send(encode(command))
        until(lambda: blocked(self.nodes[1]) == len(self.clients))
        return client

    def serve_one(self):
        self.nodes[1].call(*self.push)
        ready = until(lambda: select.select([client.socket for client in self.clients], [], [], 1)[0])
        client = next(client for client in self.clients if client.socket in ready)
        assert b"job" in client.read_raw()
        return client


def rounds(nodes, kind, commands, count):
    """Serves `count` jobs to clients that queue again. Returns who got each, and the attempts that they took. A run is repeated if the
    machine was so slow that a turn may have lapsed."""
    def run():
        with Queue(nodes, kind) as queue:
            for number, command in enumerate(commands):
                queue.join(nodes[number % len(nodes)], command)
            before, order, times = sum(counter(node, "commits") for node in nodes), [], [time.monotonic()] * 2
            for _ in range(count):
                order.append(queue.clients.index(client := queue.serve_one()))
                queue.join(None, commands[order[-1]], client)
                times.append(time.monotonic())
                if times[-1] - times[-3] > TURN_SECONDS * 0.9:
                    return None
            return order, sum(counter(node, "commits") for node in nodes) - before
    return until(run)


@pytest.mark.parametrize("kind", KINDS)
def test_clients_are_served_in_the_order_of_their_arrival(four, kind):
    wide, narrow, _ = KINDS[kind]
    order, _ = rounds(four.nodes, kind, [wide, narrow, wide, wide, narrow, narrow], 12)
    assert order == [*range(6)] * 2


@pytest.mark.parametrize("kind", KINDS)
def test_a_job_costs_two_attempts_however_many_wait(four, kind):
    """One takes the job, and one finds nothing before the client waits again."""
    assert rounds(four.nodes, kind, [KINDS[kind][0]] * 60, 10) == ([*range(10)], 20)


def test_an_idle_client_keeps_its_place_and_costs_nothing(four):
    front = four.nodes[3]
    with Queue(four.nodes, "list") as queue:
        queue.join(front, queue.wide)
        before = counter(front, "commits")
        let_pass(2.2, "a blocked client checks its wait every two seconds")
        assert counter(front, "commits") == before


def test_a_client_that_takes_another_key_passes_its_turn_on(four):
    with Queue(four.nodes, "list") as queue:
        first, second = queue.join(four.nodes[3], queue.wide), queue.join(four.nodes[3], ("BLPOP", C, B, 0))
        four.nodes[0].connection.pipeline([("MULTI",), ("RPUSH", B, "b"), ("RPUSH", A, "a"), ("EXEC",)])
        assert [first.read_raw(), second.read_raw()] == [encode([A, "a"]), encode([B, "b"])]


@pytest.mark.parametrize("kind", ["list", "group"])
def test_clients_of_a_stopped_node_keep_no_job_back(four, kind):
    front = four.nodes[3]
    with Queue(four.nodes, kind) as queue:
        for _ in range(100):
            queue.join(front, queue.wide)
        last = queue.join(four.nodes[1], queue.narrow)
        front.signal(signal.SIGSTOP)
        try:
            assert queue.serve_one() is last
        finally:
            front.signal(signal.SIGCONT)
    four.settle()
    four.wait_ok()


def test_a_woken_client_that_is_unblocked_leaves_its_job(four):
    front = four.nodes[3]
    for _ in range(10):
        with Queue(four.nodes, "list") as queue, front.client() as control:
            queue.clients.append(first := front.client())
            number = first.call("CLIENT", "ID")
            queue.join(front, queue.wide, first)
            second = queue.join(front, queue.wide)
            control.send(encode(["CLIENT", "UNBLOCK", number]))
            four.nodes[1].call("RPUSH", B, "job")
            control.read_raw()
            # The second client is served too if the first one's turn has lapsed, and then the first may wait again.
            ready = until(lambda: select.select([first.socket, second.socket], [], [], 1)[0])  # noqa: B023
            if first.socket not in ready or first.read_raw() == b"*-1\r\n":
                assert second.read_raw() == encode([B, "job"])
            assert front.call("LLEN", B) == 0


def test_a_consumer_learns_that_its_group_is_gone(four):
    for end in (("XGROUP", "DESTROY", B, "g"), ("DEL", B)):
        with Queue(four.nodes, "group") as queue:
            clients = [queue.join(four.nodes[3], queue.wide) for _ in range(3)]
            four.nodes[0].call(*end)
            assert all(client.read_raw().startswith(b"-NOGROUP") for client in clients)


def test_a_user_that_loses_its_right_stops_waiting(four):
    front = four.nodes[3]
    front.call("ACL", "SETUSER", "worker", "on", "nopass", "~*", "+@all")
    with Queue(four.nodes, "list") as queue:
        queue.clients.append(client := front.client())
        client.call("AUTH", "worker", "any")
        queue.join(front, queue.wide, client)
        front.call("ACL", "SETUSER", "worker", "-blpop")
        assert client.read_raw().startswith(b"-NOPERM")


def test_a_tenant_waits_until_it_is_served_or_its_workspace_is_gone(four):
    keys, workspace = [f"queue{n}" for n in range(80)], Workspace(four.nodes[3], "SPREAD")
    with Queue(four.nodes, "group"), workspace.client() as client, workspace.client() as producer:
        def wait(*command):
            client.send(encode(command))
            until(lambda: all(map(blocked, four.primaries)))

        producer.pipeline([("XGROUP", "CREATE", key, "g", "$", "MKSTREAM") for key in keys])
        wait(*GROUP, *keys, *[">"] * len(keys))
        producer.call("XADD", keys[-1], "*", "job", 1)
        assert b"\r\nqueue79\r\n" in client.read_raw()
        producer.call("DEL", *keys)
        wait("BLPOP", *keys, 0)
        workspace.admin.call("WS", "DROP", workspace.id)
        with contextlib.suppress(Disconnected):
            assert client.read_raw().startswith(b"-")


@pytest.mark.parametrize("kind", ["list", "group"])
def test_waits_follow_a_slot(four, kind):
    nodes, slot = four.nodes, slot_of(B)
    with Queue(nodes, kind) as queue, contextlib.ExitStack() as stack:
        clients = {queue.join(node, queue.wide) for node in nodes}
        move_slots(nodes[1], nodes[2], slot, slot)
        stack.callback(move_slots, nodes[2], nodes[1], slot, slot)
        soon(lambda: blocked(nodes[2]) == len(clients))
        assert {queue.serve_one() for _ in clients} == clients


def test_waits_outlast_a_handover_and_a_failover():
    def have_queued_at(node):
        """A client gets an error if its keys have no primary for some seconds, and then waits anew."""
        for client in queue.clients:
            if select.select([client.socket], [], [], 0)[0]:
                assert client.read_raw().startswith((b"-CLUSTERDOWN", b"-TRYAGAIN"))
                client.send(encode(queue.wide))
        return blocked(node) == len(queue.clients)

    with start_cluster(primaries=3, args=PROXY) as cluster:
        first, old, last = cluster.primaries
        new = cluster.add(old)
        cluster.settle()
        with Queue(cluster.primaries, "list") as queue:
            for node in (first, last):
                queue.join(node, queue.wide)
            for successor, take_over in ((new, functools.partial(hand_over, new)), (old, new.kill)):
                in_sync([old, new])
                take_over()
                soon(functools.partial(have_queued_at, successor))
                queue.nodes = [first, successor]
                queue.clients.remove(served := queue.serve_one())
                served.close()
