"""Tests a node's bus port: where it listens, plain text or TLS, the settings that prevent a start, and certificates that change."""
import contextlib
import re
import socket
import ssl
import struct

import pytest

from moonlib.certs import Certificates
from moonlib.server import StartFailed, free_port, start_moon, start_process
from moonlib.together import until

ON = ["--cluster-enabled", "yes"]


@pytest.fixture(name="certs")
def fixture_certs(tmp_path):
    folder = tmp_path / "certs"
    folder.mkdir()
    return Certificates(folder)


def read_frame(s):
    head = b""
    while len(head) < 16:
        more = s.recv(16 - len(head))
        if not more:
            return None
        head += more
    magic, version, kind, _, channel, length, _ = struct.unpack("<2sBBHHII", head)
    assert magic == b"bM" and channel == 0
    body = b""
    while len(body) < length:
        body += s.recv(length - len(body))
    return version, kind, body


def connect(port):
    return socket.create_connection(("127.0.0.1", port), timeout=60)


def connect_tls(certs, port, pair):
    context = ssl.create_default_context(cafile=certs.ca)
    context.check_hostname = False
    if pair is not None:
        context.load_cert_chain(*pair)
    return context.wrap_socket(connect(port))


def wait_log(node, pattern):
    until(lambda: re.search(pattern, node.log_tail()), pause=0.02)


@pytest.mark.parametrize("io", ("epoll", None))
def test_a_node_challenges_who_connects(io):
    bus = free_port()
    with start_moon(io=io, args=[*ON, "--cluster-port", bus]) as node:
        with connect(bus) as s:
            version, kind, body = read_frame(s)
            assert (version, kind) == (1, 1) and len(body) == 2 + 16 + 4
            s.sendall(b"PING\r\n" * 5)
            assert read_frame(s) is None
        wait_log(node, r"refused \(bad-frame\): it does not speak the cluster bus protocol")
        with node.client() as c:  # Clients are not affected.
            assert c.call("PING") == b"PONG"


def test_the_bus_is_ten_thousand_above():
    with start_moon(args=ON) as node, connect(node.port + 10000) as s:
        assert read_frame(s)[1] == 1


def test_without_cluster_mode_nobody_listens():
    bus = free_port()
    with start_moon(args=["--cluster-port", bus]), pytest.raises(ConnectionRefusedError):
        connect(bus)


def test_tls_with_certificates_on_both_sides(certs):
    bus = free_port()
    pair, other = certs.make("node", "DNS:moon-0.example"), certs.make("other", "DNS:moon-1.example")
    with start_moon(args=[*ON, "--cluster-port", bus, "--tls-cluster-name", "moon-*.example", *certs.args(pair)]) as node:
        with connect_tls(certs, bus, other) as s:
            assert s.version() == "TLSv1.3"
            assert s.getpeercert()["subjectAltName"] == (("DNS", "moon-0.example"),)
            assert read_frame(s)[1] == 1
        with contextlib.suppress(ssl.SSLError, ConnectionError), connect_tls(certs, bus, None) as s:
            assert read_frame(s) is None  # A peer without a certificate gets nothing.
        wait_log(node, r"refused \(tls\): .*certificate")
        with connect(bus) as s:
            s.sendall(b"PING\r\n" * 5)
            with contextlib.suppress(ConnectionError):
                while s.recv(100):
                    pass
        wait_log(node, r"refused \(tls\): (wrong version number|http request|.*record)")


def serial(certs, bus, pair):
    with connect_tls(certs, bus, pair) as s:
        return s.getpeercert()["serialNumber"]


