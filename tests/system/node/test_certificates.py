"""Tests certificates as they are deployed: long chains, revocation lists, renewed files, and names without an address."""
import base64
import contextlib
import os
import re
import shutil
import socket
import ssl
import subprocess
import textwrap

import pytest

from moonlib.admin import start_with_admin
from moonlib.certs import Certificates, run
from moonlib.psync import follow
from moonlib.resp import Client, Disconnected
from moonlib.server import free_port, start_moon
from moonlib.together import until


@pytest.fixture(name="certs")
def fixture_certs(tmp_path):
    return Certificates(tmp_path)


def is_served(port, context):
    with contextlib.suppress(ssl.SSLError, Disconnected, ConnectionError), Client(port, tls=context) as c:
        return c.call("PING") == b"PONG"
    return False


def name_shown(port, context):
    with socket.create_connection(("127.0.0.1", port)) as plain, context.wrap_socket(plain) as link:
        return link.getpeercert()["subjectAltName"][0][1]


def test_long_chains_are_taken_in_both_directions(certs):
    issuer, port = certs, free_port()
    for _ in range(9):
        issuer = issuer.subordinate()
    pair = issuer.make("far", ",".join(f"DNS:node-{i}.moon-headless.shop.svc.cluster.local" for i in range(800)))
    with (start_moon(args=["--tls-port", port, *certs.args(pair)]),
          start_moon(args=["--tls-replication", "yes", *certs.args(pair)]) as replica):
        assert is_served(port, certs.context(pair))
        follow(replica.client(), port)


@pytest.mark.parametrize("setting", ["tls-ca-cert-file", "tls-ca-cert-dir"])
@pytest.mark.heavy
def test_a_revocation_takes_effect_by_itself(certs, tmp_path, setting):
    team, unlisted, port = certs.subordinate(), certs.subordinate(), free_port()
    own, stolen = certs.make("own", "DNS:own"), certs.make("stolen", "DNS:stolen")
    pairs = [own, stolen, team.make("member", "DNS:member"), unlisted.make("other", "DNS:other")]
    trusted = tmp_path / "trusted"
    trusted.mkdir()

    def publish(revocations):
        (trusted / "ca.pem").write_text(certs.ca.read_text() + (revocations if setting.endswith("file") else ""))
        if setting.endswith("dir"):
            (trusted / "list.crl").write_text(revocations)
            run("openssl", "rehash", trusted)

    def served():
        return [is_served(port, certs.context(pair)) for pair in pairs]

    publish(certs.revoke())
    with start_moon(args=["--tls-port", port, *certs.args(own)[:4], f"--{setting}", trusted / "ca.pem" if setting.endswith("file") else trusted]) as node:
        assert served() == [True] * 4
        publish(certs.revoke(stolen[0], team.ca, outdated=setting.endswith("file")))
        until(lambda: "certificates were reloaded" in node.log_tail(), pause=0.05)
        until(lambda: served() == [True, False, False, True], pause=0.05)
        assert "certificate revoked" in node.log_tail()


def test_every_revocation_list_counts(certs, tmp_path):
    own, *stolen = (certs.make(f"pair{n}", "DNS:x") for n in range(4))
    lists = [certs.revoke(), certs.revoke(stolen[0][0], outdated=True), certs.revoke(stolen[1][0]),
             certs.revoke(stolen[2][0], extension="2.5.29.27=critical,ASN1:INTEGER:1"), certs.revoke()]  # That is a delta list.
    (tmp_path / "trusted.pem").write_text(certs.ca.read_text() + "".join(lists))
    with start_moon(args=["--tls-port", port := free_port(), *certs.args(own), "--tls-ca-cert-file", tmp_path / "trusted.pem"]) as node:
        assert [is_served(port, certs.context(pair)) for pair in (own, *stolen)] == [True, False, False, False]
        text = lists[2]
        bundle = subprocess.run(["openssl", "crl2pkcs7"], input=text.encode(), capture_output=True, check=True, timeout=60).stdout
        for unread in base64.b64decode("".join(text.splitlines()[1:-1])), text.encode("utf-16"), textwrap.indent(text, "  ").encode(), bundle:
            (tmp_path / "odd.pem").write_bytes(certs.ca.read_bytes() + unread)
            assert node.client().call_raw("CONFIG", "SET", "tls-ca-cert-file", str(tmp_path / "odd.pem")).startswith(b"-ERR")
        until(lambda: node.log_tail().count("may be a revocation list") == 4)


