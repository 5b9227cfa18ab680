"""With `cluster-proxy-identity standalone`, the one address answers as a single primary does (docs/operating/proxy.md)."""
import subprocess

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.group_replication import STEADY
from moonlib.groups import in_sync
from moonlib.released import released_binary
from moonlib.server import moonctl_binary, start_moon

PROBES = [("CLUSTER", word) for word in ("INFO", "SLOTS", "SHARDS", "NODES", "MYID")] + [("CLUSTER", "KEYSLOT", "a")]
FIELDS = (b"redis_mode", b"cluster_enabled", b"role", b"connected_slaves", b"slave0", b"master_host")


@pytest.fixture(scope="module", name="nodes")
def fixture_nodes():
    with start_cluster(primaries=2, shards=1, appendonly="yes", args=["--cluster-mode", "proxy", *STEADY]) as cluster:
        in_sync([cluster.nodes[0], cluster.add(cluster.nodes[0])])
        cluster.settle()
        cluster.wait_ok()
        for node in cluster.nodes:
            assert node.client().call("CLUSTER", "SLOTS"), "the default must show the cluster"
            node.call("CLIENT", "CAPA", "node")
            node.call("CONFIG", "SET", "cluster-proxy-identity", "standalone")
        yield cluster.nodes


def identity(client):
    info = [line for line in client.call("INFO").split(b"\r\n") if line.split(b":")[0] in FIELDS]
    hello, role = client.call("HELLO"), client.call("ROLE")
    return info, hello[8:], role[::2], client.pipeline_raw(PROBES), client.call_raw("HELLO", 3).split(b"mode")[1]


def test_every_member_answers_as_a_single_primary(nodes):
    with start_moon() as alone:
        for node in nodes:
            assert identity(node.client()) == identity(alone.client())


@pytest.mark.parametrize("key", ["{a}", "{b}"])
def test_a_script_hears_the_same_wherever_it_runs(nodes, key):
    for node in nodes:
        assert b"redis_mode:standalone" in node.client().call("EVAL", "return redis.call('INFO', 'server')", 1, key)


def test_no_change_stream_shows_one_member_only(nodes):
    client = nodes[2].client()
    assert all(b"CDC.SLOT CREATE" in client.call_raw("CDC.READ", "*", cursor) for cursor in "0$")
    client.call("CDC.SLOT", "CREATE", "all", "$")
    client.pipeline([("SET", "a", 1), ("SET", "b", 1)])
    soon(lambda: all(b'"key":"%s"' % key in client.call_raw("CDC.READ", "*", "@all") for key in (b"a", b"b")))
    client.pipeline([("CDC.SLOT", "DROP", "all"), ("FLUSHALL",)])


@pytest.mark.parametrize("capa", ["proxy", "node"])
def test_a_client_that_knows_of_the_cluster_sees_it(nodes, capa):
    client = nodes[2].client()
    client.call("CLIENT", "CAPA", capa)
    assert len(client.call("CLUSTER", "SLOTS")) == 2
    assert b"role:slave" in client.call("INFO")


@pytest.mark.parametrize("release", [None, pytest.param("ded2f5aa", marks=pytest.mark.full)])
def test_moonctl_sees_all_members(nodes, release):
    moonctl = released_binary(release) + "ctl" if release else moonctl_binary()
    said = subprocess.run([moonctl, "status", "-p", str(nodes[2].port)], capture_output=True, text=True, check=False).stdout
    assert all(f":{node.port}" in said for node in nodes), said
