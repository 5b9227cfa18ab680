"""A tenant that keeps replacing its data at a full quota, by ever larger items, leaves a neighbour the room that the neighbour's quota promises."""
import collections
import contextlib
import functools
import itertools

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

MIB = 1 << 20
LIMIT = 160 * MIB
SIZES = [1000, 1300, 1700, 2200, 2800, 3400, 4500, 5500, 6800, 9000, 11_000, 13_000]
KEPT = 15  # One of so many items is never deleted.

# `add` and `remove` give the commands for the item with a number and a text, which begins with that number.
# With `lags`, background indexing is slower than the writes, which would overshoot the quota unless they waited for it.
Kind = collections.namedtuple("Kind", "add remove setup lags", defaults=[(), False])
GROUP = [("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM")]


def delete_key(i, _):
    return [("DEL", f"k{i}")]


def in_graph(query):
    return Kind(lambda i, text: [("GRAPH.QUERY", f"k{i}", query.replace("NAME", f"`{text}`"))], delete_key)


def in_index(*field, value=lambda i, text: text):
    return Kind(lambda i, text: [("HSET", f"k{i}", "f", value(i, text))], delete_key, [("FT.CREATE", "index", "SCHEMA", "f", *field)])


def in_graph_index(value):
    setup = [("GRAPH.QUERY", "g", f"CREATE {index} FOR (a:N) ON (a.{key})") for index, key in (("INDEX", "i"), ("FULLTEXT INDEX", "t"))]
    return Kind(lambda i, text: [("GRAPH.QUERY", "g", f"CYPHER i={i} t='{value(i, text)}' CREATE (:N {{i: $i, t: $t}})")],
                lambda i, _: [("GRAPH.QUERY", "g", f"CYPHER i={i} MATCH (a:N {{i: $i}}) DELETE a")], setup)


