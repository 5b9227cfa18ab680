"""Checks the ordinary use of redis-py, with one node and with a cluster."""
import threading

import redis
from redis.backoff import ConstantBackoff
from redis.cluster import ClusterNode, RedisCluster
from redis.retry import Retry

from checks import Skip, check, main, restart, until

PATIENT = {"retry": Retry(ConstantBackoff(0.05), 200)}


def client(server, **more):
    return redis.Redis(**{"port": server.port, "decode_responses": True, "protocol": 3, "socket_timeout": 60, **more})


def cluster(server, **more):
    return RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", server.cluster_port)], decode_responses=True, socket_timeout=60, **more)


def prepare(server):
    with client(server) as c:
        c.flushall()
        c.function_flush()
    cluster(server).flushall()


def heard(subscriber, count):
    """Returns the subscriber's next `count` messages, without the subscription confirmations."""
    messages = [until(lambda: subscriber.get_message(timeout=1)) for _ in range(count)]
    return [(m["channel"], m["data"]) for m in messages]


# ---- A single node

@check
def types_come_back(server):
    for protocol in (2, 3):
        with client(server, protocol=protocol) as c:
            c.flushall()
            assert c.set("s", "wért", ex=100) and c.get("s") == "wért" and 0 < c.ttl("s") <= 100
            assert c.set("s", "x", nx=True) is None and c.set("s", "x", get=True) == "wért"
            assert c.incrbyfloat("f", 0.1) == 0.1 and c.incrby("n", 2**40) == 2**40
            assert c.hset("h", mapping={"a": 1, "b": "2"}) == 2 and c.hgetall("h") == {"a": "1", "b": "2"}
            assert c.hget("h", "none") is None and c.hmget("h", "a", "none") == ["1", None]
            assert c.zadd("z", {"one": 1, "half": 0.5}) == 2 and c.zscore("z", "half") == 0.5
            assert [tuple(pair) for pair in c.zrange("z", 0, -1, withscores=True)] == [("half", 0.5), ("one", 1.0)]
            assert c.smembers("none") == set() and c.sadd("set", 1, 2) == 2 and c.smismember("set", [1, 3]) == [1, 0]
            assert c.lpos("none", "x") is None and c.rpush("l", *range(5)) == 5 and c.lpop("l", 2) == ["0", "1"]
            assert c.geoadd("g", (13.361389, 38.115556, "Palermo", 15.087269, 37.502669, "Catania")) == 2
            assert abs(c.geodist("g", "Palermo", "Catania", "km") - 166.2742) < 0.001
            assert c.setbit("bits", 7, 1) == 0 and c.bitcount("bits") == 1 and c.pfadd("hll", "a", "b") == 1 and c.pfcount("hll") == 2
            assert c.object("encoding", "n") == "int" and c.type("z") == "zset" and c.info("server")["tcp_port"] == server.port


@check
def pipelines_answer_in_order(server):
    with client(server) as c, c.pipeline(transaction=False) as pipe:
        for i in range(3000):
            pipe.set(f"p:{i}", i).get(f"p:{i}").lpush("s", i)
        pipe.get("s")
        *replies, wrong = pipe.execute(raise_on_error=False)
        assert replies[1::3] == [str(i) for i in range(3000)] and replies[2::3] == list(range(1, 3001))
        assert isinstance(wrong, redis.ResponseError) and "WRONGTYPE" in str(wrong)


@check
def transactions_watch(server):
    with client(server) as c:
        c.set("n", 1)
        tries = []

        def raise_it(pipe):
            before = int(pipe.get("n"))
            tries.append(before)
            if before == 1:
                c.set("n", 10)  # Another connection changes the key in between.
            pipe.multi()
            pipe.set("n", before + 1).get("n")

        assert c.transaction(raise_it, "n") == [True, "11"] and tries == [1, 10]
        with c.pipeline() as pipe:
            pipe.set("t:a", 1).lpush("t:a", 1).set("t:b", 2)
            replies = pipe.execute(raise_on_error=False)
        assert replies[0] is True and isinstance(replies[1], redis.ResponseError) and c.get("t:b") == "2"


