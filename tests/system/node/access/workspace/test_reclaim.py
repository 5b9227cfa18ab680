"""Working memory that a tenant took from an empty node is taken back as data arrive, even if the tenant stays busy."""
import contextlib
import resource
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import Client, Disconnected, encode
from moonlib.server import free_port, start_process
from moonlib.together import let_pass, until
from moonlib.watch import cpu_seconds
from moonlib.workspaces import Workspace

MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100]
GONE = (OSError, Disconnected)


def start(*args):
    return start_process(shards=2, args=[*SETTINGS, *args], prefix=in_container(LIMIT))


def store(client, megabytes):
    """Returns the refusals."""
    replies = (client.pipeline_raw([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)]) for i in range(megabytes))
    return [reply for some in replies for reply in some if reply != b"+OK\r\n"]


def has_key(client, key):
    return client.call_raw("EXISTS", key) == b":1\r\n"


@contextlib.contextmanager
def kept_busy(clients):
    """No client is idle for a second. The node has time to see that their memory lasts."""
    ends = threading.Event()

    def ping():
        while not ends.wait(0.3):
            for client in clients:
                with contextlib.suppress(*GONE):
                    client.call_raw("PING")

    thread = threading.Thread(target=ping)
    thread.start()
    try:
        let_pass(2.1, "memory counts as lasting after two whole seconds")
        yield
    finally:
        ends.set()
        thread.join()


def with_names(command, connect):
    clients = [connect() for _ in range(40)]
    for turn in range(12):
        for i, client in enumerate(clients):
            with contextlib.suppress(*GONE):  # A replica takes back early.
                if client.call_raw(command, f"{turn}:{i}" + "n" * 60_000).startswith(b"-OOM"):
                    return clients
    return clients


def watches(connect):
    return with_names("WATCH", connect)


def subscriptions(connect):
    return with_names("SUBSCRIBE", connect)


