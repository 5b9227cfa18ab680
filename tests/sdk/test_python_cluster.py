"""The Python SDK on a cluster's ordinary ports: routing, transactions, workspaces, changes, slot moves and failovers."""
import asyncio
import concurrent.futures
import itertools
import signal
import threading

import pytest
import redis
from moondb import AsyncMoonClient, MoonClient, TransactionConflict, encode_vector
from redis.crc import key_slot

from moonlib.cluster import soon, start_cluster
from moonlib.groups import in_sync
from moonlib.packages import url_of

pytestmark = pytest.mark.timeout(600)
OPTIONS = {"decode_responses": True, "socket_timeout": 100, "failover_timeout": 60}
# With three primaries, "b" is on the first, "c" on the second and "a" on the third.
TAGS = ("{b}", "{c}", "{a}")


@pytest.fixture(name="cluster", scope="module")
def fixture_cluster():
    with start_cluster(3, appendonly="yes", args=["--appendfsync", "no"]) as cluster:
        cluster.wait_ok()
        yield cluster


@pytest.fixture(name="node")
def fixture_node(cluster):
    """Makes the fixture `client` connect to the first node of the cluster."""
    with MoonClient.from_url(url_of(cluster.primaries[0]), **OPTIONS) as client:
        for index in client.vector.list_indexes():
            client.vector.drop_index(index)
        client.flushall()
    return cluster.primaries[0]


@pytest.fixture(name="plain")
def fixture_plain(node):
    with MoonClient.from_url(url_of(node), **OPTIONS) as client:
        yield client


def move(slot, source, target):
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
    soon(lambda: all(any(first <= slot <= last and owner[1] == target.port for first, last, owner, *_ in node.call("CLUSTER", "SLOTS"))
                     for node in (source, target)))


def test_every_namespace_covers_the_cluster(client, cluster):
    assert client.is_cluster()
    client.vector.create_index("docs", dim=2, extra_schema=["title", "TEXT"])
    for n in range(30):
        client.hset(f"doc:{n}", mapping={"title": "kiwi" if n == 17 else "pear", "vec": encode_vector([n, 0])})
    assert client.dbsize() == 30 and all(node.call("DBSIZE") > 3 for node in cluster.primaries)
    assert [hit.key for hit in client.session.search("docs", "seen", [0, 0], k=20)] == [f"doc:{n}" for n in range(20)]
    assert client.text.hybrid_search("docs", "kiwi", [17, 0], limit=1)[0].key == "doc:17"
    for tag in TAGS:
        client.json.set(f"{tag}json", {"tag": tag})
        client.cache.store(f"doc:{tag}", [-5, 0], ttl=600)
        first = client.graph.add_node(f"{tag}graph", "A", vector=[1, 0])
        client.graph.add_edge(f"{tag}graph", first, client.graph.add_node(f"{tag}graph", "A", vector=[0, 1]), "R")
        assert client.graph.vsearch(f"{tag}graph", first, 1, 1, [0, 1])[0].score == 1
        client.mq.create(f"{tag}queue")
        client.mq.push(f"{tag}queue", {"n": 1})
        assert client.mq.ack(f"{tag}queue", *client.mq.pop(f"{tag}queue", block_ms=5000)) == 1
    assert client.json.mget([f"{tag}json" for tag in TAGS]) == [{"tag": tag} for tag in TAGS]
    assert len(client.graph.list_graphs()) == 3 and len(client.cache.scan_keys("doc:")) == 33
    assert client.cache.invalidate_prefix("doc:") == 33


def test_a_command_goes_straight_to_the_node_of_its_key(plain, cluster):
    def own_commands(node):
        return {line.split(" cmd=")[1].split()[0] for line in node.text("CLIENT", "LIST").splitlines() if "lib-name=redis-py" in line}

    plain.mq.create("{a}queue")
    plain.incr("{c}n")
    assert "mq|create" in own_commands(cluster.primaries[2]) and "incrby" in own_commands(cluster.primaries[1])


def test_pipelines_scripts_and_channels(plain):
    keys = [f"k{n}" for n in range(50)]
    with plain.pipeline(transaction=False) as batch:
        for key in keys:
            batch.set(key, key)
        assert batch.execute() == [True] * 50
    assert plain.mget(keys) == keys and sorted(plain.scan_iter()) == sorted(keys)
    assert plain.pipeline().incr("{a}1").incr("{a}2").execute() == [1, 1]
    assert plain.transaction(lambda pipe: (n := pipe.get("{a}1"), pipe.multi(), pipe.set("{a}2", n + "0")), "{a}1") == [True]
    assert plain.register_script("return redis.call('GET', KEYS[1])")(["{a}2"]) == "10"
    with plain.lock("{c}lock"), plain.pubsub(ignore_subscribe_messages=True) as subscriber:
        subscriber.subscribe("news")
        assert soon(lambda: (plain.publish("news", "hello"), subscriber.get_message(timeout=0.1))[1])["data"] == "hello"
    assert plain.json().set("{a}doc", "$", {"x": 1}) and plain.json.get("{a}doc") == {"x": 1}


