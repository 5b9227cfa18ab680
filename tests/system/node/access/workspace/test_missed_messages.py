"""A message reaches its subscribers on other nodes, or its publisher gets an error, or they are closed."""
import contextlib
import signal

import pytest

from moonlib.across import keys_on
from moonlib.cluster import start_cluster
from moonlib.together import until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.speed  # The floods must end within three seconds. A silent node then loses its link, and messages with it.
MESSAGE = bytes(1 << 20)


@pytest.fixture(name="nodes")
def two_nodes():
    with start_cluster(2) as cluster:
        yield [node.server for node in cluster.nodes]


@contextlib.contextmanager
def stalled(node):
    node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.signal(signal.SIGCONT)


def listening(client, *command):
    client.call(*command)
    return client


def publish(client, channel, message):
    """A script does not wait for other nodes to count their subscribers."""
    return client.call_raw("EVAL", "return redis.pcall('PUBLISH', ARGV[1], ARGV[2])", 0, channel, message)


def flood(node, prefix):
    with node.client() as client:
        return [publish(client, prefix + b"flood", MESSAGE) for _ in range(80)]


def test_a_flood_for_a_stalled_node_is_refused_before_a_neighbour_loses_messages(nodes):
    sender, other = nodes
    loud, modest = (Workspace(sender, "SPREAD", "BYTES", "1gb") for _ in range(2))
    subscriber, c = listening(modest.client(other), "SUBSCRIBE", "c"), sender.client()
    with stalled(other):
        for turn in range(3):
            last = flood(sender, loud.prefix)[-1]
            assert publish(c, modest.prefix + b"c", turn).startswith(b":")
    assert last.startswith(b"-OOM the messages")
    for turn in range(3):
        assert subscriber.read_raw().endswith(b"\n%d\r\n" % turn)
    until(lambda: publish(c, loud.prefix + b"flood", "m").startswith(b":"))
    loud.quota("BYTES", "1mb")
    until(loud.has_room_again)


@pytest.mark.parametrize("channel", [b"c", b"c" * 5000], ids=["short", "long"])
def test_subscribers_are_closed_if_the_sender_drops_their_message(nodes, channel):
    sender, other = nodes
    loser, spared = (Workspace(sender, "SPREAD", "BYTES", "2mb") for _ in range(2))
    losers = [listening(loser.client(other, timeout=10), *how) for how in (("SUBSCRIBE", channel), ("PSUBSCRIBE", "*c"))]
    bystander, c = listening(spared.client(other), "SUBSCRIBE", channel), sender.client()
    with stalled(other):
        flood(sender, b"")
        publish(c, loser.prefix + channel, "lost")
        flood(sender, b"")
        flood(sender, b"")
    for each in losers:
        assert b"has missed some" in each.read_raw()
    publish(c, spared.prefix + channel, "next")
    assert bystander.read_raw().endswith(b"next\r\n")


def test_subscribers_are_closed_if_a_commit_cannot_publish(nodes):
    sender, other = nodes
    tenant = Workspace(sender, "SPREAD", "BYTES", "1gb")
    subscribers, c = [listening(tenant.client(node, timeout=10), "SUBSCRIBE", "c") for node in nodes], tenant.client()
    c.pipeline([("TXN", "BEGIN"), ("SET", *keys_on(tenant, 0), 1), ("PUBLISH", "c", "m")])
    with stalled(other):
        flood(sender, tenant.prefix)
        assert c.call("TXN", "COMMIT") == b"OK"
    for each in subscribers:
        assert b"has missed some" in each.read_raw()
