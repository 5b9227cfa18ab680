import pytest

from cypher import Graph
from moonlib.server import start_moon


@pytest.fixture(name="node", scope="session")
def fixture_node():
    with start_moon(shards=1) as node:
        yield node


@pytest.fixture(name="g")
def fixture_g(node):
    with node.client(resp=3, timeout=100) as client:
        yield Graph(client)
        client.call("FLUSHALL")