@check
def messages_arrive(server):
    for protocol in (2, 3):
        with client(server, protocol=protocol) as c, c.pubsub(ignore_subscribe_messages=True) as subscriber:
            subscriber.subscribe("news", "other")
            subscriber.psubscribe("n?ws*")
            until(lambda: dict(c.pubsub_numsub("news", "other")) == {"news": 1, "other": 1} and c.pubsub_numpat() == 1)  # noqa: B023
            assert c.publish("news", "one") == 2 and c.publish("other", "two") == 1 and c.publish("nobody", "x") == 0
            assert heard(subscriber, 3) == [("news", "one"), ("news", "one"), ("other", "two")]
            subscriber.ssubscribe("shard")
            until(lambda: dict(c.pubsub_shardnumsub("shard")) == {"shard": 1})  # noqa: B023
            assert c.spublish("shard", "three") == 1
            assert heard(subscriber, 1) == [("shard", "three")]


@check
def blocking_waits_and_ends(server):
    with client(server) as c:
        assert c.blpop(["none"], timeout=0.05) is None and c.bzpopmin("none", 0.05) is None
        replies = []
        waiter = threading.Thread(target=lambda: replies.append(client(server).blpop(["q:1", "q:2"], timeout=20)))
        waiter.start()
        until(lambda: c.info("clients")["blocked_clients"] == 1)
        c.rpush("q:2", "job")
        waiter.join()
        assert tuple(replies[0]) == ("q:2", "job")
        c.rpush("from", "x")
        assert c.blmove("from", "to", 1) == "x" and c.lrange("to", 0, -1) == ["x"]


@check
def streams_serve_groups(server):
    for protocol in (2, 3):
        with client(server, protocol=protocol) as c:
            c.delete("jobs")
            c.xgroup_create("jobs", "workers", id="0", mkstream=True)
            ids = [c.xadd("jobs", {"n": i}, maxlen=1000) for i in range(10)]
            got = c.xreadgroup("workers", "ann", {"jobs": ">"}, count=4, block=1000)
            entries = got["jobs"][0] if isinstance(got, dict) else got[0][1]
            assert [tuple(e) for e in entries] == [(ids[i], {"n": str(i)}) for i in range(4)]
            assert c.xack("jobs", "workers", *ids[:3]) == 3 and c.xpending("jobs", "workers")["pending"] == 1
            assert c.xpending_range("jobs", "workers", "-", "+", 10)[0]["consumer"] == "ann"
            cursor, claimed, deleted = c.xautoclaim("jobs", "workers", "ben", 0)
            assert cursor == "0-0" and claimed[0][0] == ids[3] and deleted == []
            assert c.xinfo_stream("jobs")["length"] == 10 and c.xinfo_groups("jobs")[0]["lag"] == 6
            assert c.xread({"jobs": "$"}, block=20) in ([], {})


@check
def scripts_and_functions_run(server):
    with client(server) as c:
        add = c.register_script("return redis.call('INCRBY', KEYS[1], ARGV[1])")
        c.script_flush()
        assert add(["n"], [5]) == 5 and add(["n"], [5]) == 10  # The script is loaded after a NOSCRIPT error.
        with c.pipeline() as pipe:
            add(["n"], [1], client=pipe)
            assert pipe.execute() == [11]
        assert c.eval("return {1, 'two', false, {3}}", 0) == [1, "two", None, [3]]
        assert c.function_load("#!lua name=lib\nredis.register_function('f', function(k, a) return k[1] .. a[1] end)") == "lib"
        assert c.fcall("f", 1, "k", "a") == "ka" and len(c.function_list()) == 1


@check
def locks_exclude(server):
    with client(server) as c:
        lock = c.lock("l", timeout=20)
        assert lock.acquire() and not c.lock("l").acquire(blocking=False) and lock.extend(10)
        lock.release()
        assert c.lock("l", timeout=1).acquire(blocking=False)


