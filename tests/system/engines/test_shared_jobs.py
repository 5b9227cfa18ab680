"""Long reads of one vector set or graph run in slices, on any shard's thread, while their key is changed, replaced or deleted."""
import random
import select
import struct

import pytest

from moonlib.resp import encode, value_of
from moonlib.server import start_moon
from moonlib.together import client_of, together, until

ELEMENTS, DIM, READERS = 2500, 16, 4
SLOW_FILTER = " and ".join([".n >= 0"] * 100)


def blob(seed):
    r = random.Random(seed)
    return struct.pack(f"<{DIM}f", *[r.gauss(0, 1) for _ in range(DIM)])


def add(n, seed=None):
    return "VADD", "original", "FP32", blob(n if seed is None else seed), n, "NOQUANT", "M", 8, "EF", 30, "SETATTR", f'{{"n":{n}}}'


@pytest.fixture(scope="module", params=["all", "load"])
def node(request):
    with start_moon(shards=3, args=["--shard-threads", request.param]) as node, node.client() as c:
        c.pipeline([add(n) for n in range(ELEMENTS)])
        yield node


def beside(node, read, write, rounds):
    """Several clients each read `rounds` times while one writes. A reader may disconnect with a request unanswered."""
    reading = list(range(READERS))

    def reader(c):
        try:
            for n in range(rounds):
                read(c, n)
        finally:
            reading.pop()

    def writer(c):
        r = random.Random(1)
        for _ in range(500):
            if reading:
                write(c, r)
    together(*[client_of(node, reader) for _ in range(READERS)], client_of(node, writer))


def test_a_long_vsim_lets_writes_in_and_replies_what_is_there(node):
    with node.client() as c, node.client() as other:
        c.call("COPY", "original", "set", "REPLACE")
        for tries in range(100):
            assert tries < 99, "no write ever came between the slices"
            c.send(encode(["VSIM", "set", "FP32", blob(0), "COUNT", 2, "TRUTH", "FILTER", SLOW_FILTER]))
            is_under_way = until(lambda: b"blocked_clients:1" in other.call("INFO", "clients") or select.select([c.socket], [], [], 0)[0]) is True
            if is_under_way:
                other.call("VREM", "set", 0)
            reply = value_of(c.read_raw())
            if is_under_way and b"0" not in reply:
                break
            other.call("COPY", "original", "set", "REPLACE")
        assert reply == c.call("VSIM", "set", "FP32", blob(0), "COUNT", 2, "TRUTH")


def test_vsim_beside_changes_of_its_set(node):
    def read(c, n):
        options = ("TRUTH", "FILTER", ".n >= 0 and .n < 9999") if n == 20 else ("EF", 100, "FILTER", ".n % 2 == 0") if n % 4 == 3 else ("EF", 200)
        reply = c.call("VSIM", "original", "FP32", blob(2 * n), "COUNT", 5, "WITHSCORES", *options)
        assert len(set(reply[::2])) == 5 and [float(x) for x in reply[1::2]] == sorted(map(float, reply[1::2]), reverse=True)
        found.append(int(reply[0]) == 2 * n)
        assert len(c.call("VSIM", "set", "FP32", blob(n), "COUNT", 5, *options)) in (0, 5)
        if n % 10 == 0:
            with node.client() as leaves:
                leaves.send(encode(["VSIM", "original", "FP32", blob(n), *options]))

    def write(c, r):
        odd = 2 * r.randrange(ELEMENTS // 2) + 1
        c.pipeline([("VREM", "original", odd), add(odd, r.random())])
        if r.random() < 0.02:
            c.call(*r.choice([("COPY", "original", "set", "REPLACE"), ("UNLINK", "set")]))
    found = []
    beside(node, read, write, 40)
    assert sum(found) > 0.9 * len(found)


def test_reads_of_a_graph_keep_their_version(node):
    def create(c):
        c.pipeline([("MULTI",), ("DEL", "g"), ("GRAPH.QUERY", "g", "UNWIND range(0, 199) AS i CREATE (:A {id: i, n: 10})"), ("EXEC",)])
    query = "MATCH (a:A), (b:A) RETURN sum(a.n + b.n)"

    def read(c, n):
        assert c.call("GRAPH.QUERY" if n % 2 else "GRAPH.RO_QUERY", "g", query)[1] == [[200 * 200 * 20]]
        if n % 5 == 0:
            with node.client() as leaves:
                leaves.send(encode(["GRAPH.RO_QUERY", "g", query]))

    def write(c, r):
        c.call("GRAPH.QUERY", "g", f"MATCH (a:A {{id: {r.randrange(200)}}}), (b:A {{id: {r.randrange(200)}}}) SET a.n = a.n - 1 WITH b SET b.n = b.n + 1")
        if r.random() < 0.05:
            create(c)
    with node.client() as c:
        create(c)
    beside(node, read, write, 15)
