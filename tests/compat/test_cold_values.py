"""Runs the random commands of all families on a node that offloads every value to disk. Replies and data must equal redis-server's."""
import contextlib
import itertools

import pytest

import generators
from moonlib.offload import ALL_COLD, count
from moonlib.server import start_moon
from moonlib.setups import usually
from pair import Pair
from shrink import find_failures
from test_differential import SEED, lacks


@pytest.mark.timeout(600)
@pytest.mark.parametrize("shards, io, batch", usually((1, "epoll", 7), (2, None, 1), of=list(itertools.product((1, 2, 4), (None, "epoll"), (1, 7)))))
def test_same_replies_with_everything_cold(oracle, full, shards, io, batch):
    with contextlib.ExitStack() as nodes:
        def start():
            started = start_moon(shards=shards, io=io, args=ALL_COLD)
            nodes.callback(lambda: started.is_alive() and started.stop())
            return started

        node = start()
        names = list(generators.GENERATORS)
        commands = generators.draw_sequence(f"{SEED} cold {shards} {io} {batch}", 10_000 if full else 1200, names, exclude=lacks(node, names))
        pair = Pair(oracle, node, 2 + shards % 2, start_subject=start, batch=batch)
        failures = find_failures(pair, commands)
        pair.close()
        assert not failures, "\n\n".join(failures)
        assert count(node.client(), "loads") > 0