def tracked_names(connect, count=20_000):
    client = connect()
    client.call("CLIENT", "TRACKING", "ON")
    for i in range(count // 100):
        client.pipeline_raw([("GET", f"{i}:{j}" + "n" * 900) for j in range(100)])
    return [client]


def scattered_watches(connect):
    """A few names stay between many that go, and keep their pages resident."""
    keeper = connect()
    for size in (300, 400, 500, 700, 900, 1100):
        with connect() as passer:
            for turn in range(5 * MIB // 32_000):
                passer.call_raw("WATCH", *(f"{turn}:{i}" + "n" * size for i in range(32_000 // size)))
                keeper.call_raw("WATCH", f"{turn}" + "k" * size)
            passer.call_raw("UNWATCH")
    return [keeper]


def cursors(connect):
    client = connect()
    for i in range(128):
        client.call_raw("FT.AGGREGATE", i % 2, "*", "LOAD", 1, "@body", "SORTBY", 1, "@body", "MAX", 100, "WITHCURSOR", "COUNT", 1)
    return [client]


def views(connect, count=16):
    client, now = connect(), int(time.time() * 1000) + 1
    for i in range(count):
        client.call("FT.SEARCH", i, "*", "NOCONTENT", "AS_OF", now)
    return [client]


def tenant_with_documents(node):
    tenant = Workspace(node, "BYTES", "32mb")
    c = tenant.client()
    c.pipeline([("FT.CREATE", i, "PREFIX", 1, "d", "TEMPORAL", "RETAIN", 10**8, "SCHEMA", "t", "TAG") for i in range(16)])
    c.pipeline([("HSET", f"d{i}", "t", "a", "body", "x" * 5000) for i in range(200)])
    return tenant


def hoard_of(kind, tenant, server):
    """A single workspace may take only a part of the free memory."""
    admin = server.client(resp=3)
    before = resident(admin)
    clients = kind(lambda: tenant.client(server))
    assert resident(admin) > before + 10 * MIB
    return clients


def resident(admin):
    return int(admin.call("INFO", "memory").split(b"used_memory_rss:")[1].split()[0])


def long(*kinds):
    return [pytest.param(kind, marks=pytest.mark.full) for kind in kinds]


@pytest.mark.parametrize("kind", [watches, cursors, *long(subscriptions, scattered_watches, tracked_names, views)])
def test_a_neighbour_gets_its_quota_without_a_refusal(kind):
    with start() as node:
        tenant, neighbour = tenant_with_documents(node), Workspace(node, "BYTES", "120mb").client()
        modest = tenant.client()
        modest.call("SUBSCRIBE", "news")
        with kept_busy(hoard_of(kind, tenant, node)):
            assert not store(neighbour, 114)
        assert b"pong" in modest.call_raw("PING")
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
def test_the_connections_of_a_dropped_workspace_give_back_too():
    with start() as node:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "120mb").client()
        clients = hoard_of(watches, tenant, node)
        tenant.admin.call("WS", "DROP", tenant.id)
        with kept_busy(clients):
            assert not store(neighbour, 114)


def test_a_large_filter_is_not_refused_for_the_subscriptions_of_others():
    with start_process(args=["--maxmemory", "32mb"]) as node:
        clients = subscriptions(Workspace(node, "BYTES", "24mb").client)
        assert node.client().call_raw("BF.RESERVE", "filter", 0.01, 12_000_000) == b"+OK\r\n" and clients


@pytest.mark.full
def test_hundreds_of_tenants_that_each_hold_little_give_back_too():
    with start() as node:
        neighbour, clients = Workspace(node, "BYTES", "120mb").client(), [Workspace(node, "BYTES", "10kb").client() for _ in range(400)]
        for client in clients:
            client.call("WATCH", *(f"{i}" + "n" * 900 for i in range(50)))
        with kept_busy(clients):
            assert not store(neighbour, 112)


@pytest.mark.full
@pytest.mark.full
@pytest.mark.parametrize("wait", [("BLPOP", "l", 0), ("WAIT", 5, 0), ("WAITAOF", 0, 5, 0)], ids=["BLPOP", "WAIT", "WAITAOF"])
def test_pipelines_behind_a_wait_are_taken_back(wait):
    """None of the tenants holds too much alone, and none has held it for a second when the neighbour needs it."""
    with start() as node:
        neighbour, tenants = Workspace(node, "BYTES", "116mb").client(), [Workspace(node, "BYTES", "1mb") for _ in range(12)]
        clients = [tenant.client() for tenant in tenants * 20]
        for client in clients:
            client.send(b"".join(map(encode, [("SET", "k", 1), wait, *[("SET", "k", bytes(10_000))] * 10])))
        assert not store(neighbour, 112)


def test_a_client_whose_tracked_keys_are_taken_back_stays_and_drops_its_cache():
    with start() as node:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "120mb").client()
        client, = tracked_names(lambda: tenant.client(resp=3), count=12_000)
        let_pass(2.1, "memory counts as lasting after two whole seconds")
        assert not store(neighbour, 114)
        client.send(encode(("PING",)))
        assert set(iter(client.read_raw, b"+PONG\r\n")) == {b">2\r\n$10\r\ninvalidate\r\n_\r\n"}


@contextlib.contextmanager
def replicaof():
    with start() as node, start("--replicaof", "127.0.0.1", node.port) as replica:
        yield node, replica


@contextlib.contextmanager
def group():
    with start_cluster(1, replicas=1, args=SETTINGS, prefix=in_container(LIMIT), shards=2) as cluster:
        primary = cluster.primaries[0]
        yield primary.server, cluster.replicas_of(primary)[0].server


@pytest.mark.full
@pytest.mark.parametrize("layout", [replicaof, group])
def test_a_replica_takes_it_back_for_the_writes_that_it_cannot_refuse(layout):
    with layout() as (node, replica):
        tenants = [Workspace(node, "BYTES", "20mb") for _ in range(6)]
        until(lambda: replica.client().call_raw("WS", "AUTH", tenants[-1].id) == b"+OK\r\n")
        with kept_busy([c for tenant in tenants for c in subscriptions(lambda t=tenant: t.client(replica))]):
            assert not any(store(tenant.client(), 18) for tenant in tenants)
            for tenant in tenants:
                until(lambda t=tenant: t.info(replica)["keys"] == 18 * 128)
        assert peak_bytes(replica) < LIMIT


@pytest.mark.full
def test_a_replica_keeps_room_for_one_write_that_fills_a_quota():
    with replicaof() as (node, replica):
        tenants, neighbour = [Workspace(node, "BYTES", "1mb") for _ in range(8)], Workspace(node, "BYTES", "118mb")
        until(lambda: replica.client().call_raw("WS", "AUTH", neighbour.id) == b"+OK\r\n")
        clients = [c for tenant in tenants for c in subscriptions(lambda t=tenant: t.client(replica))]
        with kept_busy(clients):
            neighbour.client().pipeline([("SETRANGE", key, 52 * MIB, "x") for key in "ab"])
            until(lambda: neighbour.info(replica)["keys"] == 2)
        assert peak_bytes(replica) < LIMIT


@pytest.mark.full
def test_a_replica_grants_unread_replies_no_room_that_a_quota_promises():
    with group() as (node, replica):
        tenants, neighbour = [Workspace(node, "BYTES", "1mb") for _ in range(4)], Workspace(node, "BYTES", "118mb")
        for tenant in (*tenants, neighbour):
            tenant.client().call("SET", "k", bytes(500_000))
        until(lambda: replica.client().call_raw("DBSIZE") == b":5\r\n")
        clients = [tenant.client(replica) for tenant in tenants for _ in range(40)]
        for client in clients:
            with contextlib.suppress(*GONE):
                client.send(encode(("READONLY",)) + encode(("GET", "k")) * 10)
        let_pass(0.5, "the replies pile up")
        neighbour.client().pipeline([("SETRANGE", key, 52 * MIB, "x") for key in "ab"])
        until(lambda: neighbour.info(replica)["keys"] == 3)
        assert peak_bytes(replica) < LIMIT


def test_quotas_that_exceed_the_machine_leave_a_replica_room_for_requests():
    with start_process() as node, start_process(args=["--replicaof", "127.0.0.1", node.port]) as replica:
        tenant = Workspace(node, "BYTES", "1000gb")
        until(lambda: replica.client().call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n")
        let_pass(0.1, "the replica weighs the quotas")
        assert tenant.client(replica).call("EXISTS", bytes(8 * MIB)) == 0


@pytest.mark.parametrize("size", [9000, 60_000])
def test_a_long_name_in_a_json_document_does_not_replicate_all_of_it(size):
    with start_process() as node, start_process(args=["--replicaof", "127.0.0.1", node.port]) as replica:
        c = node.client()
        c.call("JSON.SET", "j", "$", '{"a":"' + "v" * MIB + '"}')
        until(lambda: c.call("WAIT", 1, 100) == 1)
        before = c.call("ROLE")[1]
        c.call("JSON.SET", "j", "$." + "n" * size, 1)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert c.call("ROLE")[1] - before < 3 * size
        assert replica.client().call("JSON.GET", "j") == c.call("JSON.GET", "j")


@pytest.mark.parametrize("is_group", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_replica_without_memory_waits_and_can_still_be_stopped(is_group):
    with contextlib.ExitStack() as nodes:
        small = {"args": SETTINGS, "prefix": in_container(LIMIT), "shards": 2}
        if is_group:
            cluster = nodes.enter_context(start_cluster(1, shards=2))
            node, replica = cluster.primaries[0].server, cluster.add(cluster.primaries[0], **small).server
            cluster.wait_ok()
        else:
            node = nodes.enter_context(start_process())
            replica = nodes.enter_context(start("--replicaof", "127.0.0.1", node.port))
        c = node.client()
        assert not store(c, 1)
        until(lambda: c.call("WAIT", 1, 100) == 1)
        assert not store(c, 180)
        until(lambda: "has no memory left" in replica.log_tail())
        assert replica.client().call("PING") == b"PONG" and peak_bytes(replica) < LIMIT


@pytest.mark.full
def test_the_owner_takes_back_what_clients_of_other_nodes_watch():
    with start_cluster(1, args=SETTINGS, prefix=in_container(LIMIT), shards=2) as cluster:
        owner, fronts = cluster.primaries[0].server, [cluster.add().server for _ in range(2)]
        cluster.wait_ok()
        tenant, neighbour = Workspace(owner, "BYTES", "32mb"), Workspace(owner, "BYTES", "120mb").client()
        clients = [c for front in fronts for c in watches(lambda f=front: tenant.client(f))]
        watchers = [c for c in clients if c.call_raw("WATCH", "k") == b"+OK\r\n"]
        with kept_busy(clients):
            assert not store(neighbour, 114)
        tenant.client().call("SET", "k", 1)
        for client in watchers:
            with contextlib.suppress(*GONE):
                client.pipeline_raw([("MULTI",), ("SET", "unguarded", 1), ("EXEC",)])
        assert watchers and not has_key(tenant.client(), "unguarded")
        assert peak_bytes(owner) < LIMIT


@pytest.mark.full
def test_a_busy_pool_with_tls_shrinks_and_cannot_grow_again(tmp_path):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    certs, port = Certificates(tmp_path), free_port()
    with start(*certs.args(certs.make("node", "DNS:node")), "--tls-port", port, "--tls-auth-clients", "no") as node, contextlib.ExitStack() as pool:
        tenant, neighbour, context = Workspace(node, "BYTES", "4mb"), Workspace(node, "BYTES", "120mb").client(), certs.context()

        def login():
            client = pool.enter_context(Client(port, tls=context))
            return client if client.call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n" else None

        with kept_busy([login() for _ in range(1500)]):
            assert not store(neighbour, 112)
            assert not all(login() for _ in range(300))
        assert peak_bytes(node) < LIMIT


@pytest.mark.parametrize("lending", ["yes", "no"])
def test_a_large_reply_that_is_being_read_is_not_taken_for_a_hoard(lending):
    """Without lending, the reply to one of the two clients comes from the other shard as a message."""
    with start("--shard-lending", lending) as node:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "92mb").client()
        clients = [tenant.client(), tenant.client()]
        clients[0].call("SETRANGE", "large", 12 * MIB, "x")
        assert not store(neighbour, 84)
        for c in clients * 10:
            c.send(encode(("GET", "large")))
            assert len(c.read_raw()) > 12 * MIB


def test_what_the_work_budget_would_still_grant_is_not_taken_back():
    with start() as node:
        tenants = [tenant_with_documents(node) for _ in range(2)]
        assert not store(Workspace(node, "BYTES", "120mb").client(), 99)
        for tenant in tenants:
            views(tenant.client, count=9)
        let_pass(2.5, "what must not happen has no event")
        assert "taking back" not in node.log_tail()


def count_slowly(client, byte, total):
    """The client goes on sending, so a socket that is closed too early is reset."""
    count = 0
    with contextlib.suppress(*GONE):
        while count < total and (piece := client.socket.recv(16_384)):
            count += piece.count(byte)
            with contextlib.suppress(*GONE):
                client.send(encode(("PING",)))
            let_pass(0.025, "the client reads slowly")
    return count


def test_a_client_that_is_reading_gets_what_it_has_popped_before_it_is_closed():
    with start() as node, ThreadPoolExecutor() as pool:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "120mb").client()
        reader = tenant.client()
        reader.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        reader.call("RPUSH", "jobs", *["x" * 10_000] * 400)
        reader.send(encode(("LPOP", "jobs", 400)))
        received = pool.submit(count_slowly, reader, b"x", 4_000_000)
        with kept_busy(watches(tenant.client)):
            store(neighbour, 112)
        assert received.result() == 4_000_000 and "taking back" in node.log_tail()


@pytest.mark.parametrize(("size", "count"), [(8000, 6), pytest.param(100_000, 1, marks=pytest.mark.full)])
@pytest.mark.parametrize("is_filled_first", [True, *long(False)])
def test_a_neighbour_that_pipelines_writes_is_not_closed_for_the_memory_of_others(size, count, is_filled_first):
    with start("--appendonly", "yes", "--save", "", "--workspace-time-share", 50) as node, ThreadPoolExecutor(count) as pool:
        neighbour, writes = Workspace(node, "SPREAD", "BYTES", "120mb"), [("SET", i, bytes(size)) for i in range(100 * MIB // size)]
        writers = [neighbour.client() for _ in range(count)]
        if is_filled_first:
            writers[0].pipeline(writes)
        hoarders = [Workspace(node, "BYTES", "1mb").client() for _ in range(150)]
        for client in hoarders:
            with contextlib.suppress(*GONE):
                for i in range(4):
                    client.call_raw("WATCH", f"{i}" + "n" * 60_000)
        assert all(len(replies) == len(writes) for replies in pool.map(lambda writer: writer.pipeline_raw(writes), writers))
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
def test_workspaces_that_hold_nothing_add_little_to_the_cost_of_surveys():
    """The node is crowded, so it surveys all the time. Nothing is taken back, because no other quota needs it."""
    def cost():
        before = cpu_seconds(admin)
        for _ in range(200):
            admin.call("PING")
            let_pass(0.01, "the time between two surveys")
        return cpu_seconds(admin) - before

    with start() as node, node.client() as admin:
        _hoard = hoard_of(watches, Workspace(node, "BYTES", "32mb"), node)
        alone = cost()
        for _ in range(99):
            admin.pipeline([("WS", "CREATE", "idle")] * 100)
        while resident(admin) < 135 * MIB:
            admin.call("RPUSH", "data", *[bytes(8000)] * 64)
        assert cost() < alone + 0.2
