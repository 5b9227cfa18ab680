"""What the admin port holds for the user of a workspace is charged to that workspace, and is taken back as data arrive."""
import contextlib
import http.client
import json
import socket
import struct

import pytest

from moonlib.admin import Admin, basic, start_with_admin
from moonlib.certs import Certificates
from moonlib.container import in_container, peak_bytes
from moonlib.resp import encode
from moonlib.server import is_sanitized, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

from .test_small_node import SETTINGS, long, resident, store

LIMIT, CROWD, NEIGHBOURS_KEYS = 160 << 20, 60, 3500
LOGIN = f"Host: localhost\r\nAuthorization: {basic('u', 'p')['Authorization']}\r\n"
UPGRADE = f"GET /api/v1/ws HTTP/1.1\r\n{LOGIN}Upgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n"


def post(path, body):
    text = json.dumps(body)
    return f"POST /api/v1/{path} HTTP/1.1\r\n{LOGIN}Content-Type: application/json\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode()


def frame(*words):
    text = json.dumps({"command": words}).encode().ljust(1 << 16)
    return b"\x81\xff" + struct.pack(">Q", len(text)) + bytes(4) + text


REQUESTS = {
    "unfinished bodies": lambda: post("command", {"command": ["SET", "k", "x" * 900_000]})[:-1],
    "batches": lambda: post("batch", {"commands": [["BLPOP", "none", 0], *[["SADD", "k", *[1] * 10_000]] * 3]}),
    "WebSockets": lambda: UPGRADE.encode() + frame("BLPOP", "none", 0) + frame("SET", "k", "x" * 100_000) * 20,
    "projections": lambda: post("projection", {"index": "i"}),
}


@pytest.mark.parametrize("kind", REQUESTS)
def test_a_crowd_of_requests_harms_neither_the_node_nor_a_neighbour(kind):
    with start_with_admin(shards=2, args=["--maxmemory", "128mb", "--save", ""], prefix=in_container(LIMIT)) as node, contextlib.ExitStack() as closing:
        tenant, neighbour = Workspace(node, "BYTES", "8mb"), Workspace(node, "SPREAD", "BYTES", "112mb").client()
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        tenant.client().pipeline([("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2048, "DISTANCE_METRIC", "L2"),
                                  *[("HSET", i, "v", struct.pack("<2048f", *range(i, i + 2048))) for i in range(256)]])
        assert set(neighbour.pipeline([("SETBIT", i, 256_000, 1) for i in range(NEIGHBOURS_KEYS)])) == {0}
        unsent = {closing.enter_context(socket.create_connection(("127.0.0.1", node.admin.port))): memoryview(REQUESTS[kind]()) for _ in range(CROWD)}
        for _ in range(25):
            for client, rest in unsent.items():
                with contextlib.suppress(BlockingIOError, ConnectionError):
                    unsent[client] = rest[client.send(rest, socket.MSG_DONTWAIT):]
            let_pass(0.02, "the node takes what it will")
            assert neighbour.pipeline([("SET", 0, bytes(32_000)), ("EVAL", "return #string.rep('x', 300000)", 0)]) == [b"OK", 300_000]
        assert peak_bytes(node) < LIMIT
        closing.close()
        until(lambda: node.admin.ask("/api/v1/command", {"command": ["EXISTS", 1]}, basic("u", "p")).status == 200, pause=0.1)


def test_a_projection_that_cannot_read_its_vectors_says_why():
    with start_with_admin(start=start_process) as node:
        tenant = Workspace(node)
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        vector = ("VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
        tenant.client().pipeline([("FT.CREATE", "i", "SCHEMA", "v", *vector), ("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$.v", "AS", "v", *vector),
                                  *[("HSET", i, "v", struct.pack("<2f", i, 1)) for i in range(1000)]])
        tenant.admin.call("WS", "QUOTA", tenant.id, "OPS", 50)
        for index, why in [("j", "ON JSON"), ("i", "quota")]:
            answer = node.admin.ask("/api/v1/projection", {"index": index}, basic("u", "p"))
            assert answer.status == 400 and why in str(answer.body)


def test_the_stacks_of_many_requests_leave_address_space_for_the_rest():
    if is_sanitized():
        pytest.skip("a sanitizer needs unlimited address space")
    with start_with_admin(shards=2, prefix=["prlimit", f"--as={300 << 20}", "--core=0"]) as node, contextlib.ExitStack() as closing:
        tenant, neighbour = Workspace(node, "BYTES", "8mb"), Workspace(node, "BYTES", "32mb").client()
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        for _ in range(120):
            with contextlib.suppress(ConnectionError):
                closing.enter_context(socket.create_connection(("127.0.0.1", node.admin.port))).sendall(post("command", {"command": ["BLPOP", "none", 0]}))
            assert neighbour.call("SET", "k", bytes(100_000)) == b"OK"
        until(lambda: node.admin.ask("/healthz").status == 200)
        assert set(neighbour.pipeline([("SET", i, bytes(100_000)) for i in range(100)])) == {b"OK"}


def test_idle_websockets_leave_address_space_for_the_quotas():
    if is_sanitized():
        pytest.skip("a sanitizer needs unlimited address space")
    with start_with_admin(shards=2, args=SETTINGS, prefix=["prlimit", f"--as={320 << 20}", "--core=0"]) as node, contextlib.ExitStack() as closing:
        tenant, neighbour = Workspace(node, "BYTES", "8mb"), Workspace(node, "BYTES", "116mb").client()
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        statuses = set()
        for _ in range(60):
            client = closing.enter_context(socket.create_connection(("127.0.0.1", node.admin.port)))
            client.sendall(UPGRADE.encode())
            statuses.add(client.recv(12)[9:])
        assert statuses == {b"101", b"503"} and not store(neighbour, 110)


def test_idle_connections_with_tls_are_closed_before_they_fill_the_process(tmp_path):
    certs = Certificates(tmp_path)
    args = ["--maxmemory", "128mb", "--save", "", "--admin-tls", "yes", *certs.args(certs.make("node", "DNS:node"))]
    with start_with_admin(shards=2, args=args, prefix=in_container(LIMIT)) as node, contextlib.ExitStack() as closing:
        tenant, context = Workspace(node, "BYTES", "8mb"), certs.context()
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        assert set(tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(NEIGHBOURS_KEYS)])) == {0}
        for _ in range(200):
            client = closing.enter_context(context.wrap_socket(socket.create_connection(("127.0.0.1", node.admin.port)), server_hostname="node"))
            client.sendall(post("command", {"command": ["SET", "k", "x" * 30_000]}))
            assert client.recv(12) == b"HTTP/1.1 200"
        assert peak_bytes(node) < LIMIT


