"""Tests clients of Redis Sentinel, and other behaviour of Redis Cluster that clients rely on."""
import pytest
import redis

from moonlib.certs import Certificates
from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.groups import groups_of, hand_over, in_sync, serving
from moonlib.resp import Client
from moonlib.server import free_port


def retried(call):
    def attempt():
        try:
            return [call()]
        except (redis.ConnectionError, redis.exceptions.ClusterDownError):
            return None
    return soon(attempt)[0]


@pytest.mark.parametrize("mode", ["redirect", "proxy"])
def test_a_sentinel_client_follows_failovers(mode):
    with start_cluster(primaries=1, replicas=2, args=["--cluster-mode", mode]) as cluster:
        first, second, third = in_sync(cluster.nodes)
        first.call("CLUSTER", "GROUP", "MODE", "sync")
        sentinel = redis.Sentinel([("127.0.0.1", node.port) for node in (third, second, first)], min_other_sentinels=2, socket_timeout=60)
        client = sentinel.master_for("mymaster")
        assert sentinel.discover_master("mymaster") == ("127.0.0.1", first.port) and client.incr("n") == 1
        assert {port for _, port in sentinel.discover_slaves("mymaster")} == {second.port, third.port}
        assert third.call("SENTINEL", "CKQUORUM", "mymaster").startswith(b"OK") and len(third.call("SENTINEL", "SENTINELS", "mymaster")) == 2
        assert third.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other") is None and "No such master" in third.error("SENTINEL", "MASTER", "other")
        if mode == "proxy":
            assert sentinel.slave_for("mymaster").mget("n", "other") == [b"1", None]
        first.call("SENTINEL", "MASTERS")
        listeners = [node.client() for node in (first, third)]
        for listener in listeners:
            listener.call("SUBSCRIBE", "+switch-master")
        hand_over(second)
        for listener in listeners:
            assert f"mymaster 127.0.0.1 {first.port} 127.0.0.1 {second.port}".encode() in listener.read_raw()
        assert retried(lambda: client.incr("n")) == 2
        first.connection = first.client()
        in_sync(cluster.nodes)[0].kill()
        heir = serving(cluster.nodes)
        assert retried(lambda: client.get("n")) == b"2"
        heir.call("CONFIG", "SET", "cluster-sentinel-name", "cache")
        assert sentinel.discover_master("cache") == ("127.0.0.1", heir.port)


def test_a_switch_names_the_ports_of_the_subscribers_transport(tmp_path):
    certs, ports = Certificates(tmp_path), [free_port(), free_port()]
    pair = certs.make("node", "IP:127.0.0.1")
    args = [*certs.args(pair), "--tls-cluster", "no", "--tls-port"]
    with Cluster() as cluster:
        first = cluster.add(args=[*args, ports[0]])
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        second = in_sync([first, cluster.add(first, args=[*args, ports[1]])])[1]
        plain, secure = second.client(), Client(ports[1], tls=certs.context(pair))
        for listener in plain, secure:
            listener.call("SUBSCRIBE", "+switch-master")
        hand_over(second)
        for listener, (old, new) in (plain, (first.port, second.port)), (secure, ports):
            assert f"mymaster 127.0.0.1 {old} 127.0.0.1 {new}".encode() in listener.read_raw()
            assert b"pong" in listener.call_raw("PING"), "it hears of the switch once"


@pytest.fixture(scope="module")
def two_groups():
    with start_cluster(primaries=2, replicas=1) as cluster:
        yield groups_of(cluster)


def test_sentinel_needs_one_group(two_groups):
    assert "one group" in two_groups[0][0].error("SENTINEL", "MASTERS")


def test_every_failover_raises_the_current_epoch(two_groups):
    for members in (two_groups[0], two_groups[0], two_groups[1]):
        heir = in_sync(members)[1]
        before = int(heir.info()["current_epoch"])
        hand_over(heir)
        soon(lambda heir=heir, before=before: int(heir.info()["my_epoch"]) > before)


def test_flags_of_scripts(two_groups):
    primary, replica = in_sync(two_groups[0])
    assert "'no-cluster' flag" in primary.error("EVAL", "#!lua flags=no-cluster\nreturn 1", 0)
    primary.call("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('writes', function() return 1 end)")
    with replica.client() as client:
        client.call("READONLY")
        for command, reply in [(("EVAL", "#!lua\nreturn 1"), b"-MOVED"), (("FCALL", "writes"), b"-MOVED"), (("EVAL", "return 1"), b":1"),
                               (("EVAL", "#!lua flags=no-writes\nreturn 1"), b":1")]:
            assert client.call_raw(*command, 1, "b").startswith(reply), command


def test_subscribers_hear_that_their_slot_is_gone(two_groups):
    members = in_sync(two_groups[0])
    slot = members[0].call("CLUSTER", "KEYSLOT", "b")
    subscribers = [node.client() for node in members]
    for subscriber in subscribers:
        subscriber.call("SSUBSCRIBE", "b")
    members[0].call("CLUSTER", "DELSLOTS", slot)
    assert all(b"sunsubscribe" in subscriber.read_raw() for subscriber in subscribers)
    members[0].call("CLUSTER", "ADDSLOTS", slot)


def test_a_reset_and_an_epoch_in_one_transaction():
    with start_cluster(primaries=2) as cluster:
        for node in cluster.nodes * 2:
            assert node.connection.pipeline([("MULTI",), ("CLUSTER", "RESET", "HARD"), ("CLUSTER", "SET-CONFIG-EPOCH", 7), ("EXEC",)])[-1] == [b"OK"] * 2
            assert (node.info()["known_nodes"], node.info()["my_epoch"]) == ("1", "7")


def test_a_port_that_calls_itself_a_sentinel():
    with start_cluster(primaries=1, args=["--cluster-mode", "proxy"]) as cluster:
        ports = [free_port(), free_port()]
        first, *others = in_sync([cluster.nodes[0], *(cluster.add(cluster.nodes[0], args=["--cluster-sentinel-port", port]) for port in ports)])
        with Client(ports[0]) as sentinel:
            info, hello, role = sentinel.pipeline([("INFO",), ("HELLO",), ("ROLE",)])
            assert b"redis_mode:sentinel" in info and b"address=127.0.0.1:%d" % first.port in info
            assert b"sentinel" in hello and role == [b"sentinel", [b"mymaster"]] and b"has no data" in sentinel.call_raw("GET", "a")
            soon(lambda: [int(other[5]) for other in sentinel.call("SENTINEL", "SENTINELS", "mymaster")] == ports[1:])
        writer, subscriber, proxied = first.client(), first.client(), first.client()
        subscriber.call("SUBSCRIBE", "news")
        proxied.call("CLIENT", "CAPA", "proxy")
        hand_over(others[0])
        assert writer.read_all() == subscriber.read_all() == b"" and proxied.call("INCR", "n") == 1
