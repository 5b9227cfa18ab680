"""The Python SDK runs no write twice because its reply was lost, and still repeats reads. A relay stands between it and a single node."""
import asyncio
import contextlib
import inspect
import select
import socket
import socketserver
import threading

import pytest
import redis
from moondb import AsyncMoonClient, MoonClient
from moondb._cluster import _REPEATABLE
from moondb._retries import _BLOCKING

from moonlib.resp import HANG_SECONDS
from moonlib.together import let_pass

SHORT_SECONDS = 2


class Cutter(socketserver.ThreadingTCPServer):
    """Passes everything on, but closes the connection once in place of the reply to a request that holds the word `cut_at`.

    The first reply with the word `delays` comes late."""

    daemon_threads = True

    def __init__(self, port):
        super().__init__(("127.0.0.1", 0), None)
        self.node_port, self.cut_at, self.delays, self.clients = port, None, None, []

    def finish_request(self, request, _):
        self.clients.append(request)
        with socket.create_connection(("127.0.0.1", self.node_port), HANG_SECONDS) as node, contextlib.suppress(OSError):
            while data := (source := select.select([request, node], [], [])[0][0]).recv(1 << 16):
                if source is request and self.cut_at and self.cut_at in data:
                    self.cut_at, replies = None, b""
                    node.sendall(data + b"ECHO all-has-run\r\n")
                    while b"all-has-run" not in replies:
                        replies += node.recv(1 << 16)
                    return
                if source is node and self.delays and self.delays in data:
                    self.delays = None
                    let_pass(1.5 * SHORT_SECONDS, "the client's socket times out")
                (node if source is request else request).sendall(data)


@pytest.fixture(name="cutter")
def fixture_cutter(node):
    with Cutter(node.port) as cutter:
        threading.Thread(target=cutter.serve_forever, args=(0.01,), daemon=True).start()
        yield cutter
        cutter.shutdown()


@pytest.fixture(name="done")
def fixture_done():
    """Returns a function that gives the result of a call of either client."""
    with asyncio.Runner() as runner:
        yield lambda result: runner.get_loop().run_until_complete(result) if inspect.isawaitable(result) else result


@pytest.fixture(name="connect", params=[MoonClient, AsyncMoonClient])
def fixture_connect(request, cutter, done):
    clients = []

    def connect(**options):
        options = {"socket_timeout": HANG_SECONDS, "max_connections": 1 + options.get("single_connection_client", 0), **options}
        clients.append(request.param(host="127.0.0.1", port=cutter.server_address[1], follow_cluster=False, **options))
        return clients[-1]

    yield connect
    for client in clients:
        done(client.aclose() if request.param is AsyncMoonClient else client.close())


def watching(db, done):
    pipeline = db.pipeline()
    done(pipeline.watch("n"))
    pipeline.multi()
    return pipeline


SENDERS = {
    "command": lambda db, _, name: getattr(db, name)("n"),
    "pipeline": lambda db, _, name: getattr(db.pipeline(transaction=False), name)("n").execute(),
    "MULTI": lambda db, _, name: getattr(db.pipeline(), name)("n").execute(),
    "WATCH": lambda db, done, name: getattr(watching(db, done), name)("n").execute(),
}


@pytest.mark.parametrize("single", [False, True], ids=["pool", "single connection"])
@pytest.mark.parametrize("way", SENDERS)
def test_a_write_whose_reply_is_lost_runs_once(connect, cutter, done, way, single):
    db = connect(single_connection_client=single)
    cutter.cut_at = b"INCRBY"
    with pytest.raises(redis.ConnectionError):
        done(SENDERS[way](db, done, "incr"))
    assert done(db.get("n")) == b"1"


def test_so_does_a_write_between_watch_and_multi(connect, cutter, done):
    db = connect()
    pipeline = db.pipeline()
    done(pipeline.watch("n"))
    cutter.cut_at = b"INCRBY"
    with pytest.raises(redis.ConnectionError):
        done(pipeline.incr("n"))
    done(pipeline.reset())
    assert done(db.get("n")) == b"1"


