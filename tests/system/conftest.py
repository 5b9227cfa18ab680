"""Fixtures for the system tests. `nodes.get(shards, io)` returns a node that many tests share, emptied before each test. A test that
changes settings or stops a node starts its own with moonlib's start_moon()."""
import pytest

from moonlib.pair import DEBUG, Pair
from moonlib.server import StartFailed, start_moon
from moonlib.setups import FULL, IOS


class Nodes:
    def __init__(self):
        self.running = {}
        self.refused = {}  # This maps a refused backend to the reason.

    def get(self, shards, io):
        key = (shards, io)
        node = self.running.get(key)
        if node is not None and node.is_alive():
            with node.client() as c:
                c.call("FLUSHALL")
            return node
        if io in self.refused:
            pytest.skip(self.refused[io])
        try:
            self.running[key] = start_moon(shards=shards, io=io, args=["--enable-debug-command", "yes"])
        except StartFailed as error:
            if io != "uring" or "no way to do input and output" not in str(error):
                raise
            self.refused[io] = "the kernel refuses io_uring"
            pytest.skip(self.refused[io])
        return self.running[key]

    def stop(self):
        for node in self.running.values():
            node.stop()


@pytest.fixture(scope="module")
def nodes():
    pool = Nodes()
    yield pool
    pool.stop()


# The usual run uses one I/O backend, because the interaction of commands on two shards does not depend on it.
@pytest.fixture(name="pair", params=IOS if FULL else IOS[1:])
def fixture_pair(request):
    with start_moon(shards=2, io=request.param, args=DEBUG) as node:
        pair = Pair(node)
        yield pair
        pair.close()
