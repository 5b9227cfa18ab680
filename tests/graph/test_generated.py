"""Random queries give the rows that nested loops give, with and without indexes and optimizer."""
import copy
import random

import pytest

from evaluate import TooLarge, sort_key
from generate import KEYS, LABELS, TYPES, Query, random_graph
from moonlib.resp import ReplyError
from moonlib.setups import FULL

MODES = [(), ("--no-indexes",), ("--no-optimizer",), ("--no-indexes", "--no-optimizer")]


def comparable(rows, ordered):
    return (list if ordered else sorted)([sort_key(value) for value in row] for row in rows)


@pytest.mark.parametrize("seed", range(400 if FULL else 10))
def test_queries_equal_nested_loops(g, seed):
    rng = random.Random(seed)
    model, create = random_graph(rng)
    indexed = [f"(it:{label})" for label in LABELS] + [f"()-[it:{kind}]-()" for kind in TYPES]
    history = [create] + [f"CREATE INDEX FOR {what} ON (it.{key})" for what in indexed for key in [*KEYS, "id"] if rng.random() < 0.7]
    rng.shuffle(history)
    for statement in history:
        g.rows(statement)
    with_rows = 0
    for _ in range(60):
        writes = rng.random() < 0.15
        try:
            query = Query(rng, copy.deepcopy(model) if writes else model)
            if writes:
                query.write()
            wanted = comparable(query.finish(), query.ordered)
        except TooLarge:
            continue
        for mode in [rng.choice(MODES)] if writes else MODES:
            try:
                got = comparable(g.rows(query.text, *mode, **query.parameters), query.ordered)
            except ReplyError as error:
                got = error
            assert got == wanted, f"{query.text} {query.parameters} {mode}\nafter {history}"
        model, with_rows = query.model, with_rows + bool(wanted)
        history += [(query.text, query.parameters)] * writes
    assert with_rows >= 10
