"""One request of a tenant is copied for many receivers, or runs on many shards at once. The node has little memory left, and survives.
The caps are sized for one process, so no cluster stands in for it."""
import contextlib

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import Disconnected, encode
from moonlib.server import start_process
from moonlib.together import let_pass, together, until
from moonlib.watch import used_memory
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.heavy
NAME = "n" * 200_000


@pytest.fixture(name="tenant", params=[(1, 300), (16, 1000)], ids=["1 shard", "16 shards"])
def fixture_tenant(request):
    """The mailboxes and stacks of 16 shards take three quarters of their address space."""
    shards, megabytes = request.param
    args = ["--busy-reply-threshold", 600_000, "--client-write-timeout-ms", 0, "--client-output-buffer-limit", "pubsub 0 0 0"]
    with start_process(shards=shards, appendonly="yes", args=args, prefix=["prlimit", f"--as={megabytes << 20}", "--core=0"]) as node:
        neighbour = Workspace(node, "BYTES", "1mb").client()
        neighbour.call("SET", "k", "kept")
        yield Workspace(node, "SPREAD", "BYTES", "1mb")
        assert neighbour.call("GET", "k") == b"kept"


def listeners(tenant, count, *command, resp=2):
    clients = [tenant.client(resp=resp) for _ in range(count)]
    assert not any(client.call_raw(*command).startswith(b"-") for client in clients)
    return clients


def test_the_events_of_one_command_stop_at_the_limit(tenant):
    tenant.admin.call("CONFIG", "SET", "notify-keyspace-events", "AI")
    subscribers, (other,) = listeners(tenant, 20, "PSUBSCRIBE", "__*"), listeners(tenant, 1, "SUBSCRIBE", "news")
    assert tenant.client().call("HSET", NAME, *[word for i in range(5000) for word in (i, 1)]) == 5000
    for client in subscribers:
        with client:
            assert client.read_all().rsplit(b"\r\n", 2)[-2].startswith(b"-OOM")
    until(lambda: tenant.client().call_raw("PUBLISH", "news", "hi") == b":1\r\n")
    assert other.read_raw().endswith(b"hi\r\n")


def test_the_events_of_many_clients_are_not_copied_for_every_shard(tenant):
    def miss(i):
        with tenant.client() as c, contextlib.suppress(Disconnected, OSError):
            for k in range(10):
                c.call_raw("GET", f"{i}.{k}{NAME * 4}")

    tenant.admin.call("CONFIG", "SET", "notify-keyspace-events", "KEm")
    subscribers = listeners(tenant, 20, "PSUBSCRIBE", "*")
    together(*[lambda i=i: miss(i) for i in range(16)])
    for client in subscribers:
        client.close()
    until(lambda: tenant.client().call_raw("DEL", "k") == b":0\r\n")


def test_each_subscriber_gets_a_long_message_or_an_error(tenant):
    subscribers, c = listeners(tenant, 40, "PSUBSCRIBE", "*"), tenant.client()
    assert c.call("PUBLISH", "news", bytes(10_000_000)) == 40
    assert {client.read_raw()[:4] for client in subscribers} <= {b"*4\r\n", b"-OOM"}


def test_an_invalidation_is_not_copied_for_each_of_many_redirections(tenant):
    target = tenant.client()
    number = target.call("CLIENT", "ID")
    target.call("SUBSCRIBE", "__redis__:invalidate")
    trackers = listeners(tenant, 800, "CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", number)
    assert tenant.client().call("MSET", f"{{a}}1{NAME}", 1, f"{{a}}2{NAME}", 1) == b"OK"
    with contextlib.suppress(StopIteration):
        assert next(raw for raw in (target.read_raw() for _ in trackers) if not raw.startswith(b"*3")).startswith(b"-OOM")


def test_the_changes_of_a_script_are_not_collected_on_every_shard(tenant):
    trackers = listeners(tenant, 32, "CLIENT", "TRACKING", "ON", "BCAST", resp=3)
    tenant.client().call_raw("EVAL", "for i = 1, 300 do redis.call('SET', ARGV[1] .. i, 1) redis.call('DEL', ARGV[1] .. i) end", 0, "{a}" + NAME)
    assert {client.read_raw()[:4] for client in trackers} <= {b">2\r\n", b"-OOM"}