def test_a_directory_has_lists_that_rehash_skips(certs, tmp_path):
    own, *stolen = (certs.make(f"pair{n}", "DNS:x") for n in range(5))
    lists = [certs.revoke(pair[0]) for pair in stolen]
    (trusted := tmp_path / "trusted").mkdir()
    shutil.copy(certs.ca, trusted / "ca.pem")
    run("openssl", "rehash", trusted)
    (trusted / "ca.pem").write_text(certs.ca.read_text() + lists[0])
    (trusted / "empty.pem").touch()
    (trusted / "two.crl").write_text(lists[1] + lists[2])
    with start_moon(args=["--tls-port", port := free_port(), *certs.args(own)[:4], "--tls-ca-cert-dir", trusted]) as node:
        assert [is_served(port, certs.context(pair)) for pair in (own, *stolen)] == [True, False, False, False, True]
        (trusted / "der.crl").write_bytes(base64.b64decode("".join(lists[3].splitlines()[1:-1])))
        until(lambda: not is_served(port, certs.context(stolen[3])))
        (trusted / "two.crl").write_text("<html>Not Found</html>")  # A download has failed.
        until(lambda: "two.crl" in node.log_tail())
        assert [is_served(port, certs.context(pair)) for pair in (own, stolen[1])] == [True, False]


@pytest.mark.parametrize("setup", ["clients show none", "a directory", "only the bus"])
def test_the_first_authority_to_expire_is_reported(certs, tmp_path, setup):
    team = certs.subordinate(days=9)
    team.intermediates = ""
    own, trusted = team.make("own", "DNS:own", days=5), tmp_path / "trusted"
    trusted.mkdir()
    for name, issuer in ("root.pem", certs), ("team.pem", team):
        shutil.copy(issuer.ca, trusted / name)
    run("openssl", "rehash", trusted)
    (tmp_path / "both.pem").write_text(certs.ca.read_text() + team.ca.read_text())
    args = {"clients show none": ["--tls-port", free_port(), "--tls-auth-clients", "no", "--tls-ca-cert-file", tmp_path / "both.pem"],
            "a directory": ["--tls-port", free_port(), "--tls-ca-cert-dir", trusted],
            "only the bus": ["--cluster-enabled", "yes", "--cluster-port", free_port(), "--tls-ca-cert-file", tmp_path / "both.pem"]}[setup]
    with start_moon(args=[*certs.args(own)[:4], *args]) as node:
        left = re.findall(rb"tls_(\w+)_expires_in_seconds:(\d+)", node.client().call("INFO", "server"))
        assert {name: round(int(seconds) / 86400) for name, seconds in left} == {b"certificate": 5, b"ca": 2}


def test_the_bus_and_a_replica_refuse_a_revoked_certificate(certs, tmp_path):
    own, stolen, port, bus = certs.make("own", "DNS:own"), certs.make("stolen", "DNS:stolen"), free_port(), free_port()
    (tmp_path / "trusted.pem").write_text(certs.ca.read_text() + certs.revoke(stolen[0]))
    careful = [*certs.args(own), "--tls-ca-cert-file", tmp_path / "trusted.pem"]
    with (start_moon(args=["--tls-port", port, *certs.args(stolen)]), start_moon(args=["--tls-replication", "yes", *careful]) as replica,
          start_moon(args=["--cluster-enabled", "yes", "--cluster-port", bus, *careful]) as member):
        replica.client().call("REPLICAOF", "127.0.0.1", port)
        assert not is_served(bus, certs.context(stolen))
        until(lambda: "certificate revoked" in replica.log_tail() and "certificate revoked" in member.log_tail(), pause=0.02)