def test_certificates_change_while_it_runs(certs):
    bus = free_port()
    first, second = certs.make("first", "DNS:a"), certs.make("second", "DNS:b")
    with start_moon(args=[*ON, "--cluster-port", bus, *certs.args(first)]) as node, node.client() as c:
        before = serial(certs, bus, second)
        assert c.call("CONFIG", "SET", "tls-cert-file", second[0]) == b"OK"
        wait_log(node, "certificates are not changed: certificate does not fit key|certificates are not changed: key")
        assert serial(certs, bus, second) == before
        assert c.call("CONFIG", "SET", "tls-cert-file", second[0], "tls-key-file", second[1]) == b"OK"
        wait_log(node, "certificates were reloaded")
        until(lambda: serial(certs, bus, second) != before, pause=0.02)


@pytest.mark.parametrize("args, says", [
    (["--bind", "0.0.0.0"], r"plain text on 0\.0\.0\.0: give tls-cert-file.*cluster-bus-bind.*tls-cluster no"),
    (["--bind", "0.0.0.0", "--tls-cluster", "no"], r"loopback and private addresses only, not on 0\.0\.0\.0"),
    (["--tls-cluster", "yes"], "tls-cluster yes needs tls-cert-file"),
    (["--tls-cert-file", "/no.pem", "--tls-key-file", "/no.key", "--tls-ca-cert-file", "/no.ca"], r"/no\.ca"),
    (["--cluster-bus-bind", "192.0.2.1", "--tls-cluster", "no"], "not on 192.0.2.1"),
])
def test_starts_that_are_refused(args, says):
    with pytest.raises(StartFailed) as error:
        with start_moon(args=[*ON, "--cluster-port", free_port(), *args]):
            pass
    assert re.search(says, str(error.value)), error.value


def test_a_stated_default_counts_when_a_node_becomes_a_cluster_and_after_a_rewrite(tmp_path):
    """Both settings mean something else when they are left out."""
    config = tmp_path / "moon.conf"
    config.write_text("cluster-bus-bind 0.0.0.0\n")
    args = ["--config", config, "--admin-port", 0, "--cluster-port", free_port()]
    with start_process(folder=str(tmp_path), args=args) as node, node.client() as c:
        assert b"write 'tls-cluster no'" in c.call_raw("CLUSTER", "ENABLE")
        c.call("CONFIG", "SET", "tls-cluster", "no", "cluster-mode", "redirect")
        assert b"tls-cluster no lets the cluster bus" in c.call_raw("CLUSTER", "ENABLE")
        c.call("CONFIG", "SET", "cluster-bus-bind", "127.0.0.1")
        c.call("CLUSTER", "ENABLE")
        c.call("CONFIG", "REWRITE")
    assert {"tls-cluster no", "cluster-mode redirect"} <= set(config.read_text().splitlines())
    with start_process(folder=str(tmp_path), port=node.port, args=args) as node, node.client() as c:
        assert c.call("CONFIG", "GET", "cluster-mode") == [b"cluster-mode", b"redirect"]


def test_repeating_the_default_of_tls_cluster_does_not_turn_tls_off_for_the_next_start(certs, tmp_path):
    config = tmp_path / "moon.conf"
    config.touch()
    args = ["--config", config, "--admin-port", 0, *ON, "--cluster-port", free_port(), *certs.args(certs.make("node", "DNS:node"))]
    with start_process(args=args) as node, node.client() as c:
        c.call("CONFIG", "SET", "tls-cluster", "no")
        c.call("CONFIG", "REWRITE")
    assert "tls-cluster" not in config.read_text()


def test_the_bus_may_have_addresses_of_its_own():
    bus = free_port()
    args = [*ON, "--cluster-port", bus, "--bind", "0.0.0.0", "--protected-mode", "no", "--cluster-bus-bind", "127.0.0.1"]
    with start_moon(args=args) as node, connect(bus) as s, node.client() as c:
        assert read_frame(s)[1] == 1
        assert c.call("CONFIG", "GET", "cluster-bus-bind") == [b"cluster-bus-bind", b"127.0.0.1"]
        assert c.call("CONFIG", "GET", "tls-cluster") == [b"tls-cluster", b"no"]