@check
def users_are_held_to_their_rules(server):
    with client(server) as c:
        c.acl_setuser("ann", enabled=True, passwords=["+secret"], keys=["ann:*"], commands=["+get", "+set", "+client", "+ping"])
        try:
            with client(server, username="ann", password="secret") as ann:
                assert ann.set("ann:k", 1)
                for forbidden in (lambda: ann.get("k"), lambda: ann.delete("ann:k")):
                    try:
                        forbidden()
                        raise AssertionError("allowed")
                    except redis.exceptions.NoPermissionError:
                        pass
            try:
                client(server, username="ann", password="wrong", retry=None).ping()
                raise AssertionError("came in")
            except redis.exceptions.AuthenticationError:
                pass
            assert "+get" in c.acl_getuser("ann")["commands"]
        finally:
            c.acl_deluser("ann")


@check
def tls_works(server):
    with client(server, port=server.tls_port, ssl=True, ssl_ca_certs=f"{server.certs}/ca.pem", ssl_certfile=f"{server.certs}/client.pem",
                ssl_keyfile=f"{server.certs}/client.key", host="localhost") as c:
        value = "x" * 300000
        assert c.set("big", value) and c.get("big") == value
        with c.pipeline() as pipe:
            assert pipe.incr("n").incr("n").execute() == [1, 2]


@check
def cached_values_are_invalidated(server):
    from redis.cache import CacheConfig
    with client(server) as other:
        c = client(server, cache_config=CacheConfig())
        other.set("k", 1)
        try:
            c.ping()
        except redis.exceptions.ConnectionError as error:
            raise Skip(error) from None  # redis-py needs Redis 7.4 for this.
        assert c.get("k") == "1" and len(c.get_cache().collection) == 1
        other.set("k", 2)
        until(lambda: c.get("k") == "2", 5)
        c.close()


@check
def the_client_comes_back_after_a_restart(server):
    with client(server, **PATIENT) as c, c.pubsub(ignore_subscribe_messages=True) as subscriber:
        c.set("kept", 1)
        subscriber.subscribe("news")
        until(lambda: c.pubsub_numsub("news")[0][1] == 1)
        messages = []
        stop = threading.Event()

        def listen():
            while not stop.is_set():
                messages.append(subscriber.get_message(timeout=0.05))

        listener = threading.Thread(target=listen)
        listener.start()
        try:
            restart()
            assert c.get("kept") == "1"
            until(lambda: c.publish("news", "again") == 1)
            until(lambda: any(m and m["data"] == "again" for m in messages))
        finally:
            stop.set()
            listener.join()


# ---- a cluster

@check
def cluster_commands_find_their_node(server):
    c = cluster(server)
    for i in range(50):
        c.set(f"k{i}", i)
    assert [c.get(f"k{i}") for i in range(50)] == [str(i) for i in range(50)]
    assert c.mset({"{t}a": 1, "{t}b": 2}) and c.mget("{t}a", "{t}b") == ["1", "2"]
    assert c.mset_nonatomic({"x": 1, "y": 2}) and c.mget_nonatomic("x", "y") == ["1", "2"]
    assert len(set(c.scan_iter("k*"))) == 50 and c.dbsize() == 54
    try:
        c.sinterstore("a", "b", "c")
        raise AssertionError("one command over slots")
    except (redis.exceptions.RedisClusterException, redis.exceptions.ResponseError):
        pass
    with c.pipeline() as pipe:
        for i in range(500):
            pipe.incr(f"n:{i % 50}")
        assert pipe.execute() == [i // 50 + 1 for i in range(500)]
    c.close()


@check
def cluster_scripts_streams_and_messages(server):
    c = cluster(server)
    assert c.eval("return redis.call('INCR', KEYS[1])", 1, "n") == 1
    c.xgroup_create("s", "g", mkstream=True)
    assert c.xadd("s", {"a": 1}) and c.xreadgroup("g", "me", {"s": ">"})
    assert c.blpop(["none"], timeout=0.05) is None
    subscriber = c.pubsub(ignore_subscribe_messages=True)
    subscriber.ssubscribe("shard")
    until(lambda: c.spublish("shard", "x") == 1)
    until(lambda: (m := subscriber.get_sharded_message(timeout=1)) and m["data"] == "x")
    subscriber.close()
    c.close()


main(prepare)
