"""The agent gives tag rules to families of keys, and an import proposes them (docs/operating/tag-rules.md)."""
import contextlib
import itertools
import threading

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import ctl
from moonlib.released import PREVIOUS, released_binary
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from system.node.cluster.placement.test_moving import await_rules, change, listed

NUMBERS = itertools.count()


def transaction(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def job(prefix):
    """Writes to enough keys that some are on each node."""
    return transaction(*(("SADD", f"{prefix}{name}", 1) for name in "abcdef"))


def one_address(node):
    client = node.client()
    client.call("CLIENT", "CAPA", "proxy")
    return client


def events(node):
    return repr(node.call("CLUSTER", "EVENTS"))


def states(node):
    return {family[0].decode(): family[3].decode() for family in listed(node)["families"]}


def drive(node, requests, is_done):
    with one_address(node) as client:
        for _ in range(20000):
            client.pipeline(requests())
            if is_done():
                return
    pytest.fail(f"{listed(node)} {events(node)}")


@pytest.fixture(scope="module")
def cluster():
    with start_cluster(primaries=2, shards=2, places_keys=True, args=["--cluster-mode", "redirect", "--enable-debug-command", "yes"]) as started:
        assert listed(started.nodes[0])["agent"] == b"on"
        started.nodes[0].call("DEBUG", "FAMILY-WINDOW", 60)
        yield started


def test_a_queue_gets_a_rule_once_and_a_cache_or_a_data_set_none(cluster):
    front, other = cluster.nodes

    def requests():
        return [*(words for _ in range(5) for words in (
            *job("mail:"), *job(f"fresh:{next(NUMBERS)}"), *transaction(*(("SET", f"cache:{n}", 1) for n in range(6))),
            ("SUNION", *(f"read:{n}" for n in range(6))))), *job("late:") * 5 * is_lifted]

    is_lifted = False
    drive(front, requests, lambda: listed(front)["rules"])
    await_rules(cluster, [b"mail:"])
    assert other.call("SMEMBERS", "mail:a") == [b"1"] and states(front)["mail:"] == "it has a rule"
    assert "the agent wants the tag rule mail:: " in events(other) and "mail: is added, and 6 keys have moved" in events(other)
    change(other, "DEL", "mail:")
    is_lifted = True
    drive(front, requests, lambda: listed(front)["rules"])
    await_rules(cluster, [b"late:"])
    assert states(front)["mail:"] == "an operator has lifted such a rule" and "cache:" not in states(front)
    assert "are on several nodes, which took" in ctl("doctor", "-o", "json", "-p", front.port)[1]
    change(other, "DEL", "late:")


@pytest.mark.parametrize("prefix, reason", [("large:", "the family is large"), ("direct:", "cluster clients use its keys"),
                                            ("hot:", "its keys also get")])
def test_the_agent_leaves_alone(cluster, prefix, reason):
    front = cluster.nodes[0]
    with one_address(front) as client:
        if prefix == "large:":
            client.pipeline([("SETRANGE", f"large:{n}", 9 << 20, "x") for n in range(4)])

        def requests():
            if prefix == "direct:":
                for node in cluster.nodes:  # One of them answers MOVED.
                    with contextlib.suppress(ReplyError):
                        node.call("EXISTS", "direct:a")
            if prefix == "hot:" and listed(front)["phase"] == b"noting":
                return [("EXISTS", "hot:a")] * 5000
            return job(prefix) * 5

        drive(front, requests, lambda: f"rule {prefix} is" in events(front))
    assert f"the tag rule {prefix} is not added: {reason}" in events(front)
    await_rules(cluster, [])
    assert "has tried it" in states(front)[prefix]


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_the_agent_is_off_in_an_upgraded_cluster_until_the_operator_says_so():
    with start_cluster(primaries=3, binary=released_binary(PREVIOUS), places_keys=True, appendonly="yes",
                       args=["--enable-debug-command", "yes"]) as old:
        for node in old.nodes:
            node.stop()
            node.start(binary=None)
            old.wait_ok()
        front = old.nodes[0]
        soon(lambda: not front.error("CLUSTER", "UPGRADE", "FINISH"))
        old.add(binary=None)
        soon(lambda: all(node.info()["feature_level"] == "4" for node in old.nodes))
        old.wait_ok()
        front.call("DEBUG", "FAMILY-WINDOW", 60)
        drive(front, lambda: job("mail:") * 5, lambda: listed(front)["families"][0][1] > 2000)
        assert [listed(node)["agent"] for node in old.nodes] == [b"off"] * 4
        assert states(front) == {"mail:": "the agent is off"} and listed(front)["wanted"] == []
        old.nodes[1].call("CONFIG", "SET", "cluster-tag-rules-agent", "yes")
        drive(front, lambda: job("mail:") * 5, lambda: listed(front)["rules"])
        await_rules(old, [b"mail:"])


def test_an_import_proposes_rules(cluster):
    with start_moon() as source, source.client() as client:
        client.pipeline([("RPUSH", "idle:q:wait", 1), ("ZADD", "idle:q:done", 1, 1), ("SET", "idle:q:id", 1),
                         *((verb, f"user:{n}:{verb}", 1) for n in range(100) for verb in ("RPUSH", "SADD"))])
        ends = threading.Event()

        def work():
            while not ends.wait(0.01):
                client.pipeline([*transaction(("SADD", "queues", "a"), ("LPUSH", "queue:a", 1)), ("BRPOP", "cel", "cel\x06\x163", 0.001),
                                 ("EVAL", "redis.call('hset', 'app:job:1', 1, 1) redis.call('lpush', 'app:wait', 1)", 0),
                                 *transaction(("SET", "cache:1", 1), ("SET", "cache:2", 1))])

        worker = threading.Thread(target=work)
        worker.start()
        try:
            said = ctl("import", f"redis://127.0.0.1:{source.port}", "--dry-run", "--replace-live", "-p", cluster.nodes[0].port)[1]
        finally:
            ends.set()
            worker.join()
    assert sorted(line.split("'")[1] for line in said.splitlines() if "tag-rules add" in line) == ["app:", "cel", "idle:q:", "queue"], said