def long_words(i, text):
    return " ".join(f"{i}x{n}".ljust(len(text) // 110, "n") + "ing" for n in range(8))


def repeated_word(i, text):
    return f"{chr(0x430 + i % 32)}{chr(0x430 + i // 32 % 32)}{i // 1024} " * (len(text) // 7)


def polygon(_, text):
    return f"POLYGON((0 0, {''.join(f'{n} {n * n}, ' for n in range(1, len(text) // 32))}0 0))"


MOVED = {
    "labels of series": Kind(lambda i, text: [("TS.CREATE", f"k{i}", "LABELS", "a", text)], delete_key),
    "many labels": Kind(lambda i, text: [("TS.CREATE", f"k{i}", "LABELS", *[word for n in range(len(text) // 32) for word in (n, 1)])], delete_key),
    "keys of series": Kind(lambda _, text: [("TS.CREATE", text)], lambda _, text: [("DEL", text)]),
    "groups": Kind(lambda _, text: [("XGROUP", "CREATE", "s", text, 0)], lambda _, text: [("XGROUP", "DESTROY", "s", text)], GROUP),
    "consumers": Kind(lambda i, text: [("XADD", "s", i + 1, "f", 1), ("XREADGROUP", "GROUP", "g", text, "STREAMS", "s", ">")],
                      lambda i, text: [("XGROUP", "DELCONSUMER", "s", "g", text), ("XDEL", "s", i + 1)], GROUP),
    "producers": Kind(lambda i, text: [("XADD", f"k{i}", "IDMP", text, text, "*", "f", 1)], delete_key),
    "labels of graphs": in_graph("CREATE (:NAME)"),
    "property names": in_graph("CREATE ({NAME: 1})"),
    "relation types": in_graph("CREATE ()-[:NAME]->()"),
    "keys of queues": Kind(lambda _, text: [("MQ", "CREATE", text)], lambda _, text: [("DEL", text)]),
    "top-k lists": Kind(lambda i, text: [("TOPK.RESERVE", f"k{i}", 1), ("TOPK.ADD", f"k{i}", text)], delete_key),
    "triggers": Kind(lambda i, text: [("MQ", "CREATE", f"k{i}"), ("MQ", "TRIGGER", f"k{i}", text)], delete_key),
    "tags": in_index("TAG"),
    "sortable tags": in_index("TAG", "SORTABLE", value=lambda i, text: text_of((i // 2, len(text)))),
    "keys of documents": Kind(lambda _, text: [("HSET", text, "f", 1)], lambda _, text: [("DEL", text)], in_index("NUMERIC").setup),
    "terms": in_index("TEXT", value=long_words)._replace(lags=True),
    "postings": in_index("TEXT", value=repeated_word)._replace(lags=True),
    "shapes": in_index("GEOSHAPE", "FLAT", value=polygon),
    "texts of graphs": in_graph_index(lambda _, text: text),
    "terms of graphs": in_graph_index(long_words)._replace(lags=True),
}
QUICK = ("labels of series", "tags", "texts of graphs")


def cases(kinds):
    return [pytest.param(kind, id=name, marks=() if name in QUICK else pytest.mark.full) for name, kind in kinds.items()]


def text_of(item):
    return f"{item[0]}x".ljust(item[1], "n")


def refusals(client, commands):
    """Returns the errors of a lack of room. There must be no others."""
    errors = [reply for reply in client.pipeline_raw(commands) if reply.startswith(b"-")]
    assert not errors or b"quota" in errors[0] or errors[0].startswith(b"-OOM"), errors[0]
    return errors


def await_indexing(client):
    """The graph's shard does background work between two requests."""
    for index in client.call("FT._LIST"):
        client.call("FT.COMPACT", index)
    until(lambda: len({client.call_raw("GRAPH.MEMORY", "USAGE", "g") for _ in range(4)}) == 1, pause=0)


def turn_over(tenant, kind):
    """Fills the quota with items of each size in turn. They take the place of older ones item by item, so the workspace shrinks only
    after a refusal. Returns the refusals."""
    client, numbers, old, errors, all_errors = tenant.client(), itertools.count(), collections.deque(), [], []
    client.pipeline([("PING",), *kind.setup])
    for size in SIZES:
        new = []
        while not (is_full := errors or tenant.info()["bytes"] >= 31 * MIB) or old:
            commands, owed = [], 0
            for item in [(next(numbers), size) for _ in range(200_000 // size)]:
                owed += size if is_full else 0
                while old and owed > 0:
                    owed -= old[0][1] * 0.9
                    commands += kind.remove(old[0][0], text_of(old.popleft()))
                commands += kind.add(item[0], text_of(item))
                new += [item] if item[0] % KEPT else []
            errors = refusals(client, commands)
            all_errors += errors[:1]
            if kind.lags:
                await_indexing(client)
        old.extend(new)
    return all_errors


def stores(client, megabytes):
    return all(set(client.pipeline_raw([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)])) == {b"+OK\r\n"} for i in range(megabytes))


def start(*args):
    return start_process(shards=2, args=["--maxmemory", "128mb", "--workspace-time-share", 100, *args], prefix=in_container(LIMIT))


@contextlib.contextmanager
def beside_a_neighbour(megabytes):
    """Gives a tenant. Afterwards its neighbour must be able to store so much, once compaction has caught up."""
    with start("--enable-debug-command", "yes") as node:
        tenant, neighbour = Workspace(node, "BYTES", "32mb"), Workspace(node, "BYTES", "88mb").client()
        yield tenant
        until(lambda: stores(neighbour, megabytes), pause=0.2)
        assert peak_bytes(node) < LIMIT
        assert tenant.admin.call("DEBUG", "CHECK") == b"OK"


@pytest.mark.parametrize("kind", cases(MOVED))
def test_the_holes_of_steady_turnover_are_closed(kind):
    with beside_a_neighbour(85) as tenant:
        assert not turn_over(tenant, kind)


@pytest.mark.full
def test_the_holes_of_expired_history_are_closed():
    """History of two lifetimes shares its pages."""
    with beside_a_neighbour(85) as tenant:
        client, numbers = tenant.client(), itertools.count()
        client.pipeline([("TEMPORAL.RETAIN", "long", 10**9), ("TEMPORAL.RETAIN", "short", 1000)])

        def writes(size):
            return not refusals(client, [("SET", "short" if next(numbers) % KEPT else "long", bytes(size)) for _ in range(2 * KEPT)])

        for size in SIZES:
            for _ in range(24 * MIB // size // (2 * KEPT)):
                until(functools.partial(writes, size), pause=0.05)