def test_a_name_that_is_too_long_invalidates_all_keys(tenant):
    (reader,), (bcast,) = (listeners(tenant, 1, "CLIENT", "TRACKING", "ON", *how, resp=3) for how in ((), ("BCAST",)))
    reader.call("GET", NAME * 2)
    tenant.client().call("SET", NAME * 2, 1)
    assert reader.read_raw() == bcast.read_raw() == b">2\r\n$10\r\ninvalidate\r\n_\r\n"


def test_the_calls_of_a_script_do_not_pile_up_for_a_monitor(tenant):
    monitor = tenant.server.client()
    monitor.call("MONITOR")
    assert tenant.client().call("EVAL", "for i = 1, 3000 do redis.call('EXISTS', ARGV[1]) end return 1", 0, NAME) == 1
    assert monitor.read_all().rsplit(b"\r\n", 2)[-2].startswith(b"-OOM")


@pytest.mark.parametrize("tenant", [(16, 1000)], ids=["16 shards"], indirect=True)
@pytest.mark.full
def test_the_scripts_of_all_shards_share_the_room_for_their_effects(tenant):
    clients = [tenant.client() for _ in range(24)]
    for i, c in enumerate(clients):
        c.send(encode(["EVAL", "for i = 1, 10000 do redis.call('SET', KEYS[1], ARGV[1]) end", 1, i, NAME[:10_000]]))
    assert all(c.read_raw().startswith(b"-OOM") for c in clients)


@pytest.mark.full
def test_the_unread_replies_of_several_workspaces_stay_near_their_limits(tenant):
    deaf = []
    for each in [tenant, *[Workspace(tenant.server, "BYTES", "1mb") for _ in range(4)]]:
        each.client().call("SET", "page", NAME * 4)
        deaf += [each.client() for _ in range(80)]
    for client in deaf:
        client.send(encode(["GET", "page"]) * 30)
    let_pass(1, "the node takes what it will")
    assert used_memory(tenant.admin) < 5 * 24 << 20
    for client in deaf:
        client.close()
    until(tenant.has_room_again)


@pytest.mark.full
def test_an_entry_is_copied_in_turns_for_the_readers_of_several_shards(tenant):
    streams = [f"s{i}" for i in range(4)]
    readers = [tenant.client() for _ in range(500)]
    for c in readers:
        c.send(encode(("XREAD", "BLOCK", 0, "STREAMS", *streams, *[0] * 4)))
    until(lambda: b"blocked_clients:500" in tenant.admin.call("INFO", "clients"))
    tenant.client().call("XADD", streams[0], "*", "a", bytes(800_000))
    until(lambda: b"blocked_clients:0" in tenant.admin.call("INFO", "clients"))
    kinds = []
    for c in readers:
        with contextlib.suppress(Disconnected):  # Those that have not read for a second may lose their connection.
            kinds.append(c.read_raw()[:4])
    assert set(kinds) - {b"-OOM"} == {b"*1\r\n"}, "each gets the entry, or is refused before its reply is built"


@pytest.mark.parametrize("listen", [("MONITOR",), ("PSUBSCRIBE", "*")], ids=lambda words: words[0])
def test_the_copies_for_an_operators_listeners_stay_within_the_process(listen):
    with start_process(shards=2, args=["--maxmemory", "128mb"], prefix=in_container(160 << 20)) as node:
        neighbour, c = Workspace(node, "BYTES", "96mb").client(), Workspace(node, "BYTES", "16mb").client()
        neighbour.pipeline([("SETRANGE", i, 1_000_000, "x") for i in range(80)])
        clients = [node.client() for _ in range(80)]
        for client in clients:
            client.call(*listen)
        c.call("PUBLISH", "news", "x" * 2_000_000)
        until(lambda: "of clients take too much memory" in node.log_tail())
        assert {client.read_raw().startswith(b"-OOM") for client in clients} == {True, False}
        assert peak_bytes(node) < 160 << 20


def test_an_operators_listeners_that_do_not_read_leave_a_neighbour_its_quota():
    with start_process(shards=2, args=["--maxmemory", "128mb"], prefix=in_container(160 << 20)) as node:
        neighbour, c = Workspace(node, "BYTES", "112mb").client(), Workspace(node, "BYTES", "8mb").client()
        clients = [node.client() for _ in range(10)]
        for client in clients:
            client.call("PSUBSCRIBE", "*")
        for _ in range(1200):
            c.call("PUBLISH", "news", bytes(10_000))
        until(lambda: set(neighbour.pipeline_raw([("SETRANGE", i, 1_000_000, "x") for i in range(100)])) == {b":1000001\r\n"}, pause=0.2)
        assert peak_bytes(node) < 160 << 20
