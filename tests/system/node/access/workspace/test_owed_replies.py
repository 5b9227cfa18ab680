"""A node that is short of memory still delivers the reply of a write that has run, unless its client has stopped reading."""
import contextlib
import functools
import os
import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from moonlib.across import keys_on
from moonlib.certs import Certificates
from moonlib.container import in_container, peak_bytes
from moonlib.psync import follow
from moonlib.resp import Client, Disconnected, encode
from moonlib.server import free_port, start_process
from moonlib.together import let_pass, together, until
from moonlib.workspaces import Workspace

from .test_reclaim import LIMIT, SETTINGS, start, store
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


def test_a_closed_connection_frees_the_reply_that_its_half_closed_client_does_not_read():
    with start() as node:
        tenant, descriptors = Workspace(node, "BYTES", "4mb"), Path(f"/proc/{node.pid}/fd")
        c = tenant.client()
        c.call("SET", "k", bytes(900_000))
        count = len(list(descriptors.iterdir()))
        c.send(encode(("GET", "k")) + encode(("BLPOP", "l", 0)))
        let_pass(0.2, "the send gets stuck")
        c.socket.shutdown(socket.SHUT_WR)
        until(lambda: len(list(descriptors.iterdir())) < count, seconds=10)


@contextlib.contextmanager
def slow_readers(node, *command, connect=Workspace.client, owner=None, count=4):
    """Sixteen clients of `count` workspaces get a list of 3 MB, and read 160 KB of it each second. After the
    block they read the rest, and the list that it yields says which of them have got every byte."""
    tenants, ends, are_whole = [Workspace(node, "SPREAD", "BYTES", "4mb") for _ in range(count)], threading.Event(), []

    def read(c, expected):
        received = bytearray()
        with c, contextlib.suppress(OSError):
            while len(received) < len(expected) and not received.startswith(b"-OOM") and (more := c.socket.recv(16384)):
                received += more
                ends.wait(len(more) / 160_000)
        if not received.startswith(b"-OOM"):
            are_whole.append(received == expected)

    with ThreadPoolExecutor(16) as pool, contextlib.ExitStack() as ending:
        ending.callback(ends.set)
        for tenant, c in [(tenant, connect(tenant)) for tenant in tenants * (16 // count)]:
            key, elements = keys_on(tenant, 1)[0].encode(), [os.urandom(100_000) for _ in range(30)]
            with (owner or node).client() as admin:
                admin.pipeline([("DEL", tenant.prefix + key), *[("RPUSH", tenant.prefix + key, element) for element in elements]])
            c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32768)
            c.send(encode((command[0], key, *command[1:])))
            assert select.select([c.socket], [], [], 30)[0]
            pool.submit(read, c, encode(elements))
        yield are_whole


def spill_files(node):
    return [link for link in Path(f"/proc/{node.pid}/fd").iterdir() if "/spill-" in os.path.realpath(link)]


def test_slowly_read_replies_give_way_to_a_neighbours_data():
    with start() as node:
        neighbour = Workspace(node, "BYTES", "108mb")
        with slow_readers(node, "LRANGE", 0, -1):
            assert not store(neighbour.client(timeout=60), 100)


@pytest.mark.parametrize("command", [("LPOP", 30), ("LRANGE", 0, -1)], ids=lambda command: command[0])
def test_slowly_read_replies_give_way_to_a_neighbours_large_requests(command):
    with start() as node:
        neighbour = Workspace(node, "BYTES", "100mb").client(timeout=60)
        with slow_readers(node, *command) as are_whole:
            assert [neighbour.call("SET", key, bytes(6_000_000)) for key in range(10)] == [b"OK"] * 10
        assert len(are_whole) >= 8 and all(are_whole)


def test_slow_reads_give_way_to_large_requests_without_a_disk_too():
    with start_process(shards=2, args=SETTINGS, prefix=["prlimit", "--fsize=1000000", *in_container(LIMIT)]) as node:
        neighbour = Workspace(node, "BYTES", "100mb").client(timeout=60)
        with slow_readers(node, "LRANGE", 0, -1):
            assert [neighbour.call("SET", key, bytes(6_000_000)) for key in range(10)] == [b"OK"] * 10


def test_a_large_request_is_served_beside_neighbours_that_need_not_give_way():
    with start() as node:
        neighbour, *tenants = [Workspace(node, "BYTES", quota) for quota in ["70mb", *["14mb"] * 4]]
        c, idle = neighbour.client(timeout=60), [tenant.client() for tenant in tenants * 5]
        assert not store(c, 55)
        for each in idle:
            each.pipeline([("MULTI",), *[("SET", "k", bytes(100_000))] * 10])
        assert c.call("SET", "large", bytes(6_000_000)) == b"OK"
        assert [each.call("DISCARD") for each in idle] == [b"OK"] * len(idle)


def test_idle_multis_give_way_to_a_large_request_and_a_modest_reader_does_not():
    with start() as node:
        neighbour, modest, *tenants = [Workspace(node, "BYTES", quota) for quota in ["100mb", *["2mb"] * 5]]
        c, reader, idle = neighbour.client(timeout=60), modest.client(), [tenant.client() for tenant in tenants * 10]
        assert not store(c, 55) and reader.call("SET", "k", bytes(600_000))
        reader.send(encode(("GET", "k")))
        for each in idle:
            each.pipeline([("MULTI",), *[("SET", "k", bytes(100_000))] * 10])
        assert c.call("SET", "large", bytes(6_000_000)) and "slow or idle" in node.log_tail()
        # Those that have given way cannot take the memory again at once.
        for each in idle:
            each.close()
        let_pass(0.5, "the node frees the remaining transactions")
        probes = [tenant.client() for tenant in tenants]
        assert any(each.call_raw("PING", bytes(2_200_000)).startswith(b"-OOM") for each in probes)
        until(lambda: all(each.call_raw("PING", bytes(2_200_000)).startswith(b"$") for each in probes))
        assert len(reader.read_raw()) > 600_000 and reader.call("PING")


def test_replies_on_disk_outlast_a_long_pause():
    with start() as node:
        neighbour, *tenants = [Workspace(node, "BYTES", quota) for quota in ["104mb", *["3mb"] * 7]]
        readers = [tenant.client() for tenant in tenants * 2]
        for c in readers:
            c.call("SETRANGE", "k", 1_999_999, "x")
            c.send(encode(("GETDEL", "k")))
            assert select.select([c.socket], [], [], 30)[0]
        assert not store(neighbour.client(timeout=60), 100)
        until(lambda: spill_files(node))
        let_pass(12, "a reply in memory would be given up after ten seconds")
        assert all(len(c.read_raw()) > 2_000_000 for c in readers)


def check_pops_on_disk(node, **options):
    neighbour = Workspace(node, "BYTES", "108mb")
    with slow_readers(node, "LPOP", 30, **options) as are_whole:
        assert not store(neighbour.client(timeout=60), 100) and spill_files(node)
    assert len(are_whole) >= 8 and all(are_whole) and peak_bytes(node) < LIMIT
    until(lambda: not spill_files(node))


@pytest.mark.parametrize("io", ["epoll", "uring"])
def test_slowly_read_pops_wait_on_disk(io):
    with start_process(shards=2, io=io, args=SETTINGS, prefix=in_container(LIMIT)) as node:
        check_pops_on_disk(node)


def test_slowly_read_pops_wait_on_disk_with_tls_and_encryption(tmp_path):
    certs, port, key_file = Certificates(tmp_path), free_port(), tmp_path / "key"
    key_file.write_text(os.urandom(32).hex())

    def connect(tenant):
        c = Client(port, tls=certs.context())
        c.call("WS", "AUTH", tenant.id)
        return c

    with start(*certs.args(certs.make("node", "DNS:node")), "--tls-port", port, "--tls-auth-clients", "no",
               "--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key_file) as node:
        check_pops_on_disk(node, connect=connect)


@pytest.mark.parametrize("full", [0, 1], ids=["front", "owner"])
def test_slowly_read_pops_from_another_node_give_way(full):
    with uneven(0, megabytes=112 * full) as nodes:  # Only a full node leaves the replies on their owner.
        neighbour = Workspace(nodes[0], "SPREAD", "BYTES", "108mb")
        with slow_readers(nodes[0], "LPOP", 30, owner=nodes[1], count=8) as are_whole, neighbour.client(nodes[full], timeout=60) as c:
            for key in keys_on(neighbour, full, 1600):
                c.call("SET", key, bytes(64_000))
            assert spill_files(nodes[full])
        assert len(are_whole) >= 8 and all(are_whole)


@pytest.mark.parametrize("has_disk", [True, False])
def test_a_replica_waits_for_slow_readers_of_pops_only_without_a_disk(has_disk):
    no_files = [] if has_disk else ["prlimit", "--fsize=1000000"]
    with start_process(shards=2, args=SETTINGS, prefix=[*no_files, *in_container(LIMIT)]) as old, start_process(shards=2) as new:
        neighbour, admin = Workspace(old, "BYTES", "112mb"), new.client()
        follow(admin, old.port)
        with slow_readers(old, "LPOP", 30) as are_whole:
            neighbour.admin.call("FAILOVER")
            until(lambda: admin.call("ROLE")[0] == b"master" and admin.call("WAIT", 1, 100) == 1)
            admin.pipeline([("SET", neighbour.prefix + b"%d" % key, bytes(2_000_000)) for key in range(55)])
            until(lambda: admin.call("WAIT", 1, 1000) == 1 if has_disk else "no memory left" in old.log_tail())
            assert not are_whole
        until(lambda: admin.call("WAIT", 1, 1000) == 1)
        assert all(are_whole) and peak_bytes(old) < LIMIT * 31 // 32