def test_a_blocked_client_whose_input_is_not_read_any_more_can_leave():
    with start_with_admin() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        with tenant.client() as c:
            c.socket.settimeout(0.5)
            with pytest.raises(TimeoutError):
                c.socket.sendall(encode(("BLPOP", "none", 0)) + encode(("SET", "k", bytes(100_000))) * 400)
            c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        until(lambda: b"blocked_clients:0" in tenant.admin.call("INFO", "clients"), pause=0.05)


def test_a_body_does_not_count_against_its_own_command():
    with start_with_admin() as node:
        tenant = Workspace(node, "BYTES", "16mb")
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        assert node.admin.ask("/api/v1/command", {"command": ["SET", "k", "x" * 4_000_000]}, basic("u", "p")).status == 200
        assert tenant.client().call("STRLEN", "k") == 4_000_000


@pytest.mark.parametrize(("count", "size"), [(1, 6_500_000), (10_000, 1000)])
def test_a_command_can_take_what_the_manual_says(count, size):
    with start_with_admin() as node:
        tenant = Workspace(node, "BYTES", "16mb")
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        values = [(f"{i}," * size)[:size] for i in range(count)]
        assert node.admin.ask("/api/v1/command", {"command": ["MSET", *(word for value in values for word in ("k", value))]}, basic("u", "p")).body == {"reply": {"status": "OK"}}
        assert tenant.client().call("GET", "k") == values[-1].encode()


def test_a_full_batch_of_small_commands_passes_on_a_nearly_full_node():
    with start_with_admin(shards=2, args=["--maxmemory", "128mb", "--save", ""], prefix=in_container(LIMIT)) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        assert set(tenant.admin.pipeline([("SETBIT", i, 256_000, 1) for i in range(NEIGHBOURS_KEYS)])) == {0}
        commands = [["HSET", i, "a", "x" * 100, "b", i] for i in range(10_000)]
        assert node.admin.ask("/api/v1/batch", {"commands": commands}, basic("u", "p")).body == {"replies": [2] * 10_000}


def start_small(*args):
    return start_with_admin(start=start_process, shards=2, args=[*SETTINGS, "--save", "", *args], prefix=in_container(LIMIT))


