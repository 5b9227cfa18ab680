"""A pipeline over several nodes runs as a batch, and keeps its order for every other client (docs/operating/proxy.md)."""
import concurrent.futures
import signal
import threading

import pytest

from moonlib.across import PROXY, apart, counter, is_idle
from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.resp import encode, value_of
from moonlib.together import until


def alternating(prefix, count):
    """Returns keys of which no two neighbours are in one group."""
    return [key for n in range(count // 3) for key in apart(f"{prefix}:{n}:")]


@pytest.fixture(scope="module", name="nodes")
def fixture_nodes():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster:
        cluster.wait_ok()
        yield cluster.nodes


def trips_of(front, commands):
    """The first request is for another node, so that all are forwarded."""
    before = counter(front, "pipeline_trips")
    with front.client() as client:
        client.pipeline(commands)
    return counter(front, "pipeline_trips") - before


def calls_of(node, command):
    return int(node.text("INFO", "commandstats").partition(f"cmdstat_{command}:calls=")[2].partition(",")[0] or 0)


@pytest.mark.parametrize("words", [("GET",), ("SET", 1), ("HGETALL",), ("DEL",)])
def test_a_hundred_requests_take_two_round_trips(nodes, words):
    """A busy machine can make a claim late, and then the pipeline is sent in turn."""
    commands = [(words[0], key, *words[1:]) for key in alternating(words[0], 102)[1:101]]
    soon(lambda: trips_of(nodes[0], commands) == 2)
    until(lambda: is_idle(nodes))


def test_transactions_for_one_node_follow_each_other_at_once(nodes):
    """The node holds the first one back, so all ten are forwarded before any has a reply."""
    far = apart("multi")[2]
    with nodes[0].client() as client:
        nodes[2].call("CLIENT", "PAUSE", 60_000, "WRITE")
        try:
            before = calls_of(nodes[0], "multi")
            client.send(b"".join(map(encode, [("MULTI",), ("INCR", far), ("GET", far), ("EXEC",)])) * 10)
            until(lambda: calls_of(nodes[0], "multi") == before + 10)
        finally:
            nodes[2].call("CLIENT", "UNPAUSE")
        assert [value_of(client.read_raw()) for _ in range(40)][3::4] == [[n, b"%d" % n] for n in range(1, 11)]


def count_up(front, keys, stop):
    with front.client() as client:
        rounds = 0
        while not stop.is_set():
            rounds += 1
            assert client.pipeline([("INCR", key) for key in keys]) == [rounds] * len(keys)
        return rounds


def check_order(client, keys, is_pipelined):
    """The keys are read against the order in which they are written, so no count can be below the one before it."""
    reads = [("GET", key) for key in reversed(keys)]
    counts = [int(value or 0) for value in (client.pipeline(reads) if is_pipelined else [client.call(*read) for read in reads])]
    assert counts == sorted(counts)


def test_no_client_sees_a_later_write_without_the_earlier_ones(nodes):
    """Each round has new keys, because keys that others wait for join no batch."""
    with nodes[0].client() as writer, nodes[1].client() as reader:
        for n in range(150):
            keys = alternating(f"order{n}", 12)
            writer.send(b"".join(encode(["INCR", key]) for key in keys))
            if n % 3 == 2:
                shown = set(reader.call("KEYS", f"order{n}:*"))
                assert shown == {key.encode() for key in keys[:len(shown)]}
            else:
                check_order(reader, keys, n % 3)
            assert [writer.read_raw() for _ in keys] == [b":1\r\n"] * len(keys)


def test_a_pipeline_without_pause_lets_others_use_its_keys(nodes):
    keys, stop = alternating("busy", 30), threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as pool, nodes[1].client() as reader:
        writer = pool.submit(count_up, nodes[0], keys, stop)
        try:
            for n in range(40):
                check_order(reader, keys, n % 2)
        finally:
            stop.set()
        writer.result()


def test_a_blocked_client_comes_before_the_rest_of_a_pipeline(nodes):
    *others, key = alternating("blocked", 12)[1:]
    with nodes[1].client() as waiter:
        waiter.send(encode(["BLPOP", key, 0]))
        until(lambda: "\nblocked_clients:1\r" in nodes[2].text("INFO", "clients"))
        assert nodes[0].client().pipeline([*[("GET", other) for other in others], ("RPUSH", key, "job"), ("LPOP", key)])[-2:] == [1, None]
        assert waiter.read_raw() == encode([key, "job"])


def test_errors_keep_their_places_and_stop_nothing(nodes):
    keys = alternating("errors", 12)[1:]
    nodes[2].call("CONFIG", "SET", "maxmemory", 1)
    try:
        replies = nodes[0].client().pipeline_raw([command for key in keys for command in (("INCR", key), ("LLEN", key))])
    finally:
        nodes[2].call("CONFIG", "SET", "maxmemory", 0)
    wanted = [[b":1", b"-WRONGTYPE"], [b"-OOM", b":0"], [b":1", b"-WRONGTYPE"]] * 4
    assert [reply.split()[0] for reply in replies] == [start for pair in wanted[:len(keys)] for start in pair]


def test_what_has_arrived_runs_and_leaves_no_claim(nodes):
    keys = alternating("closed", 90)
    with nodes[0].client() as client:
        client.send(b"".join(encode(["INCR", key]) for key in keys))
    until(lambda: nodes[1].call("GET", keys[-1]) == b"1")
    assert nodes[1].call("MGET", *keys) == [b"1"] * len(keys)
    until(lambda: is_idle(nodes))


def test_a_node_that_stands_still_keeps_no_key_of_the_others(nodes):
    keys = alternating("still", 12)[1:]
    with nodes[0].client() as client:
        nodes[2].signal(signal.SIGSTOP)
        try:
            client.send(b"".join(encode(["INCR", key]) for key in keys))
            assert client.read_raw() == b":1\r\n"
            assert [nodes[1].call("GET", key) for key in keys[::3]] == [b"1", None, None, None]
        finally:
            nodes[2].signal(signal.SIGCONT)
        assert [client.read_raw() for _ in keys[1:]] == [b":1\r\n"] * (len(keys) - 1)


def test_a_planned_failover_keeps_the_order_and_runs_each_write_once():
    keys, stop = alternating("failover", 60), threading.Event()
    with start_cluster(primaries=3, replicas=1, args=PROXY) as cluster, concurrent.futures.ThreadPoolExecutor(1) as pool:
        cluster.wait_ok()
        front, group = cluster.replicas_of(cluster.primaries[0])[0], groups_of(cluster)[2]
        set_mode(group, "sync")
        writer = pool.submit(count_up, front, keys, stop)
        try:
            for _ in range(2):
                replica = in_sync(group)[1]
                hand_over(replica)
                soon(lambda replica=replica: serving(group) is replica)
                check_order(front.client(), keys, False)
        finally:
            stop.set()
        rounds = writer.result()
        assert front.call("MGET", *keys) == [b"%d" % rounds] * len(keys)
