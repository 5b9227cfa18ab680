"""Tests TLS for clients: which are accepted, as which user, and what happens to those that speak another protocol."""
import contextlib
import itertools
import os
import re
import shutil
import socket
import ssl
import subprocess
import time

import pytest
import redis

from moonlib.certs import Certificates, run
from moonlib.resp import Client, Disconnected, ReplyError, encode
from moonlib.server import Server, StartFailed, free_port, moon_binary, start_moon
from moonlib.setups import FULL, crossing
from moonlib.slots import key_on
from moonlib.together import together, until

SHARDS = 3


@pytest.fixture(name="certs", scope="module")
def fixture_certs(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certs"))


@pytest.fixture(name="pair", scope="module")
def fixture_pair(certs):
    return certs.make("server", "DNS:localhost,IP:127.0.0.1")


@contextlib.contextmanager
def secure_moon(certs, pair, *args, **more):
    port = free_port()
    with start_moon(args=["--tls-port", port, *certs.args(pair), *args], **{"shards": SHARDS, **more}) as node:
        node.tls_port = port
        yield node


@pytest.fixture(name="node", scope="module")
def fixture_node(certs, pair):
    with secure_moon(certs, pair) as node:
        yield node


def client(node, context, **more):
    return Client(node.tls_port, tls=context, pid=node.pid, **more)


def refused(node, context):
    """Under TLS 1.3, the client learns of a refusal only when it reads."""
    with pytest.raises((ssl.SSLError, Disconnected, ConnectionError)):
        client(node, context).call("PING")
    return True


def wait_log(node, pattern):
    until(lambda: re.search(pattern, node.log_tail()))


def until_logged(node, pattern, provoke):
    """Provokes refusals until one is logged. Earlier ones may have used up the log's limit."""
    def logged():
        assert provoke()
        return re.search(pattern, node.log_tail())
    until(logged, pause=0.25)


# ---- ordinary work

@pytest.mark.parametrize("io, version", crossing(["epoll", None], [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]))
@pytest.mark.heavy
def test_requests_of_all_sizes(certs, pair, io, version):
    context = certs.context(pair)
    context.minimum_version = context.maximum_version = version
    with secure_moon(certs, pair, io=io) as node, client(node, context) as c:
        assert c.socket.version() == {ssl.TLSVersion.TLSv1_2: "TLSv1.2"}.get(version, "TLSv1.3")
        for size in (0, 1, 100, 16384, 16385, 70000, 1 << 20, (20 if FULL else 5) << 20):
            value = os.urandom(size)
            for shard in range(SHARDS):
                assert c.call("SET", key_on(shard, SHARDS), value) == b"OK"
            assert c.call("MGET", *[key_on(shard, SHARDS) for shard in range(SHARDS)]) == [value] * SHARDS
        calls = [["SET", f"k{i}", "v" * (i % 300)] for i in range(5000)] + [["GET", f"k{i}"] for i in range(5000)]
        answers = c.pipeline(calls)
        assert answers == [b"OK"] * 5000 + [b"v" * (i % 300) for i in range(5000)]
        assert c.call("QUIT") == b"OK"
        with pytest.raises(Disconnected):
            c.call("PING")


def test_many_clients_at_once(certs, node, pair):
    context = certs.context(pair)

    def work(number):
        def run_one():
            for turn in range(10 if FULL else 4):
                with client(node, context) as c:
                    assert c.pipeline([["SET", f"c{number}", str(turn)], ["GET", f"c{number}"]]) == [b"OK", str(turn).encode()]
        return run_one
    together(*[work(i) for i in range(8)])


def test_redis_py(certs, node, pair):
    r = redis.Redis(port=node.tls_port, socket_timeout=60, ssl=True, ssl_ca_certs=str(certs.ca), ssl_certfile=pair[0], ssl_keyfile=pair[1],
                    decode_responses=True)
    assert r.set("greeting", "hello") and r.get("greeting") == "hello"
    with r.pipeline() as p:
        assert p.incr("n").incr("n").execute()[-1] == 2
    assert r.lpush("l", *range(1000)) == 1000 and len(r.lrange("l", 0, -1)) == 1000
    r.close()


@pytest.mark.skipif(shutil.which("redis-cli") is None, reason="no redis-cli")
def test_redis_cli(certs, node, pair):
    def cli(*words, **more):
        done = subprocess.run(["redis-cli", "-p", str(node.tls_port), "--tls", "--cacert", certs.ca, "--cert", pair[0], "--key", pair[1],
                               *words], capture_output=True, text=True, timeout=60, check=True, **more)
        assert done.stderr == ""
        return done.stdout
    assert cli("SET", "cli", "x") == "OK\n"
    assert cli(input="GET cli\nPING\n") == "x\nPONG\n"
    assert "errors: 0, replies: 2000" in cli("--pipe", input="".join(f"SET p{i} {i}\r\n" for i in range(2000)))


def test_what_was_sent_before_the_end_is_answered(certs, node, pair):
    with client(node, certs.context(pair)) as c:
        c.send(encode(["SET", "last", "x" * 100000]) + encode(["GET", "last"]))
        with socket.socket(fileno=os.dup(c.socket.fileno())) as raw:
            raw.shutdown(socket.SHUT_WR)
        assert c.read_raw() == b"+OK\r\n" and len(c.read_raw()) == 100000 + 11


def test_sessions_are_resumed_and_know_their_user(certs, pair):
    """A TLS session is resumed whichever shard the client reconnects to."""
    alice = certs.make("alice", "DNS:alice", "/CN=alice")
    with secure_moon(certs, pair, "--tls-auth-clients-user", "CN") as node:
        with node.client() as root:
            root.call("ACL", "SETUSER", "alice", "on", "~*", "+@all")
            context = certs.context(alice)
            context.maximum_version = ssl.TLSVersion.TLSv1_2  # With TLS 1.2, Python has the session right after the handshake.
            session, resumed = None, 0
            for _ in range(2 * SHARDS):
                with socket.create_connection(("127.0.0.1", node.tls_port)) as plain, context.wrap_socket(plain, session=session) as s:
                    resumed += s.session_reused
                    s.sendall(b"ACL WHOAMI\r\n")
                    assert s.recv(100) == b"$5\r\nalice\r\n"
                    session = s.session
            assert resumed == 2 * SHARDS - 1
            assert root.call("CONFIG", "SET", "tls-session-caching", "no") == b"OK"
            with socket.create_connection(("127.0.0.1", node.tls_port)) as plain, context.wrap_socket(plain, session=session) as s:
                assert not s.session_reused


# ---- Client authentication

@pytest.mark.parametrize("ask", ["yes", "optional", "no"])
def test_who_has_to_show_a_certificate(certs, pair, tmp_path, ask):
    others = Certificates(tmp_path)
    stranger = certs.context()
    stranger.load_cert_chain(*others.make("stranger", "DNS:x"))
    with secure_moon(certs, pair, "--tls-auth-clients", ask) as node:
        assert client(node, certs.context(pair)).call("PING") == b"PONG"
        if ask == "yes":
            assert refused(node, certs.context())
            wait_log(node, r"closing client addr=127\.0\.0\.1:\d+: .*peer did not return a certificate")
        else:
            assert client(node, certs.context()).call("PING") == b"PONG"
        if ask == "no":
            assert client(node, stranger).call("PING") == b"PONG", "not looked at"
        else:
            until_logged(node, r"certificate refused: ", lambda: refused(node, stranger))


def test_the_user_of_a_certificate(certs, pair):
    def whoami(node, name, alt="DNS:x"):
        with client(node, certs.context(certs.make("some", alt, f"/CN={name}"))) as c:
            try:
                return c.call("ACL", "WHOAMI")
            except ReplyError as error:
                return error.text[:6]
    with secure_moon(certs, pair) as node, node.client() as root:
        root.call("ACL", "SETUSER", "alice", "on", "~*", "+@all")
        root.call("ACL", "SETUSER", "urn:bob", "on", "~*", "+@all")
        assert whoami(node, "alice") == b"default"
        root.call("CONFIG", "SET", "tls-auth-clients-user", "CN")
        assert [whoami(node, name) for name in ("alice", "Alice", "nobody", "alice/CN=x")] == [b"alice"] + [b"default"] * 3
        root.call("CONFIG", "SET", "tls-auth-clients-user", "URI")
        assert whoami(node, "alice", "DNS:alice,URI:urn:none,URI:urn:bob") == b"urn:bob"
        root.call("CONFIG", "SET", "tls-auth-clients-user", "CN", "requirepass", "word")
        assert whoami(node, "alice") == b"alice" and whoami(node, "nobody") == b"NOAUTH"
        root.call("ACL", "SETUSER", "alice", "off")
        assert whoami(node, "alice") == b"NOAUTH"


def test_versions_and_ciphers(certs, pair):
    def context(**ends):
        made = certs.context(pair)
        for name, value in ends.items():
            setattr(made, name, value)
        return made
    with secure_moon(certs, pair, "--tls-protocols", "tlsv1.2", "--tls-ciphers", "ECDHE-ECDSA-AES256-GCM-SHA384") as node, node.client() as root:
        assert refused(node, context(minimum_version=ssl.TLSVersion.TLSv1_3))
        with client(node, context()) as c:
            assert c.socket.cipher()[0] == "ECDHE-ECDSA-AES256-GCM-SHA384"
        root.call("CONFIG", "SET", "tls-protocols", "TLSv1.3", "tls-ciphersuites", "TLS_CHACHA20_POLY1305_SHA256")
        assert refused(node, context(maximum_version=ssl.TLSVersion.TLSv1_2))
        with client(node, context()) as c:
            assert c.socket.cipher()[0] == "TLS_CHACHA20_POLY1305_SHA256"
        for name, value in (("tls-protocols", "TLSv1.4"), ("tls-ciphers", "nonsense"), ("tls-ciphersuites", "nonsense"),
                            ("tls-dh-params-file", pair[0])):
            with pytest.raises(ReplyError, match="Unable to update TLS configuration"):
                root.call("CONFIG", "SET", name, value)
            assert root.call("CONFIG", "GET", name)[1] != value.encode()
        assert client(node, context()).call("PING") == b"PONG"


# ---- Certificate changes

def serial_of(node, context):
    with client(node, context) as c:
        return c.socket.getpeercert()["serialNumber"]


def test_new_certificates_without_a_new_start(certs, pair):
    with secure_moon(certs, pair) as node, node.client() as root:
        context = certs.context(pair)
        old = client(node, context)
        before = serial_of(node, context)
        second = certs.make("second", "DNS:second")
        with pytest.raises(ReplyError, match="Unable to update TLS configuration"):
            root.call("CONFIG", "SET", "tls-cert-file", second[0])  # The new certificate is set without its key.
        wait_log(node, "key .*mismatch")
        assert root.call("CONFIG", "GET", "tls-cert-file")[1] == pair[0].encode()
        assert serial_of(node, context) == before
        assert root.call("CONFIG", "SET", "tls-cert-file", second[0], "tls-key-file", second[1], "maxclients", "500") == b"OK"
        third = serial_of(node, context)
        assert third != before and root.call("CONFIG", "GET", "maxclients")[1] == b"500"
        again = certs.make("second", "DNS:second")
        assert again == second and root.call("CONFIG", "SET", "tls-cert-file", second[0]) == b"OK", "the same name, another file"
        assert serial_of(node, context) not in (before, third)
        assert old.call("PING") == b"PONG"


def test_the_port_comes_and_goes(certs, pair):
    port = free_port()
    with start_moon(shards=2) as node, node.client() as root:
        with pytest.raises(ReplyError, match="Unable to update TLS configuration"):
            root.call("CONFIG", "SET", "tls-port", port)
        assert root.call("CONFIG", "GET", "tls-port")[1] == b"0"
        words = [word.removeprefix("--") for word in certs.args(pair)]
        assert root.call("CONFIG", "SET", "tls-port", port, *words) == b"OK"
        with Client(port, tls=certs.context(pair)) as c:
            assert root.call("CONFIG", "SET", "tls-port", "0") == b"OK"
            with pytest.raises(OSError):
                Client(port)
            assert c.call("PING") == b"PONG"


def test_only_tls(certs, pair):
    """With `port 0`, everything that reports the port must report the TLS port."""
    port = free_port()
    with start_moon(args=["--tls-port", port, *certs.args(pair)]) as node, Client(port, tls=certs.context(pair)) as c:
        assert c.call("CONFIG", "SET", "port", "0") == b"OK"
        assert f"tcp_port:{port}\r".encode() in c.call("INFO", "server")
        with pytest.raises(OSError):
            node.client()


def test_a_node_with_only_tls_logs_that_port(certs, pair, tmp_path):
    port = free_port()
    argv = [moon_binary(), "--bind", "127.0.0.1", "--port", 0, "--admin-port", 0, "--shards", 1, "--tls-port", port, *certs.args(pair)]
    with Server(argv, port, tmp_path, own_folder=False) as node:
        until(lambda: f"Ready to accept connections on port {port}" in node.log_tail())


@pytest.mark.parametrize("args, said", [
    ([], "TLS needs tls-cert-file and tls-key-file"),
    (["--tls-cert-file", "/no.pem", "--tls-key-file", "/no.key", "--tls-auth-clients", "no"], "certificate /no.pem"),
])
def test_a_start_without_certificates_is_refused(args, said):
    with pytest.raises(StartFailed, match=said):
        start_moon(args=["--tls-port", free_port(), *args])


def test_a_key_with_a_password(certs, pair, tmp_path):
    sealed = tmp_path / "sealed.key"
    run("openssl", "pkey", "-in", pair[1], "-aes128", "-passout", "pass:sesame", "-out", sealed)
    for password, fits in (("sesame", True), ("wrong", False), ("", False)):
        words = ["--tls-port", free_port(), *certs.args((pair[0], str(sealed))), "--tls-key-file-pass", password]
        if fits:
            with start_moon(args=words) as node:
                assert "sesame" not in node.log_tail()
        else:
            with pytest.raises(StartFailed, match="sealed.key"):
                start_moon(args=words)


# ---- Clients that do not speak TLS

def say(port, data, seconds=60):
    """Sends the data, and returns everything that comes back."""
    heard = b""
    with socket.create_connection(("127.0.0.1", port), timeout=seconds) as s:
        with contextlib.suppress(ConnectionError):  # The server may answer and close before everything is sent.
            s.sendall(data)
        with contextlib.suppress(ConnectionError, socket.timeout):
            while data := s.recv(1 << 16):
                heard += data
    return heard


def test_plain_text_is_told_where_it_is(node):
    until_logged(node, r"closing client addr=127\.0\.0\.1:\d+: it does not speak TLS, which tls-port expects",
                 lambda: say(node.tls_port, b"PING\r\n").startswith(b"-ERR This port speaks TLS"))
    assert say(node.tls_port, encode(["SET", "k", "x" * 1000000])).startswith(b"-ERR This port")


def test_garbage_closes_only_its_own(certs, node, pair):
    with client(node, certs.context(pair)) as c:
        for data in (b"\x16", b"\x16\x03\x01", b"\x16\x03\x01\xff\xff" + b"x" * 70000, b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00" * 1000,
                     b"\x16" * 300000, bytes(1000), b"\x16\x03\x01\x02\x00" + os.urandom(512)):
            with socket.create_connection(("127.0.0.1", node.tls_port)) as s:
                with contextlib.suppress(ConnectionError):
                    s.sendall(data)
            assert c.call("PING") == b"PONG"


def test_garbage_behind_a_good_beginning(certs, node, pair):
    c = client(node, certs.context(pair))
    raw = socket.socket(fileno=os.dup(c.socket.fileno()))
    raw.sendall(b"\x17\x03\x03\x00\x20" + bytes(32))
    with pytest.raises((Disconnected, ssl.SSLError)):
        c.read_raw()


def test_who_does_not_finish_is_closed(certs, node, pair):
    """However many connections stall in the handshake, other clients are still served."""
    begin = time.monotonic()
    half = [socket.create_connection(("127.0.0.1", node.tls_port), timeout=60) for _ in range(100)]
    for s in half:
        s.sendall(b"\x16\x03\x01")
    with client(node, certs.context(pair)) as c:
        assert c.call("PING") == b"PONG"
    for s in half:
        assert s.recv(100) in (b"", b"\x15\x03\x01\x00\x02\x02\x50")
        s.close()
    assert time.monotonic() - begin > 8
    with node.client() as root:
        until(lambda: b"connected_clients:1\r" in root.call("INFO", "clients"))


def test_a_stop_answers_all_that_has_run(certs, pair, tmp_path):
    """On a slow machine, the stop comes before the end of a pipeline."""
    options, answered = {"appendonly": "yes", "folder": str(tmp_path)}, []
    with secure_moon(certs, pair, **options) as node:
        clients = [client(node, certs.context(pair)) for _ in range(2 * SHARDS)]
        for key, c in enumerate(clients):
            c.send(encode(["INCR", key]) * 100)
        for c in clients:
            assert c.read_raw() == b":1\r\n"
        node.signal(15)
        for c in clients:
            with pytest.raises(Disconnected, match="closed by the server; unread b''"):
                for count in itertools.count(1):
                    assert c.read_raw() == b":%d\r\n" % (count + 1)
            answered.append(b"%d" % count)
    with start_moon(**options) as node:
        assert node.client().call("MGET", *range(len(clients))) == answered


def test_clients_that_leave_in_mid_pipeline_end_no_node(node, certs, pair):
    """Their requests still arrive after a send to them has failed."""
    node.client().call("SET", "large", bytes(100_000))
    requests = (encode(["GET", "large"]) + encode(["ECHO", bytes(20_000)])) * 100
    for _ in range(100):
        with client(node, certs.context(pair)) as c:
            c.send(requests)
    assert node.client().call("STRLEN", "large") == 100_000
