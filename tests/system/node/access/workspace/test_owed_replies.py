"""A node that is short of memory still delivers the reply of a write that has run, unless its client has stopped reading."""
import contextlib
import functools
import select
import socket

import pytest

from moonlib.across import keys_on
from moonlib.resp import Disconnected, encode
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace

from .test_small_node import start
from .test_uneven import uneven

pytestmark = pytest.mark.full
COUNT = 20
FORMS = {
    "MULTI": lambda key: [("MULTI",), ("LPOP", key, COUNT), ("EXEC",)],
    "script": lambda key: [("EVAL", "return redis.call('LPOP', KEYS[1], ARGV[1])", 1, key, COUNT)],
    "pipeline": lambda key: [("LPOP", key, COUNT), ("LLEN", key)],
    "MULTI that publishes": lambda key: [("MULTI",), ("LPOP", key, COUNT), ("PUBLISH", "c", "m"), ("EXEC",)],
}


def check_pops(form, lists_each, size, pause):
    """The clients are on the full node, and their lists on the other."""
    with uneven(0, megabytes=118, appendonly="yes") as (front, owner):
        element, tenants = b"x" * size, [Workspace(front, "SPREAD", "BYTES", "6mb") for _ in range(20)]
        lists = [(tenant.client(timeout=60), there, key) for tenant in tenants for there in [tenant.client(owner)] for key in keys_on(tenant, 1, lists_each)]
        for _, there, key in lists:
            there.call("RPUSH", key, *[element] * COUNT)
        for c, _, key in lists:
            c.send(b"".join(map(encode, form(key))))
        let_pass(pause, "the node takes memory back before the clients read")
        received = []

        def read(c, key):
            with contextlib.suppress(Disconnected):
                for _ in form(key):
                    received.append(c.read_raw().count(element))

        together(*(functools.partial(read, c, key) for c, _, key in lists))
        # The owner may have closed idle connections of the workspaces too.
        admin = owner.client()
        left = [admin.call("LLEN", key) for key in admin.call("KEYS", "*") if key.startswith(tuple(tenant.prefix for tenant in tenants))]
        assert sum(received) + sum(left) == COUNT * len(lists)


@pytest.mark.parametrize("form", FORMS)
def test_a_client_that_pauses_loses_no_forwarded_pop(form):
    check_pops(FORMS[form], 2, 100_000, 4)


def test_the_pops_of_large_pools_wait_on_their_owner():
    check_pops(lambda key: [("LPOP", key)] * COUNT, 12, 15_000, 2)


def test_a_full_owner_is_not_reported_lost_to_scripts_that_publish():
    with uneven(1, megabytes=118, appendonly="yes") as (front, _):
        tenants = [Workspace(front, "SPREAD", "BYTES", "1mb") for _ in range(20)]
        script = "for i = 1, 100 do redis.call('PUBLISH', 'c', ARGV[1]) end return redis.call('INCR', KEYS[1])"

        def run(c, key):
            replies = c.pipeline_raw([("EVAL", script, 1, key, bytes(5000))] * 12)
            counts = [reply for reply in replies if not reply.startswith(b"-OOM")]
            assert counts == [b":%d\r\n" % (i + 1) for i in range(len(counts))]

        pools = [(tenant.client(timeout=90), key) for tenant in tenants for key in keys_on(tenant, 1, 8)]
        for c, key in pools:
            c.call("EXISTS", key)
        together(*(functools.partial(run, *each) for each in pools))


def test_a_half_closed_client_gets_its_pop_although_its_next_request_is_paused():
    with start() as node:
        tenant, elements = Workspace(node, "BYTES", "16mb"), [bytes(200_000)] * 30
        c = tenant.client()
        c.call("RPUSH", "l", *elements)
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
        c.send(encode(("LPOP", "l", 30)))
        assert select.select([c.socket], [], [], 30)[0]
        tenant.admin.call("CLIENT", "PAUSE", 60_000, "WRITE")
        c.send(encode(("SET", "k", 1)))
        c.socket.shutdown(socket.SHUT_WR)
        let_pass(0.2, "the node sees the end of the input")
        assert c.read_raw() == encode(elements) and c.socket.recv(1) == b""
