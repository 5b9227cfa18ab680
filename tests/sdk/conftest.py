"""The fixture `client` is this checkout's Python SDK on an empty node, in each configuration that changes how replies arrive."""
import asyncio
import sys

import pytest

from moonlib.packages import PYTHON_SDK, url_of
from moonlib.server import start_moon

sys.path.insert(0, str(PYTHON_SDK))
from moondb import AsyncMoonClient, MoonClient  # noqa: E402


class Awaited:
    """Wraps the asyncio client so that every call runs to completion. One test can then cover both clients."""

    def __init__(self, target, loop):
        self._target, self._loop = target, loop

    def __getattr__(self, name):
        return Awaited(getattr(self._target, name), self._loop)

    def __call__(self, *args, **kwargs):
        return self._loop.run_until_complete(self._target(*args, **kwargs))


@pytest.fixture(name="shared_node", scope="session")
def fixture_shared_node():
    with start_moon(shards=2, appendonly="yes", args=["--appendfsync", "no"]) as node:
        yield node


@pytest.fixture(name="node")
def fixture_node(shared_node):
    with MoonClient.from_url(url_of(shared_node), socket_timeout=100) as client:
        for index in client.vector.list_indexes():
            client.vector.drop_index(index)
        client.flushall()
    return shared_node


@pytest.fixture(name="client", params=["resp2-bytes", "resp3-text", "async-resp2-text", "async-resp3-bytes"])
def fixture_client(request, node):
    options = {"protocol": 3 if "resp3" in request.param else 2, "decode_responses": "text" in request.param, "socket_timeout": 100}
    if "async" in request.param:
        loop = asyncio.new_event_loop()
        client = Awaited(AsyncMoonClient.from_url(url_of(node), **options), loop)
        yield client
        client.aclose()
        loop.close()
    else:
        with MoonClient.from_url(url_of(node), **options) as client:
            yield client
