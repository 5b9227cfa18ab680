"""What a tenant holds beside its quota, in connections or in holes, leaves a neighbour the room that the neighbour's quota promises."""
import contextlib
import os
import resource
import signal
import socket

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import Client, Disconnected, encode
from moonlib.server import free_port, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

MIB = 1 << 20
LIMIT, CROWD = 160 * MIB, 7500
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100]


@pytest.fixture(name="pool")
def many_connections():
    """Closes the connections that a test enters into it, and lets it have thousands."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))
    with contextlib.ExitStack() as pool:
        yield pool
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def start(*args, shards=2):
    return start_process(shards=shards, args=[*SETTINGS, *args], prefix=in_container(LIMIT))


def tenant_with_user(node, quota="32mb"):
    tenant = Workspace(node, "BYTES", quota)
    tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
    return tenant


def store(client, megabytes):
    """Returns true if nothing was refused."""
    return all(set(client.pipeline_raw([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)])) == {b"+OK\r\n"} for i in range(megabytes))


def filled_by_neighbour(node):
    neighbour = Workspace(node, "BYTES", "120mb").client()
    assert store(neighbour, 108)
    return neighbour


def test_connections_that_only_log_in_leave_a_neighbour_its_part_of_maxclients(pool):
    with start_process(args=["--maxclients", 100]) as node:
        tenant, neighbour = tenant_with_user(node), Workspace(node)
        replies = (pool.enter_context(node.client()).call_raw("AUTH", "u", "p") for _ in range(90))
        assert b"half of maxclients" in next((reply for reply in replies if reply != b"+OK\r\n"), b"")
        assert neighbour.client().call("PING") == b"PONG"
        pool.close()
        until(lambda: tenant.admin.call("CLIENT", "LIST").count(b"user=u ") == 0)
        assert all(pool.enter_context(node.client()).call("AUTH", "u", "p") == b"OK" for _ in range(70))


def test_a_login_binds_nothing_and_limits_the_name():
    with start_process() as node, node.client() as c:
        tenant = tenant_with_user(node)
        assert b"at most 64 KiB" in c.call_raw("HELLO", 2, "AUTH", "u", "p", "SETNAME", "n" * 70_000)
        assert c.pipeline([("AUTH", "u", "p"), ("AUTH", "default", ""), ("SET", "k", 1)]) == [b"OK"] * 3
        assert tenant.admin.call("GET", "k") == b"1"


@pytest.mark.full
@pytest.mark.parametrize("has_tls", [False, True])
def test_connections_that_only_log_in_are_turned_away(pool, has_tls, tmp_path):
    certs, port = Certificates(tmp_path), free_port()
    login = ("AUTH", "u", "p") if has_tls else ("HELLO", 2, "AUTH", "u", "p", "SETNAME", "n" * 60_000)
    with start(*certs.args(certs.make("node", "DNS:node")), "--tls-port", port, "--tls-auth-clients", "no") as node:
        neighbour, context = filled_by_neighbour(node), certs.context()
        tenant_with_user(node, "4mb")
        replies = (pool.enter_context(Client(port, tls=context) if has_tls else node.client()).call_raw(*login) for _ in range(2000))
        assert any(reply.startswith(b"-OOM") for reply in replies)
        assert store(neighbour, 1) and peak_bytes(node) < LIMIT


@pytest.mark.full
def test_the_owner_of_the_keys_turns_away_the_clients_of_other_nodes(pool):
    with start_cluster(1, args=SETTINGS, prefix=in_container(LIMIT)) as cluster:
        owner, fronts = cluster.primaries[0].server, [cluster.add().server for _ in range(2)]
        cluster.wait_ok()
        neighbour, tenant = filled_by_neighbour(owner), Workspace(owner, "BYTES", "4mb")
        clients = (pool.enter_context(tenant.client(front)) for _ in range(CROWD) for front in fronts)
        refused = next(c for c in clients if c.call_raw("INCR", "n").startswith(b"-OOM Node"))
        assert refused.socket.recv(1) == b""
        assert store(neighbour, 1) and peak_bytes(owner) < LIMIT
        pool.close()
        until(lambda: tenant.client(fronts[0]).call_raw("EXISTS", "n") == b":1\r\n", pause=0.1)


@pytest.mark.full
def test_a_few_kilobytes_of_input_on_thousands_of_connections_do_not_fill_the_process(pool):
    with start(shards=4) as node:
        neighbour, tenant = filled_by_neighbour(node), Workspace(node, "BYTES", "4mb")
        tenant.client().call("SET", "k", bytes(4000))
        for client in [pool.enter_context(tenant.client()) for _ in range(CROWD)]:
            with contextlib.suppress(OSError, Disconnected):
                client.send(encode(("GET", "k")) * 180)
        let_pass(2, "what must not happen has no event")
        assert store(neighbour, 1) and peak_bytes(node) < LIMIT


@pytest.mark.full
@pytest.mark.parametrize("size", [3900, 15_000])
def test_first_requests_that_stay_incomplete_do_not_fill_the_process(pool, size):
    with start() as node:
        neighbour, _ = filled_by_neighbour(node), tenant_with_user(node, "4mb")
        clients = [pool.enter_context(node.client()) for _ in range(CROWD)]
        admitted = [client for client in clients if client.call_raw("AUTH", "u", "p") == b"+OK\r\n"]
        os.kill(node.pid, signal.SIGSTOP)  # The requests then arrive together.
        for client in admitted:
            client.send(encode(("SET", "k", bytes(size)))[:-9])
        os.kill(node.pid, signal.SIGCONT)
        let_pass(2, "what must not happen has no event")
        assert store(neighbour, 1) and peak_bytes(node) < LIMIT


@pytest.mark.full
@pytest.mark.parametrize("command", ["BLPOP", "WATCH"])
def test_nor_do_the_pools_of_many_tenants_that_each_name_thousands_of_keys(pool, command):
    with start() as node:
        assert store(Workspace(node, "BYTES", "112mb").client(), 90)
        tenants = [Workspace(node, "BYTES", "100kb") for _ in range(80)]
        clients = [(pool.enter_context(node.client()), tenant) for _ in range(15) for tenant in tenants]
        requests = [encode((command, *(f"{i}:{j}" for j in range(5000)), 0)) for i in range(15)]
        os.kill(node.pid, signal.SIGSTOP)  # The requests then arrive together.
        for i, (client, tenant) in enumerate(clients):
            client.send(encode(("WS", "AUTH", tenant.id)) + requests[i // len(tenants)])
        os.kill(node.pid, signal.SIGCONT)
        let_pass(2, "what must not happen has no event")
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
def test_nor_do_the_requests_of_clients_that_lack_the_password(pool):
    with start() as node:
        neighbour = filled_by_neighbour(node)
        node.client().call("CONFIG", "SET", "requirepass", "secret")
        for _ in range(5000):
            pool.enter_context(socket.create_connection(("127.0.0.1", node.port))).sendall(encode(("SET", "k", bytes(15_000)))[:-9])
        let_pass(2, "what must not happen has no event")
        assert neighbour.call("STRLEN", "0:0") == 8000 and peak_bytes(node) < LIMIT


@pytest.mark.full
def test_idle_connections_give_back_what_they_took_from_an_empty_node(pool):
    with start() as node:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "88mb").client()
        for _ in range(400):
            pool.enter_context(tenant.client()).call("CLIENT", "SETNAME", "n" * 60_000)
        assert store(tenant.client(), 30)
        until(lambda: store(neighbour, 85), pause=0.2)


def test_a_backlog_that_is_worked_off_and_returns_is_not_taken_for_holes():
    with start() as node:
        c, _ = Workspace(node, "BYTES", "60mb").client(), Workspace(node, "BYTES", "60mb")
        for size in (1500, 6000, 3000):
            for _ in range(50 * MIB // size // 100):
                c.call("EVAL", "for _ = 1, 100 do redis.call('XADD', KEYS[1], '*', 'f', ARGV[1]) end", 1, "backlog", bytes(size))
            while c.call("XTRIM", "backlog", "MAXLEN", "~", 0, "LIMIT", 200) > 0:
                continue
        assert c.call("XLEN", "backlog") < 200