def test_a_read_between_watch_and_multi_asks_for_another_try(connect, cutter, done):
    pipeline = connect().pipeline()
    done(pipeline.watch("n"))
    cutter.cut_at = b"STRLEN"
    with pytest.raises(redis.WatchError):
        done(pipeline.strlen("n"))


POPS = {"command": lambda db: db.blpop("jobs", HANG_SECONDS), "pipeline": lambda db: db.pipeline(transaction=False).blpop("jobs", HANG_SECONDS).execute()}


@pytest.mark.parametrize("way", POPS)
def test_a_pop_whose_reply_comes_after_the_timeout_of_the_socket_loses_nothing(connect, cutter, done, way):
    done(connect().rpush("jobs", "first", "second"))
    db = connect(socket_timeout=SHORT_SECONDS)
    cutter.delays = b"first"
    assert "first" in str(done(POPS[way](db)))
    cutter.delays = b"second"  # The usual timeout holds again, so this read is repeated on a new connection.
    connections = len(cutter.clients)
    assert done(db.lrange("jobs", 0, -1)) == [b"second"]
    assert len(cutter.clients) > connections


def test_every_blocking_command_is_awaited_or_safe_to_repeat(node):
    with node.client() as c:
        rows = [row for command in c.call("COMMAND") for row in (command, *command[9])]
    assert {row[0].decode().lower() for row in rows if b"blocking" in row[2] and b"readonly" not in row[2]} - _REPEATABLE == _BLOCKING


def test_a_read_is_repeated_when_the_node_is_back(connect, done, monkeypatch, cutter):
    db = connect()
    done(db.set("n", "four"))
    kind = db.connection_pool.connection_class
    opens, refusals = kind._connect, [ConnectionRefusedError(111, "Connection refused")]

    def refuse_once(connection):
        if refusals:
            raise refusals.pop()
        return opens(connection)

    monkeypatch.setattr(kind, "_connect", refuse_once)
    cutter.cut_at = b"STRLEN"
    assert done(db.strlen("n")) == 4
    assert not refusals


def test_a_method_of_a_namespace_runs_once_in_a_workspace(connect, cutter, done):
    db = connect()
    workspace = done(db.workspace.create("retries"))
    bound = db.in_workspace(workspace)
    done(bound.mq.create("jobs"))
    cutter.cut_at = b"the-job"
    with pytest.raises(redis.ConnectionError):
        done(bound.mq.push("jobs", {"name": "the-job"}))
    assert done(bound.mq.info("jobs")).ready == 1
    done(bound.connection_pool.disconnect())
    done(db.workspace.drop(workspace))


@pytest.mark.parametrize("way", ["command", "pipeline", "MULTI"])
def test_a_read_is_repeated(connect, cutter, done, way):
    db = connect()
    done(db.set("n", "four"))
    cutter.cut_at = b"STRLEN"
    assert done(SENDERS[way](db, done, "strlen")) in (4, [4])
    assert cutter.cut_at is None


@pytest.mark.parametrize("single", [False, True], ids=["pool", "single connection"])
@pytest.mark.parametrize("way", SENDERS)
def test_a_write_finds_a_new_connection_if_the_idle_one_has_closed(connect, cutter, done, way, single):
    db = connect(single_connection_client=single)
    done(SENDERS[way](db, done, "incr"))
    for client in cutter.clients:
        client.shutdown(socket.SHUT_RDWR)
    assert done(SENDERS[way](db, done, "incr")) in (2, [2])


def test_a_connection_that_breaks_between_watch_and_exec_asks_for_another_try(connect, cutter, done):
    db = connect()
    pipeline = watching(db, done).incr("n")
    cutter.clients[-1].shutdown(socket.SHUT_RDWR)
    with pytest.raises(redis.WatchError):
        done(pipeline.execute())
    assert done(db.get("n")) is None


def test_retries_that_the_program_chose_repeat_a_write(connect, cutter, done):
    policy = type(connect().get_retry())
    db = connect(retry=policy(redis.backoff.NoBackoff(), 1))
    cutter.cut_at = b"INCRBY"
    assert done(db.incr("n")) == 2