def test_following_can_be_switched_off(node):
    with MoonClient(port=node.port, follow_cluster=False) as client, pytest.raises(redis.exceptions.MovedError):
        client.get("a")


@pytest.mark.parametrize("begin, abort", [(["MULTI"], ["DISCARD"]), (["TXN", "BEGIN"], ["TXN", "ABORT"])])
def test_a_transaction_typed_by_hand_is_not_torn_apart(plain, cluster, begin, abort):
    plain.get("a")
    plain.execute_command(*begin)
    plain.execute_command("SET", "b", 1)
    pytest.raises(redis.exceptions.MovedError if begin == ["MULTI"] else redis.exceptions.ClusterCrossSlotError, plain.set, "a", 1)
    plain.execute_command(*abort)
    assert [node.call("DBSIZE") for node in cluster.primaries] == [0, 0, 0]


def test_a_user_without_cluster_rights_is_redirected(plain, cluster):
    plain.execute_command("ACL", "SETUSER", "narrow", "on", ">pw", "~*", "+get", "+set", "+dbsize")
    soon(lambda: all(b"narrow" in node.call("ACL", "USERS") for node in cluster.primaries))
    with MoonClient(port=cluster.primaries[0].port, username="narrow", password="pw", **OPTIONS) as client:
        assert [client.set(tag, tag) and client.get(tag) for tag in TAGS] == list(TAGS)
        pytest.raises(redis.ResponseError, client.dbsize).match("one node only")
    with MoonClient(port=cluster.primaries[0].port, username="narrow", password="no", retry=None, **OPTIONS) as client:
        pytest.raises(redis.AuthenticationError, client.get, "a")


def test_a_transaction_runs_where_its_keys_are(plain):
    for tag in TAGS:
        plain.mq.create(f"{tag}queue")
        with plain.txn.begin() as tx:
            tx.incr(f"{tag}n")
            tx.mq.publish(f"{tag}queue", {"n": 1})
            assert plain.get(f"{tag}n") is None
        assert plain.get(f"{tag}n") == "1" and plain.mq.info(f"{tag}queue").length == 1
    assert plain.txn.run(lambda tx: tx.ping() and tx.incr("{a}n")) == 2  # The transaction's first command has no key.
    with plain.txn.begin(key="{c}") as tx:
        assert tx.ping() and tx.incr("{c}n") == 2
    plain.txn.run(lambda tx: tx.incr("{a}n") and tx.incr("{b}n"))
    assert plain.mget("{a}n", "{b}n") == ["3", "2"]


@pytest.mark.parametrize("spread", [False, True])
def test_a_workspace_with_transactions(plain, spread):
    workspace = plain.workspace.create("acme", token="t", spread=spread)
    with plain.in_workspace(workspace, "t") as tenant:
        for n in range(12):
            assert tenant.txn.run(lambda tx, n=n: tx.incr(f"k{n}")) == 1 and tenant.incr(f"k{n}") == 2
        assert len(tenant.keys()) == 12 and plain.get("k1") is None
    with plain.in_workspace(workspace, "wrong") as stranger:
        pytest.raises(redis.RedisError, stranger.get, "k1")
    plain.workspace.drop(workspace)


def test_changes_of_all_nodes_are_read_and_pushed(plain):
    for partial in (plain.cdc.read, plain.cdc.subscribe):
        pytest.raises(ValueError, partial, "$").match("create_slot")
    plain.cdc.create_slot("all", "$")
    for tag in TAGS:
        plain.set(tag, 1)
    soon(lambda: {event.key for event in plain.cdc.read("@all", block_ms=500).events} >= set(TAGS))
    with plain.cdc.subscribe("@all", prefix="{") as changes:
        keys = set()
        while len(keys - {None}) < 3:
            keys |= {event.key for event in changes.next_batch(60).events}
    soon(lambda: not {event.key for event in plain.cdc.read("@all").events} & set(TAGS))
    plain.cdc.drop_slot("all")


def test_slots_move_under_writers_and_transactions(plain, cluster):
    source, target = cluster.primaries[2], cluster.primaries[0]
    stop, slot = threading.Event(), key_slot(b"a")

    def count_while(step):
        return sum(1 for _ in itertools.takewhile(lambda _: not stop.is_set(), iter(step, None))) + 1

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writes = pool.submit(count_while, lambda: plain.incr("{a}plain"))
        commits = pool.submit(count_while, lambda: plain.txn.run(lambda tx: tx.incr("{a}one") and tx.incr("{a}two"), attempts=100))
        try:
            for _ in range(2):
                with pytest.raises(TransactionConflict), plain.txn.begin() as tx:
                    tx.incr("{a}never")
                    move(slot, source, target)
                source, target = target, source
        finally:
            stop.set()
    assert plain.mget("{a}plain", "{a}one", "{a}two", "{a}never") == [str(writes.result()), *[str(commits.result())] * 2, None]