def test_all_listeners_follow_a_secret_that_kubernetes_renews(certs, tmp_path):
    def mount(name, pair):
        (tmp_path / name).mkdir()
        for file, source in zip(("tls.crt", "tls.key"), pair):
            shutil.copy(source, tmp_path / name / file)
        (tmp_path / "next").symlink_to(name)
        os.rename(tmp_path / "next", tmp_path / "data")

    old, new = certs.make("old", "DNS:old"), certs.make("new", "DNS:new")
    ports = {setting: free_port() for setting in ("--tls-port", "--cluster-proxy-tls-port", "--cluster-port", "--admin-port")}
    context = certs.context(old)
    mount("first", old)
    with start_moon(shards=2, args=["--cluster-enabled", "yes", "--admin-tls", "yes", *(word for pair in ports.items() for word in pair),
                                    *certs.args((tmp_path / "data/tls.crt", tmp_path / "data/tls.key"))]) as node:
        lasting = Client(ports["--tls-port"], tls=context)
        mount("mismatched", (new[0], old[1]))
        until(lambda: node.log_tail().count("certificates are not changed") == 3, pause=0.05)
        assert {name_shown(port, context) for port in ports.values()} == {"old"}
        mount("second", new)
        until(lambda: {name_shown(port, context) for port in ports.values()} == {"new"}, pause=0.1)
        assert lasting.call("PING") == b"PONG"


@pytest.mark.parametrize("setup", ["no authority", "a directory", "another authority for clients", "a certificate for servers only"])
def test_the_console_works_with_tls_only(certs, tmp_path, setup):
    cert, key = certs.make("node", "DNS:*.moon.test" + ("\nextendedKeyUsage=serverAuth" if "servers" in setup else ""))
    run("openssl", "pkey", "-in", key, "-aes256", "-passout", "pass:open sesame", "-out", tmp_path / "sealed.key")
    for folder in ("hashed", "clients"):
        (tmp_path / folder).mkdir()
    shutil.copy(certs.ca, tmp_path / "hashed")
    run("openssl", "rehash", tmp_path / "hashed")
    clients = Certificates(tmp_path / "clients")
    client_cert, client_key = clients.make("client", "DNS:client")
    args = {"no authority": ["--tls-auth-clients", "no"],
            "a directory": ["--tls-ca-cert-dir", tmp_path / "hashed"],
            "another authority for clients": ["--tls-ca-cert-file", clients.ca, "--tls-client-cert-file", client_cert, "--tls-client-key-file", client_key],
            "a certificate for servers only": ["--tls-ca-cert-file", certs.ca, "--tls-auth-clients", "optional"]}[setup]
    with start_with_admin(["--tls-port", free_port(), "--tls-cert-file", cert, "--tls-key-file", tmp_path / "sealed.key",
                           "--tls-key-file-pass", "open sesame", *args], appendonly="yes") as node:
        node.client().pipeline([("SET", "k", "v"), ("CONFIG", "SET", "port", 0)])
        backs_up_and_restores(node.admin)


def test_the_console_restores_without_a_place_for_temporary_files():
    with start_with_admin(appendonly="yes", prefix=["env", "TMPDIR=/nonexistent"]) as node:
        node.client().call("SET", "k", "v")
        backs_up_and_restores(node.admin)
        assert not [name for name in os.listdir(node.folder) if "restore" in name]


def backs_up_and_restores(admin):
    assert (made := admin.operate(action="backup"))["state"] == "done", made["messages"]
    admin.call("SET", "k", "changed")
    assert (restored := admin.operate(action="restore", backup=admin.newest_backup(), existing="replace"))["state"] == "done", restored["messages"]
    assert admin.call("GET", "k") == "v"
