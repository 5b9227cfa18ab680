"""A node that is short of memory still delivers the reply of a write that has run, unless its client has stopped reading."""
import contextlib
import functools
import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.across import keys_on
from moonlib.container import peak_bytes
from moonlib.psync import follow
from moonlib.resp import Disconnected, encode
from moonlib.server import start_process
from moonlib.together import let_pass, together, until
from moonlib.workspaces import Workspace

from .test_reclaim import LIMIT, start, store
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


def test_unread_replies_of_writes_give_way_to_a_neighbours_data():
    with start() as node:
        neighbour, *tenants = [Workspace(node, "BYTES", quota) for quota in ["120mb", *["1mb"] * 6]]
        deaf = [tenant.client() for tenant in tenants * 6]
        for c in deaf[:len(tenants)]:
            c.call("SET", "k", bytes(500_000))
        for c in deaf:
            c.send(encode(("GETEX", "k")))
        let_pass(2.1, "memory counts as lasting after two whole seconds")
        assert not store(neighbour.client(timeout=60), 114) and peak_bytes(node) < LIMIT


@contextlib.contextmanager
def slow_readers(node, *command):
    """Up to sixteen clients of four workspaces each get a list of 3 MB, and read 160 KB of it each second."""
    tenants, ends = [Workspace(node, "BYTES", "4mb") for _ in range(4)], threading.Event()

    def read(c):
        with c, contextlib.suppress(ConnectionError):
            while not ends.wait(0.1) and c.socket.recv(16384)[:1] not in b"-":
                continue

    with ThreadPoolExecutor(16) as pool, contextlib.ExitStack() as ending:
        ending.callback(ends.set)
        for tenant in tenants * 4:
            tenant.admin.pipeline([("DEL", tenant.prefix + b"l"), *[("RPUSH", tenant.prefix + b"l", bytes(100_000))] * 30])
            c = tenant.client()
            c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
            c.send(encode(command))
            assert select.select([c.socket], [], [], 30)[0]
            pool.submit(read, c)
        yield


def test_slowly_read_replies_give_way_to_a_neighbours_data():
    with start() as node:
        neighbour = Workspace(node, "BYTES", "108mb")
        with slow_readers(node, "LRANGE", "l", 0, -1):
            assert not store(neighbour.client(timeout=60), 100)


def test_a_replica_stops_in_time_for_slow_readers_of_pops():
    with start() as old, start_process(shards=2) as new:
        neighbour, admin = Workspace(old, "BYTES", "112mb"), new.client()
        follow(admin, old.port)
        with slow_readers(old, "LPOP", "l", 30):
            neighbour.admin.call("FAILOVER")
            until(lambda: admin.call("ROLE")[0] == b"master" and admin.call("WAIT", 1, 100) == 1)
            admin.pipeline([("SET", neighbour.prefix + b"%d" % key, bytes(2_000_000)) for key in range(55)])
            until(lambda: "no memory left" in old.log_tail())
        until(lambda: admin.call("WAIT", 1, 1000) == 1)
        assert peak_bytes(old) < LIMIT * 31 // 32
