"""In async mode too, nobody sees a part of a transaction that can still abort, and none outlives what it has read (docs/concepts/guarantees.md)."""
import os
import select
import signal

import pytest

from moonlib.across import PROXY, apart, is_idle, slot_of
from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, in_sync, serving
from moonlib.resp import encode
from moonlib.slots import shard_of
from moonlib.together import until
from system.node.cluster.across.test_faults import count_of, hold_at, stages

KEYS = apart()


@pytest.fixture(scope="module", name="cluster")
def fixture_cluster():
    """The long lease keeps a stopped replica in sync, and a held commit from lapsing."""
    with start_cluster(primaries=3, replicas=1, shards=2, appendonly="yes", args=[*PROXY, "--cluster-lease-time", 6000]) as cluster:
        cluster.groups = groups_of(cluster)
        cluster.front = cluster.add()
        cluster.settle()
        cluster.front.call("FT.CREATE", "idx", "PREFIX", 1, "key", "SCHEMA", "t", "TEXT")
        cluster.front.call("CONFIG", "SET", "notify-keyspace-events", "KA")
        yield cluster


@pytest.fixture(name="members")
def fixture_members(cluster):
    members = [in_sync(group) for group in cluster.groups]
    cluster.front.call("DEL", *KEYS)
    yield members
    cluster.front.call("DEBUG", "HOLD-COMMITS", "NONE")
    for _, replica in members:
        replica.signal(signal.SIGCONT)
    soon(lambda: is_idle(cluster.nodes))


def stop(node):
    node.signal(signal.SIGSTOP)
    os.waitid(os.P_PID, node.server.process.pid, os.WSTOPPED)


def sent(node, *commands):
    client = node.client()
    client.send(b"".join(map(encode, commands)))
    return client


def have_answers(*clients):
    return select.select([client.socket for client in clients], [], [], 0.3)[0]


@pytest.mark.parametrize("write, reads", [
    (("SET", "@", "v"), [("GET", "@"), ("EVAL", "return redis.call('GET', KEYS[1])", 1, "@"), ("MGET", *KEYS)]),
    (("HSET", "@", "t", "word"), [("FT.SEARCH", "idx", "word"), ("SCAN", 0, "MATCH", "{@}*")])])
def test_a_decision_stays_hidden_until_the_replica_has_it(cluster, members, write, reads):
    def on(key, words):
        return [word.replace("@", key) if isinstance(word, str) else word for word in words]

    writer = hold_at("DECIDE", cluster.front, [primary for primary, _ in members], [on(key, write) for key in KEYS])
    (home, replica, key), = ((*pair, key) for pair, key in zip(members, KEYS, strict=True) if stages(pair[0]) == ["open"])
    listener = home.client()
    listener.call("SUBSCRIBE", f"__keyspace@0__:{key}")
    stop(replica)
    cluster.front.call("DEBUG", "HOLD-COMMITS", "NONE")
    until(lambda: stages(home) == ["decided"])
    readers = [sent(home, on(key, words)) for words in reads if words[0] != "SCAN"]
    if reads[-1][0] == "SCAN":
        readers.append(home.client())
        readers[-1].call("CLIENT", "CAPA", "node")
        readers[-1].send(encode(["SCAN", 0]))
    assert not have_answers(writer, listener, *readers)
    replica.signal(signal.SIGCONT)
    assert all(not client.read_raw().startswith(b"-") for client in (writer, listener, *readers))


@pytest.mark.parametrize("fill, pop", [(("RPUSH", "x"), ("BLPOP", *KEYS, 0)), (("RPUSH", "x"), ("LMPOP", 3, *KEYS, "LEFT")),
                                       (("ZADD", 1, "x"), ("BZPOPMIN", *KEYS, 0)), (("ZADD", 1, "x"), ("ZMPOP", 3, *KEYS, "MIN"))])
def test_a_pop_from_its_first_key_waits_for_the_replica(cluster, members, fill, pop):
    cluster.front.call(fill[0], KEYS[0], *fill[1:])
    stop(members[0][1])
    client = sent(cluster.front, pop)
    until(lambda: stages(members[0][0]) == ["applied"])
    assert not have_answers(client)
    members[0][1].signal(signal.SIGCONT)
    assert b"x" in client.read_raw()


