"""One node of a cluster is nearly full, and the other has the memory to send it far more than it can hold."""
import contextlib
import functools
import signal
import threading

import pytest

from moonlib.across import keys_on, slot_of
from moonlib.cluster import SLOTS, start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_small_node import LIMIT

pytestmark = pytest.mark.full
VALUE = bytes(20_000)


@contextlib.contextmanager
def uneven(full, shards=2, megabytes=112, **options):
    """Yields the nodes, with the two primaries first. The full one must stay within its limit."""
    with start_cluster(2, args=["--maxmemory", "128mb", "--enable-debug-command", "yes"], prefix=in_container(LIMIT), shards=shards, **options) as cluster:
        filler = Workspace(cluster.nodes[0], "SPREAD", "BYTES", "120mb")
        with filler.client() as c:
            for key in keys_on(filler, full, 4 * megabytes):
                c.call("SET", key, bytes(258_000))
        yield [node.server for node in cluster.nodes]
        assert peak_bytes(cluster.nodes[full].server) < LIMIT


def check_flood(full, size, commands_for):
    """The clients are on the first node, and their keys on the second."""
    with uneven(full) as (front, _):
        ends = threading.Event()
        tenants = [Workspace(front, "SPREAD", "BYTES", "2mb") for _ in range(20)]

        def repeat(tenant):
            while not ends.is_set():
                with contextlib.suppress(Disconnected, ReplyError), tenant.client() as c:
                    while not ends.is_set():
                        c.pipeline_raw(commands_for(*keys_on(tenant, 1)))

        threading.Timer(4, ends.set).start()
        together(*(functools.partial(repeat, tenant) for tenant in tenants * size))


def test_a_full_owner_refuses_a_large_request_unread():
    with uneven(1) as (front, _):
        tenant = Workspace(front, "SPREAD", "BYTES", "60mb")
        c, keys = tenant.client(), keys_on(tenant, 1)
        first, refused, last = c.pipeline_raw([("INCR", keys[0]), ("SET", keys[0], bytes(40 << 20)), ("INCR", keys[0])])
        assert (first, last) == (b":1\r\n", b":2\r\n") and refused.startswith(b"-OOM the request is too large")


def test_large_messages_of_forwarded_scripts_arrive_in_turn():
    check_flood(0, 2, lambda key: [("EVAL", "redis.call('PUBLISH', 'c', ('x'):rep(15e5))", 1, key)])


@pytest.mark.parametrize("replicas", [0, 1])
@pytest.mark.parametrize("around", [[], [("MULTI",), ("EXEC",)]], ids=["plain", "multi"])
def test_a_forwarded_script_fails_if_a_full_node_cannot_hold_its_message(replicas, around):
    with uneven(0, replicas=replicas) as (front, owner, *_):
        tenant = Workspace(front, "SPREAD", "BYTES", "60mb")
        c, [key, count] = tenant.client(), keys_on(tenant, 1, 2)
        bystander, *losers = subscribers = [tenant.client(node, timeout=10) for node in (front, front, owner)]
        for each, channel in zip(subscribers, "dcc"):
            each.call("SUBSCRIBE", channel)
        c.call("SETRANGE", key, 14 << 20, "x")
        script = "redis.call('INCR', KEYS[2]) redis.call('PUBLISH', 'c', redis.call('GET', KEYS[1]))"
        first, *_, failed, last = c.pipeline_raw([("INCR", count), *around[:1], ("EVAL", script, 2, key, count), *around[1:], ("INCR", count)])
        assert failed.startswith(b"-IOERR the command has run, but a message"), failed
        c.call("EVAL", "redis.call('PUBLISH', 'd', 'next')", 1, key)
        assert (first, last) == (b":1\r\n", b":3\r\n") and bystander.read_raw().endswith(b"next\r\n")
        assert all(b"has missed some" in each.read_raw() for each in losers)


@pytest.mark.parametrize("way", ["error", "return redis.status_reply"])
def test_long_lines_of_forwarded_scripts_do_not_pile_up(way):
    check_flood(0, 3, lambda key: [("EVAL", way + "(('x'):rep(2e6))", 1, key)] * 2)


def test_changes_of_another_node_are_refused_while_they_arrive():
    with uneven(0, appendonly="yes") as (front, _):
        tenant, reader = Workspace(front, "SPREAD"), front.client()
        reader.call("CDC.SLOT", "CREATE", "s", "$", "CLUSTER")
        tenant.client().call("SET", *keys_on(tenant, 1), bytes(3_500_000))
        assert reader.call_raw("CDC.READ", "*", "@s", "BLOCK", 5000).startswith(b"-OOM")


@pytest.mark.parametrize("channel", ["c", "c" * 2000], ids=["short", "long"])
def test_a_message_that_a_full_node_cannot_hold_closes_its_subscribers(channel):
    with uneven(0) as (front, other):
        by_name, by_pattern, bystander = front.client(), front.client(), front.client()
        by_name.call("SUBSCRIBE", channel)
        by_pattern.call("PSUBSCRIBE", "*c")
        bystander.call("SUBSCRIBE", "d")
        other.client().pipeline([("PUBLISH", channel, bytes(30 << 20)), ("PUBLISH", "d", "next")])
        assert by_name.read_raw().startswith(b"-OOM") and by_pattern.read_raw().startswith(b"-OOM")
        assert bystander.read_raw().endswith(b"next\r\n")