def test_clients_outlive_the_node_that_they_were_given():
    with start_cluster(1, 2, appendonly="yes", args=["--appendfsync", "no"]) as cluster:
        first, second, _ = in_sync(cluster.nodes)
        cluster.wait_ok()
        with MoonClient.from_url(url_of(first), **OPTIONS) as client, asyncio.Runner() as loop:
            awaited = AsyncMoonClient.from_url(url_of(first), **OPTIONS)
            tenant = client.in_workspace(client.workspace.create("acme"))
            client.mq.create("jobs")
            client.cdc.create_slot("audit", "$")
            changes, pushed = client.cdc.subscribe("@audit", prefix="after"), loop.run(awaited.cdc.subscribe("@audit", prefix="after"))
            assert (client.incr("n"), loop.run(awaited.incr("n")), tenant.incr("n")) == (1, 2, 1)
            with concurrent.futures.ThreadPoolExecutor() as pool:
                consumer = pool.submit(client.mq.pop, "jobs", block_ms=60_000)
                with pytest.raises(TransactionConflict), client.txn.begin() as tx:
                    tx.incr("n")
                    first.kill()
                    tx.incr("n")
                loop.run(asyncio.sleep(0.01))  # A running loop notices the closed sockets.
                assert (client.incr("n"), loop.run(awaited.incr("n")), tenant.incr("n")) == (3, 4, 2)
                client.mq.push("jobs", {"job": "1"})
                assert consumer.result()[0].fields == {"job": "1"}
            assert client.txn.run(lambda tx: tx.incr("after")) == 1 and client.pipeline().get("n").execute() == ["4"]
            assert loop.run(pushed.next_batch(60)).events[0].key == changes.next_batch(60).events[0].key == "after"
            for closing in (changes, tenant):
                closing.close()
            loop.run(pushed.close())
            loop.run(awaited.aclose())
        with MoonClient(port=first.port, seeds=[f"127.0.0.1:{second.port}"], **OPTIONS) as late:
            assert late.get("n") == "4"


@pytest.mark.full
def test_a_node_that_hangs_is_left():
    with start_cluster(1, 2, appendonly="yes", args=["--appendfsync", "no"]) as cluster:
        first, *_ = in_sync(cluster.nodes)
        with MoonClient.from_url(url_of(first), **{**OPTIONS, "socket_timeout": 3}) as client:
            client.cdc.create_slot("audit", "$")
            client.set("k", 1)
            with client.cdc.subscribe("@audit", prefix="after") as changes:
                first.signal(signal.SIGSTOP)
                assert client.get("k") == "1" and client.txn.run(lambda tx: tx.incr("after")) == 1
                assert changes.next_batch(120).events[0].key == "after"


def test_a_write_whose_reply_is_lost_is_not_sent_again(plain, cluster):
    """The node closes the connection after it has received a blocking command, so the SDK must not send that command again."""
    def cut_when_blocked(name, call):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            outcome = pool.submit(call)
            lines = soon(lambda: [line for line in node.text("CLIENT", "LIST").splitlines() if "redis-py" in line and f"cmd={name}" in line])
            node.call("CLIENT", "KILL", "ID", lines[0].split()[0][3:])
            node.call("XADD", "{a}stream", "*", "n", 1)
            return outcome.exception() or outcome.result()

    node = cluster.primaries[2]
    assert isinstance(cut_when_blocked("blpop", lambda: plain.blpop("{a}list", 60)), redis.ConnectionError)
    plain.delete("{a}stream")
    with MoonClient.from_url(url_of(node), **OPTIONS) as client:  # A read is retried.
        assert "{a}stream" in str(cut_when_blocked("xread", lambda: client.xread({"{a}stream": 0}, block=60_000)))


def test_the_options_of_a_connection_hold_on_every_node(plain, cluster):
    for tag in TAGS:
        plain.set(tag, "first")
    for db, select in ((1, plain.select), (2, lambda db: plain.pipeline(transaction=False).select(db).execute())):
        select(db)
        if db == 2:
            plain.close()  # The next commands connect again.
        assert [plain.set(tag, db, get=True) for tag in TAGS] == [None] * 3
        assert plain.dbsize() == 3
    with pytest.raises(redis.ResponseError):
        plain.select(99)
    plain.execute_command("CLIENT", "DURABILITY", "sync-fsync")
    for tag in TAGS:
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            plain.set(tag, "unsafe")


def test_wait_covers_the_writes_of_all_connections():
    with start_cluster(2) as cluster:
        home = cluster.primaries[0]
        in_sync([home, cluster.add(home)])
        with MoonClient.from_url(url_of(home), **OPTIONS) as client:
            assert client.pipeline(transaction=False).set("{b}", 1).wait(1, 0).execute()[1] == 1
            client.set("{a}", 1)
            assert client.wait(1, 50) == 0
            in_sync([cluster.primaries[1], cluster.add(cluster.primaries[1])])
            assert client.wait(1, 0) == 1