@pytest.mark.parametrize("read", ["GET", "WATCH", "FT.SEARCH"])
def test_a_decision_is_in_the_stream_of_each_shard_that_it_has_read(cluster, members, read):
    """A replica then applies it only after the writes that it depends on. The home is the only node that writes."""
    def offsets():
        return [int(text) for text in home.text("CLIENT", "TOKEN").split("-")[-2:]]

    home = members[0][0]
    guard = next(key for n in range(99) if shard_of(key := apart(f"guard{n}-")[0], 2) != shard_of(KEYS[0], 2))
    work = [("GET", KEYS[1]), ("SET", KEYS[0], 1)]
    commands = {"GET": [("MULTI",), ("GET", guard), *work, ("EXEC",)], "WATCH": [("WATCH", guard), ("MULTI",), *work, ("EXEC",)],
                "FT.SEARCH": [("TXN", "BEGIN"), ("FT.SEARCH", "idx", "word"), *work, ("TXN", "COMMIT")]}[read]
    soon(lambda: is_idle(cluster.nodes))
    before = offsets()
    with cluster.front.client() as client:
        assert client.pipeline(commands)[-1] in (b"OK", [None, b"OK"], [None, None, b"OK"])
    assert all(new > old for new, old in zip(offsets(), before, strict=True))


@pytest.mark.full
@pytest.mark.parametrize("change", [("SET", "new"), ("DEL",), ("APPEND", "er")])
def test_a_commit_does_not_outlive_the_value_that_it_watched(cluster, members, change):
    """The watched key is on another shard of the home than the written one, and only that shard's stream is stuck."""
    hold_at("DECIDE", cluster.front, [primary for primary, _ in members])
    at, = (i for i, (primary, _) in enumerate(members) if stages(primary) == ["open"])
    cluster.front.call("DEBUG", "HOLD-COMMITS", "NONE")
    count_of(cluster.front)
    home, replica = members[at]
    guard = next(key for n in range(99) if slot_of(key := apart(f"guard{n}-")[at]) // 32 % 2 != slot_of(KEYS[at]) // 32 % 2)
    with cluster.front.client() as client:
        client.pipeline([("DEL", *KEYS), ("SET", guard, "old"), ("WAIT", 1, 0)])
        stop(replica)
        home.call("SET", f"{{{guard}}}filler", bytes(8 << 20))
        home.call(change[0], guard, *change[1:])
        seen = client.pipeline([("WATCH", guard), ("GET", guard)])[1] or b"nothing"
        client.pipeline([("MULTI",), *(("SET", key, seen) for key in KEYS)])
        client.send(encode(["EXEC"]))
        until(lambda: stages(home) == ["decided"])
        home.kill()
        replica.signal(signal.SIGCONT)
        serving([replica])
        client.read_raw()
    now, *copies = soon(lambda: not cluster.front.error("MGET", guard, *KEYS) and cluster.front.call("MGET", guard, *KEYS))
    home.start()
    assert copies in ([None] * 3, [now or b"nothing"] * 3)


@pytest.mark.parametrize("step, outcome", [("VOTE", None), ("DECIDE", None), ("APPLY", b"1")])
def test_the_claims_of_a_silent_coordinator_lapse_for_those_who_wait(step, outcome):
    with start_cluster(primaries=3, args=PROXY) as cluster:
        front = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        hold_at(step, front, cluster.primaries)
        stop(front)
        readers = [sent(node, ("GET", key), ("CLUSTER", "TRANSACTIONS")) for node, key in zip(cluster.primaries, KEYS, strict=True)]
        ages = []
        while readers := [reader for reader in readers if not select.select([reader.socket], [], [], 0.05)[0]]:
            ages += [part[5] for node in cluster.primaries for part in node.call("CLUSTER", "TRANSACTIONS") if part[7] > 0]
        assert max(ages, default=0) < 5000, "only a part that nobody waits for may stay for six seconds"
        assert cluster.primaries[0].call("MGET", *KEYS) == [outcome] * 3
        front.signal(signal.SIGCONT)
