"""Tests host names with several addresses, of which only one leads to the server."""
import socket

import pytest

from moonlib.server import free_port, start_moon
from moonlib.together import until


@pytest.fixture(name="resolving")
def fixture_resolving(tmp_path):
    """Returns the command prefix for a node on which `several.test` resolves to ::1, 127.0.0.2 and 127.0.0.3."""
    files = {"hosts": "".join(f"{ip} several.test\n" for ip in ("::1", "127.0.0.2", "127.0.0.3")), "host.conf": "multi on\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    script = f'mount --bind {tmp_path}/hosts /etc/hosts && RESOLV_HOST_CONF={tmp_path}/host.conf exec "$@"'
    return ["unshare", "-rm", "sh", "-c", script, "sh"]


@pytest.mark.parametrize("host", ["127.0.0.2", "127.0.0.3"])
def test_a_replica_and_migrate_try_every_address(resolving, host):
    other = "127.0.0.2" if host == "127.0.0.3" else "127.0.0.3"
    with start_moon(host=host) as target, start_moon(prefix=resolving) as node, node.client() as c:
        # A listener whose queue is full answers no further connection, like a machine that is off.
        with socket.create_server((other, target.port), backlog=0), socket.create_connection((other, target.port)):
            c.call("SET", "k", "v")
            assert c.call("MIGRATE", "several.test", target.port, "k", 0, 60000) == b"OK"
            c.call("REPLICAOF", "several.test", target.port)
            until(lambda: c.call_raw("GET", "k") == b"$1\r\nv\r\n")


def test_a_name_in_bind_means_its_ipv4_address(resolving):
    port = free_port()
    with start_moon(prefix=resolving, args=["--admin-port", port, "--admin-bind", "several.test"]):
        with socket.socket() as second, socket.socket() as third:
            assert 0 in (second.connect_ex(("127.0.0.2", port)), third.connect_ex(("127.0.0.3", port)))
