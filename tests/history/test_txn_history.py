"""Clients run TXNs over lists and all engines while the node is killed. The lists reveal the order of the transactions, which must be
strictly serializable. Each transaction's marker must be in every engine or in none, both for readers and after the restart."""
import contextlib
import random
import time

import pytest

import graph
from linear import Op
from model import Exec
from moonlib.planted import fixture_plant  # noqa: F401
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import together, until

LISTS = [b"list:%d" % i for i in range(6)]
CLIENTS = 4
INDEX = "FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split()
ALL = ("NOCONTENT", "LIMIT", 0, 10000)


def marking(who, mark):
    """Returns the commands that write a marker to every engine. Two clients share a graph and a vector set, so that
    their commits make each other's commands run again."""
    who //= 2
    return [("HSET", mark, "t", "word", "v", "abcd"), ("VADD", f"vectors:{who}", "VALUES", 2, 1, 2, mark),
            ("GRAPH.ADDNODE", f"graph:{who}", "N", "mark", mark), ("MQ", "PUBLISH", "queue", "mark", mark)]


def marks(client):
    """Reads the markers in one TXN and checks that all engines have the same ones. Returns None after a conflict."""
    _, messages, keys, text, near, *own, outcome = client.pipeline([
        ("TXN", "BEGIN"), ("MQ", "PEEK", "queue", "COUNT", 10000), ("KEYS", "doc:*"), ("FT.SEARCH", "docs", "word", *ALL),
        ("FT.SEARCH", "docs", "*=>[KNN 10000 @v $v]", "PARAMS", 2, "v", "abcd", *ALL, "DIALECT", 2),
        *[("VRANGE", f"vectors:{who}", "-", "+", 10000) for who in range(CLIENTS)],
        *[("GRAPH.RO_QUERY", f"graph:{who}", "MATCH (n) RETURN n.mark") for who in range(CLIENTS)], ("TXN", "COMMIT")])
    if not has_committed(outcome):
        return None
    vectors, nodes = [mark for some in own[:CLIENTS] for mark in some], [row[0] for reply in own[CLIENTS:] for row in reply[1]]
    assert sorted(keys) == sorted(text[1:]) == sorted(near[1:]) == sorted(vectors) == sorted(nodes) == sorted(body[1] for _, body in messages)
    return set(keys)


def search_inside(client, mark):
    """A search inside MULTI runs at its position there, whatever commits meanwhile. Inside a TXN it sees that TXN's own writes."""
    write, search = ("HSET", mark, "t", "word", "v", "abcd"), ("FT.SEARCH", "docs", "word", *ALL)
    before, _, keys, during, _ = client.pipeline([("MULTI",), search, write, ("KEYS", "doc:*"), search, ("DEL", mark), ("EXEC",)])[-1]
    assert sorted(keys) == sorted(during[1:]) == sorted([mark, *before[1:]])
    assert mark in client.pipeline([("TXN", "BEGIN"), write, search, ("TXN", "ABORT")])[2]


def has_committed(outcome):
    assert outcome == b"OK" or str(outcome).startswith("TXNCONFLICT"), outcome
    return outcome == b"OK"


def transact(client, who, rng, ops):
    mark = b"doc:%d" % rng.getrandbits(60)
    commands = tuple([("LRANGE", key, b"0", b"-1") for key in rng.sample(LISTS, 2)] +
                     [("RPUSH", key, mark) for key in rng.sample(LISTS, rng.randint(1, 2))])
    sent = time.monotonic_ns()
    replies = client.pipeline([("TXN", "BEGIN"), *commands, *marking(who, mark)])[1:]
    if rng.random() < 0.1 or any(isinstance(reply, ReplyError) and not has_committed(reply) for reply in replies):
        client.call("TXN", "ABORT")
        return
    try:
        outcome, = client.pipeline([("TXN", "COMMIT")])
    except Disconnected:
        ops.append(Op(who, sent, None, Exec((), commands), None))
        raise
    if has_committed(outcome):
        ops.append(Op(who, sent, time.monotonic_ns(), Exec((), commands), replies[:len(commands)]))


def lap(node, number, ops):
    """Runs one lap, which ends with SIGKILL once enough has been committed."""
    wanted, ended = len(ops) + 50, []

    def work(who, client):
        rng = random.Random(number * CLIENTS + who)
        try:
            with contextlib.suppress(Disconnected):
                while True:
                    transact(client, who, rng, ops)
                    if rng.random() < 0.05:
                        marks(client)
                        search_inside(client, b"doc:passing:%d" % who)
        finally:
            ended.append(who)

    def kill():
        try:
            until(lambda: len(ops) >= wanted or ended, seconds=300)
            assert not ended
        finally:
            node.signal(9)

    clients = [node.client(timeout=120) for _ in range(CLIENTS)]
    together(kill, *(lambda who=who: work(who, clients[who]) for who in range(CLIENTS)))
    node.kill()


def judge(folder, laps):
    """Returns the anomaly, or None."""
    ops = []
    for number in range(laps + 1):
        args = ["--appendfsync", "always" if number % 3 == 1 else "everysec"]
        with start_moon(shards=(3, 2, 4, 1)[number % 4], folder=str(folder), appendonly="yes", args=args) as node:
            client = node.client(timeout=120)
            if number == 0:
                client.pipeline([INDEX, ("MQ", "CREATE", "queue"), *[("GRAPH.CREATE", f"graph:{who}") for who in range(CLIENTS)]])
            until(lambda client=client: int((fields := client.call("FT.INFO", "docs"))[fields.index(b"indexing") + 1]) == 0)
            final = {key: tuple(items) for key in LISTS if (items := client.call("LRANGE", key, 0, -1))}
            assert marks(client) == {mark for items in final.values() for mark in items} <= {op.command.commands[-1][2] for op in ops}
            if number < laps:
                lap(node, number, ops)
    for op in ops:
        assert len({words[2] in final.get(words[1], ()) for words in op.command.commands[2:]}) == 1
    return graph.check("append", LISTS, {}, ops, final)


def test_transactions_are_strictly_serializable_and_whole(tmp_path):
    assert judge(tmp_path, 12 if FULL else 3) is None


@pytest.mark.full
def test_a_commit_that_does_not_validate_is_found(tmp_path, plant):
    plant("watch-unchecked")
    with pytest.raises(AssertionError):
        assert judge(tmp_path, 3) is None
