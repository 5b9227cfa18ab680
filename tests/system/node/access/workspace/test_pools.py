"""The pools of many tenants send more than a nearly full node can hold, and reconnect when they are closed."""
import selectors
import socket
import threading

import pytest

from moonlib.container import peak_bytes
from moonlib.resp import encode
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_reclaim import LIMIT, MIB, start, store


def flood(tenants, size, commands, ends):
    """Each connection logs in, and then repeats the commands and reads the replies."""
    payload, selector = memoryview(b"".join(map(encode, commands))), selectors.DefaultSelector()

    def connect(tenant):
        s = socket.create_connection(("127.0.0.1", tenant.server.port))
        s.sendall(encode(("WS", "AUTH", tenant.id)))
        s.setblocking(False)
        selector.register(s, selectors.EVENT_READ, (tenant, 0))

    for tenant in tenants * size:
        connect(tenant)
    while not ends.is_set():
        for (s, _, _, (tenant, sent)), events in selector.select(0.1):
            try:
                is_open = not events & selectors.EVENT_READ or s.recv(1 << 18)
                more = s.send(payload[sent:]) if events & selectors.EVENT_WRITE else 0
                selector.modify(s, selectors.EVENT_READ | selectors.EVENT_WRITE, (tenant, (sent + more) % len(payload)))
            except ConnectionError:
                is_open = False
            if not is_open:
                selector.unregister(s).fileobj.close()
                connect(tenant)
    for key in list(selector.get_map().values()):
        key.fileobj.close()


@pytest.mark.full
@pytest.mark.parametrize(("count", "size", "commands"), [(100, 4, [("DEL", *"abcd" * 8000)]), (50, 10, [("SET", i % 20, bytes(2000)) for i in range(100)])],
                         ids=["many keys", "pipelines"])
def test_the_node_and_a_modest_neighbour_go_on(count, size, commands):
    with start() as node:
        neighbour, ends = Workspace(node, "SPREAD", "BYTES", "102mb").client(), threading.Event()
        assert not store(neighbour, 96)
        tenants = [Workspace(node, "SPREAD", "BYTES", 20 * MIB // count) for _ in range(count)]

        def write():
            try:
                for _ in range(40):
                    let_pass(0.1, "the neighbour is modest")
                    assert neighbour.pipeline([("SET", i, bytes(4000)) for i in range(20)]) == [b"OK"] * 20
            finally:
                ends.set()

        together(write, lambda: flood(tenants, size, commands, ends))
        assert peak_bytes(node) < LIMIT