def tenant_with_user(node, *quota):
    tenant = Workspace(node, *quota)
    tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
    tenant.client().call("SET", "large", "x" * 600_000)
    return tenant


def send(node, closing, request):
    """The client's socket takes little of a reply."""
    client = closing.enter_context(socket.socket())
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32_768)
    client.settimeout(30)
    client.connect(("127.0.0.1", node.admin.port))
    with contextlib.suppress(OSError):
        if node.admin.tls:
            client = closing.enter_context(node.admin.tls.wrap_socket(client, server_hostname="127.0.0.1"))
        client.sendall(request)
    return client


HOARDS = {
    "uploads": (40, REQUESTS["unfinished bodies"]),
    "unread replies": (24, lambda: post("command", {"command": ["GET", "large"]}) * 12),
    "idle connections": (240, lambda: post("command", {"command": ["SET", "k", "x" * 30_000]})),
    "idle WebSockets": (120, lambda: UPGRADE.encode() + frame("SET", "k", "x" * 30_000)),
    "unread WebSockets": (12, lambda: UPGRADE.encode() + frame("MGET", *["large"] * 2)),
    "unfinished messages": (40, lambda: UPGRADE.encode() + frame("SET", "k", "x" * 900_000)[:-1]),
    "blocked requests": (120, lambda: post("command", {"command": ["BLPOP", "none", 0]})),
    "unfinished heads": (200, lambda: b"GET / HTTP/1.1\r\nCookie: " + b"x" * 30_000),
}


def hoard(node, closing, kind):
    count, request = HOARDS[kind]
    for _ in range(count):
        send(node, closing, request())
        let_pass(0.002, "requests that come together are refused sooner")
    let_pass(2.1, "memory counts as lasting after two whole seconds")


def assert_operator_is_served(node):
    assert [node.admin.ask(path).status for path in ("/healthz", "/readyz", "/metrics", "/api/v1/settings")] == [200] * 4


@pytest.mark.parametrize("transport", ["plain", *long("tls")])
@pytest.mark.parametrize("kind", [kind if kind in {"uploads", "idle WebSockets", "unfinished heads"} else long(kind)[0] for kind in HOARDS])
def test_a_neighbour_gets_the_memory_that_http_clients_hold(kind, transport, tmp_path):
    certs = Certificates(tmp_path)
    args = ["--admin-tls", "yes", *certs.args(certs.make("node", "IP:127.0.0.1"))] if transport == "tls" else []
    with start_small(*args) as node, contextlib.ExitStack() as closing:
        node.admin = Admin(node.admin.port, tls=certs.context() if args else None)
        modest, neighbour = tenant_with_user(node, "BYTES", "8mb").client(), Workspace(node, "BYTES", "120mb").client()
        hoard(node, closing, kind)
        assert len(store(neighbour, 112)) == 0
        assert_operator_is_served(node)
        assert modest.call("PING") == b"PONG"
        hoard(node, closing, kind)
        assert_operator_is_served(node)
        assert peak_bytes(node) < LIMIT


@pytest.mark.full
@pytest.mark.parametrize("kind", ["uploads", "idle connections", "idle WebSockets"])
def test_a_replica_does_not_wait_for_http_clients(kind):
    with start_small() as node, start_small("--replicaof", "127.0.0.1", node.port) as replica, contextlib.ExitStack() as closing:
        tenant = tenant_with_user(node, "BYTES", "8mb")
        until(lambda: replica.client().call_raw("DBSIZE") == b":1\r\n")
        replica.client().call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        hoard(replica, closing, kind)
        neighbour = Workspace(node, "BYTES", "120mb")
        assert len(store(neighbour.client(), 110)) == 0
        until(lambda: neighbour.info(replica)["keys"] == 110 * 128)
        assert "has no memory left" not in replica.log_tail() and peak_bytes(replica) < LIMIT


def response_of(client):
    response = http.client.HTTPResponse(client)
    response.begin()
    return response


def test_idle_connections_keep_next_to_nothing():
    with start_small() as node, contextlib.ExitStack() as closing:
        admin, request = tenant_with_user(node, "BYTES", "8mb").admin, post("command", {"command": ["EXISTS", "x" * 1000]})
        before, clients = resident(admin), [send(node, closing, b"") for _ in range(160)]
        for client in clients * 2:
            client.sendall(request)
            assert json.load(response_of(client)) == {"reply": 0}
        assert resident(admin) - before < 3 << 20
