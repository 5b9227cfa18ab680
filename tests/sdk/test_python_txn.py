"""Tests transactions and workspace-bound clients of the Python SDK. Both depend on which connection a command uses."""
import asyncio

import pytest
import redis
from moondb import AsyncMoonClient, MoonClient, TransactionConflict

from moonlib.together import until


@pytest.fixture(name="db")
def fixture_db(node):
    """Returns a client made by the plain constructor, which by default reconnects and retries commands."""
    with MoonClient("127.0.0.1", node.port, decode_responses=True, socket_timeout=100) as client:
        yield client


def with_async_client(node, test):
    async def main():
        async with AsyncMoonClient(host="127.0.0.1", port=node.port, decode_responses=True, socket_timeout=100) as client:
            await test(client)
    asyncio.run(main())


def disconnect_others(db):
    assert db.client_kill_filter(_type="normal", skipme=True)
    until(lambda: len(db.client_list()) == 1)


def test_commit_shows_everything_at_once(db):
    def seen():
        return db.exists("doc:1"), len(db.text.text_search("docs", "lamp")), db.mq.info("jobs").ready, len(db.graph.list_graphs())

    db.text.create_text_index("docs", {"note": "TEXT"})
    db.mq.create("jobs")
    with db.txn.begin() as tx:
        tx.hset("doc:1", "note", "a lamp")
        tx.mq.publish("jobs", {"delay": 5})
        tx.graph.add_node("shop", "Order", n=1)
        assert tx.hgetall("doc:1") == {"note": "a lamp"}
        assert tx.graph.ro_query("shop", "MATCH (o) RETURN o").rows[0][0].labels == ["Order"]
        assert seen() == (0, 0, 0, 0)
        assert "X" in [client["flags"] for client in db.client_list()]
    assert seen() == (1, 1, 1, 1)
    assert db.mq.peek("jobs")[0].fields == {"delay": "5"}
    with pytest.raises(redis.RedisError, match="has ended"):
        tx.set("late", 1)


def test_an_exception_aborts(db):
    with pytest.raises(redis.RedisError, match="pipeline"), db.txn.begin(read_committed=True) as tx:
        tx.set("k", 1)
        tx.pipeline()
    assert not db.exists("k")
    until(lambda: db.info("txn")["txn_open"] == 0)


def test_conflicts_are_retried(db):
    def add_ten(tx):
        value = tx.incrby("n", 10)
        if value < 14:
            db.incr("n")
        return value

    with pytest.raises(TransactionConflict, match="key 'n'"):
        db.txn.run(add_ten, attempts=2)
    assert db.get("n") == "2"
    assert (db.txn.run(add_ten), db.get("n")) == (14, "14")


@pytest.mark.parametrize("lose", [disconnect_others, lambda db: db.connection_pool.disconnect()], ids=["server", "client"])
def test_nothing_is_written_after_a_lost_connection(db, lose):
    with pytest.raises(redis.RedisError, match="begin a new one"), db.txn.begin() as tx:
        lose(db)
        for _ in range(2):
            with pytest.raises(redis.RedisError):
                tx.set("k", 1)
    assert not db.exists("k")


def test_async_rivals_lose_no_update(node, db):
    async def add_one(tx):
        a, b = await asyncio.gather(tx.get("a"), tx.get("b"))
        await tx.mset({"a": int(a) + 1, "b": int(b) - 1})

    db.mset({"a": 0, "b": 100})
    with_async_client(node, lambda client: asyncio.gather(*(client.txn.run(add_one) for _ in range(8))))
    assert db.mget("a", "b") == ["8", "92"]


def test_async_cancellation_and_lost_connection_abort(node, db):
    async def cancelled(tx):
        await tx.set("k", 1)
        asyncio.current_task().cancel()
        await asyncio.Event().wait()

    async def cut_off(tx):
        disconnect_others(db)
        await asyncio.gather(tx.set("k", 1), tx.set("k", 2), return_exceptions=True)

    async def test(client):
        for body, error in (cancelled, asyncio.CancelledError), (cut_off, redis.RedisError):
            with pytest.raises(error):
                await asyncio.create_task(client.txn.run(body))
            assert not await client.exists("k")

    with_async_client(node, test)


def test_every_connection_of_a_bound_client_is_bound(node, db):
    acme = db.workspace.create("acme", token="s3cret")
    with db.in_workspace(acme, "wrong") as stranger:
        stranger.set_retry(redis.retry.Retry(redis.backoff.NoBackoff(), 0))
        for _ in range(2):
            with pytest.raises(redis.RedisError, match="token"):
                stranger.set("k", 1)
    with db.in_workspace(acme, "s3cret") as tenant:
        tenant.txn.run(lambda tx: (tx.set("a", 1), tenant.set("b", 1)))
        disconnect_others(db)
        tenant.set("c", 1)

    async def test(client):
        async with client.in_workspace(acme, "s3cret") as bound:
            await asyncio.gather(bound.set("d", 1), bound.txn.run(lambda tx: tx.set("e", 1)))
            disconnect_others(db)
            await bound.set("f", 1)

    with_async_client(node, test)
    assert sorted(db.keys()) == [db.workspace.info(acme).prefix + key for key in "abcdef"]
    db.workspace.drop(acme)


def test_a_commit_whose_reply_is_lost_reports_its_outcome(db, monkeypatch):
    read = redis.connection.Connection.read_response

    def lose(connection, *args, **options):
        monkeypatch.undo()
        read(connection, *args, **options)
        connection.disconnect()
        raise redis.ConnectionError("lost")

    with db.txn.begin() as tx:
        tx.incr("n")
        monkeypatch.setattr(redis.connection.Connection, "read_response", lose)
    assert db.get("n") == "1"