def test_a_flood_of_messages_costs_a_neighbour_none():
    """The loud workspace may be refused, if its messages leave too slowly."""
    with uneven(0, shards=1) as (front, other):
        loud, modest = (Workspace(front, "SPREAD", "BYTES", "2mb") for _ in range(2))
        loser, subscriber = loud.client(), modest.client(timeout=10)
        loser.call("SUBSCRIBE", "c")
        subscriber.call("SUBSCRIBE", "c")
        script = "local m = ('x'):rep(1e5) for i = 1, 400 do redis.pcall('PUBLISH', ARGV[1], m) redis.call('PUBLISH', ARGV[2], i) end"
        busy = front.client()
        busy.send(b"DEBUG SLEEP 2\r\n")
        other.client().call("EVAL", script, 0, loud.prefix + b"c", modest.prefix + b"c")
        assert busy.read_raw() == b"+OK\r\n"
        for i in range(1, 401):
            assert subscriber.read_raw().endswith(b"\n%d\r\n" % i)


def test_a_full_node_refuses_messages_that_pile_up_for_a_stalled_one():
    with uneven(0) as (front, other):
        loud, modest = front.client(), Workspace(front, "SPREAD", "BYTES", "2mb").client()
        other.signal(signal.SIGSTOP)
        replies = [loud.call_raw("PUBLISH", "c", bytes(100_000)) for _ in range(600)]
        modest.call("PUBLISH", "c", "m")
        other.signal(signal.SIGCONT)
        assert replies[-1].startswith(b"-OOM the messages")


def test_long_invalidations_for_a_full_node_lose_their_keys():
    with uneven(0) as (front, other):
        tenants = [Workspace(front, "SPREAD", "BYTES", "2mb") for _ in range(5)]
        caches = [tenant.client(resp=3, timeout=10) for tenant in tenants * 100]
        for c in caches:
            c.call("CLIENT", "TRACKING", "ON", "BCAST")
        together(*(functools.partial(tenant.client(other).call, "SET", "{a}" + "k" * 200_000, 1) for tenant in tenants))
        assert any([c.read_raw().endswith(b"invalidate\r\n_\r\n") for c in caches])


def test_large_pops_wait_on_their_owner_until_their_clients_read():
    with uneven(0) as (front, _):
        tenants, elements = [Workspace(front, "SPREAD", "BYTES", "6mb") for _ in range(14)], [bytes(100_000)] * 20
        lists = [(tenant.client(), key) for tenant in tenants for key in keys_on(tenant, 1, 2)]
        for c, key in lists:
            for element in elements:
                c.call("RPUSH", key, element)
        for c, key in lists:
            c.send(encode(("LPOP", key, 20)))
        let_pass(0.8, "the replies arrive before their clients read")
        for c, key in lists:
            assert c.read_raw().count(elements[0]) + c.call("LLEN", key) == 20


@pytest.mark.parametrize("count", [4, 112, 144])
@pytest.mark.parametrize("asking", [("KEYS", "*"), ("SCAN", 0, "COUNT", 10**6), ("PUBSUB", "CHANNELS")], ids=["KEYS", "SCAN", "PUBSUB"])
def test_names_from_a_roomy_node_are_merged_whole_or_refused(asking, count):
    with uneven(0) as (front, other):
        tenant = Workspace(front, "SPREAD", "BYTES", "24mb")
        keeper, tags = tenant.client(other, resp=3), [tag for tag in map(str, range(400)) if slot_of(tag) >= SLOTS // 2]
        names = [f"{{{tag}}}" + "k" * 65_000 for tag in tags[:count]]
        for name in names:
            keeper.send(encode(["SUBSCRIBE", name] if asking[0] == "PUBSUB" else ["SET", name, 1]))
            assert not keeper.read_raw().startswith(b"-")

        def ask():
            with tenant.client() as c:
                for _ in range(5):
                    reply = c.call_raw(*asking)
                    assert count > 4 if reply.startswith(b"-OOM") else asking[0] == "SCAN" or reply.count(b"}k") == count, reply[:100]

        together(ask, ask)


def test_an_entry_that_wakes_many_readers_is_not_kept_for_each():
    with uneven(1) as (front, _):
        tenants = [Workspace(front, "SPREAD", "BYTES", "4mb") for _ in range(4)]
        keys = {tenant: [*keys_on(tenant, 0), *keys_on(tenant, 1, 3)] for tenant in tenants}
        readers = [(tenant.client(timeout=10), keys[tenant]) for tenant in tenants * 60]
        for c, streams in readers:
            c.send(encode(("XREAD", "BLOCK", 0, "STREAMS", *streams, 0, 0, 0, 0)))
        let_pass(1, "the readers begin to wait")
        for tenant in tenants:
            tenant.client().call("XADD", keys[tenant][1], "*", "a", bytes(250_000))
        let_pass(1, "the readers wake up")
        for c, _ in readers:
            with contextlib.suppress(Disconnected):
                reply = c.read_raw()
                assert bytes(250_000) in reply or reply.startswith((b"-OOM", b"-IOERR")), reply[:100]
