"""Tests REPLICAOF between real nodes. tests/compat/test_replicated.py checks for equal data after random commands."""
import random
import signal
import subprocess
import threading

import pytest

from moonlib.certs import Certificates
from moonlib.contents import contents
from moonlib.psync import AT_ONCE, assert_equal, catch_up, follow, info, is_up, syncs
from moonlib.resp import ReplyError, encode
from moonlib.server import free_port, reference_binary, start, start_moon, start_oracle
from moonlib.setups import FULL
from moonlib.together import client_of, together, until

DEBUG = ["--enable-debug-command", "yes"]


class Two:
    def __init__(self, primary, replica):
        self.primary, self.replica = primary, replica
        self.p, self.r = primary.client(), replica.client()


@pytest.fixture(scope="module", name="servers")
def fixture_servers():
    with start_moon(shards=3, args=DEBUG) as a, start_moon(shards=2, appendonly="yes", args=DEBUG) as b, start_oracle(AT_ONCE) as redis:
        yield {"moon": a, "logged": b, "redis": redis}


@pytest.fixture(name="two")
def fixture_two(request, servers):
    """Provides an empty primary and a replica that follows it."""
    two = Two(*(servers[name] for name in getattr(request, "param", "moon-logged").split("-")))
    two.p.call("FLUSHALL")
    two.p.call("SET", "a history", "of its own")
    follow(two.r, two.primary.port)
    until(lambda: two.p.call("ROLE")[2])
    yield two
    for node in servers.values():
        node.client().call("REPLICAOF", "NO", "ONE")
    for node in (two.replica, two.primary):
        until(lambda c=node.client(): info(c)["connected_slaves"] == "0")  # noqa: B008


either_way = pytest.mark.parametrize("two", ["moon-logged", "moon-redis", "redis-moon"], indirect=True)


def refused(client, *words):
    with pytest.raises(ReplyError) as error:
        client.call(*words)
    return error.value.text.decode()


def test_what_clients_see(two):
    p, r = two.p, two.r
    assert p.pipeline([("SET", "k", "v"), ("WAIT", 1, 0), ("WAIT", 2, 20), ("WAITAOF", 0, 1, 0)]) == [b"OK", 1, 1, [0, 1]]
    assert p.pipeline([("MULTI",), ("WAIT", 2, 0), ("EXEC",)])[2] == [1]
    assert r.call("GET", "k") == b"v"
    assert r.call("ROLE")[:4] == [b"slave", b"127.0.0.1", two.primary.port, b"connected"]
    assert p.call("ROLE")[2][0][:2] == [b"127.0.0.1", b"%d" % two.replica.port]
    assert b"flags=S" in p.call("CLIENT", "LIST", "TYPE", "replica")
    assert info(p)["master_replid"] == info(r)["master_replid"]
    until(lambda: info(p)["master_repl_offset"] == info(r)["slave_repl_offset"])
    for words in (("DEL", "k"), ("EVAL", "return redis.call('DEL', 'k')", 0), ("FUNCTION", "FLUSH"), ("FT.CREATE", "i", "SCHEMA", "t", "TAG")):
        assert refused(r, *words).startswith("READONLY")
    assert r.call("EVAL", "return redis.call('GET', 'k')", 0) == b"v"
    assert "replica" in refused(r, "WAIT", 0, 0)
    assert r.call("REPLICAOF", "127.0.0.1", two.primary.port).startswith(b"OK Already")
    assert "host" in refused(r, "REPLICAOF", "a\r\nrole:master", 1)
    listener, reader = two.replica.client(), two.replica.client()
    listener.call("SUBSCRIBE", "news")
    reader.send(encode(("XREAD", "BLOCK", 0, "STREAMS", "s", "$")))
    until(lambda: info(r, "clients")["blocked_clients"] == "1")
    p.pipeline([("PUBLISH", "news", "hello"), ("XADD", "s", "7-1", "f", "v")])
    assert b"hello" in listener.read_raw() and b"7-1" in reader.read_raw()


def test_caches_of_a_replicas_clients_are_invalidated(two):
    cache = two.replica.client(resp=3)
    cache.call("CLIENT", "TRACKING", "ON")
    for client, commands in ((two.p, [("SET", "k", 1)]), (two.p, [("FLUSHALL",), ("SET", "other", 1), ("WAIT", 1, 0)]),
                             (two.r, [("REPLICAOF", "NO", "ONE"), ("REPLICAOF", "127.0.0.1", two.primary.port)])):
        cache.call("GET", "k")
        client.pipeline(commands)
        assert b"invalidate" in cache.read_raw()
    until(lambda: is_up(two.r))


def test_a_client_in_wait_can_be_released_or_leave(two):
    waiter = two.primary.client()
    name = waiter.call("CLIENT", "ID")
    waiter.send(encode(("WAIT", 5, 0)) * 2)
    until(lambda: two.p.call("CLIENT", "UNBLOCK", name, "ERROR"))
    assert waiter.read_raw().startswith(b"-UNBLOCKED")
    until(lambda: info(two.p, "clients")["blocked_clients"] == "1")
    waiter.close()
    until(lambda: info(two.p, "clients")["blocked_clients"] == "0")


def test_the_primary_decides_what_expires_and_fits(two):
    p, r = two.p, two.r
    r.call("CONFIG", "SET", "maxmemory", 1, "maxmemory-policy", "allkeys-random")
    p.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    p.pipeline([("MULTI",), ("SET", "saved", 1, "PX", 1), ("PERSIST", "saved"), ("EXEC",), ("SET", "brief", 1, "PX", 1),
                ("HSET", "h", "a", 1, "b", 2), ("HPEXPIRE", "h", 1, "FIELDS", 1, "a")])
    catch_up(p, r)
    until(lambda: r.call("GET", "brief") is None)
    until(lambda: r.call("HGET", "h", "a") is None)
    assert r.pipeline([("HGETALL", "h"), ("HKEYS", "h"), ("HVALS", "h"), ("HSCAN", "h", 0)]) == [[b"b", b"2"], [b"b"], [b"2"], [b"0", [b"b", b"2"]]]
    assert r.pipeline([("HEXISTS", "h", "a"), ("HSTRLEN", "h", "a"), ("HPTTL", "h", "FIELDS", 2, "a", "b")]) == [0, 0, [-2, -1]]
    assert r.call("DBSIZE") == 5
    p.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    until(lambda: r.call("DBSIZE") == 4 and r.call("HLEN", "h") == 1)
    assert_equal(p, r)
    r.call("CONFIG", "SET", "maxmemory", 0)


@pytest.mark.parametrize("two", ["moon-logged", "moon-redis"], indirect=True)
def test_fields_that_expire_inside_a_txn_leave_the_replica_too(two):
    p, r = two.p, two.r
    p.pipeline([("HSET", "h", "a", 1, "b", 2), ("TXN", "BEGIN"), ("HPEXPIRE", "h", 1, "FIELDS", 1, "a")])
    until(lambda: p.call("HGET", "h", "a") is None)
    assert p.pipeline([("HSET", "h", "c", 3), ("TXN", "COMMIT")]) == [1, b"OK"]
    catch_up(p, r)
    assert r.call("HLEN", "h") == 2 and sorted(r.call("HKEYS", "h")) == [b"b", b"c"]


@either_way
def test_a_cut_heals_from_the_backlog(two):
    p, r = two.p, two.r
    full, partial = syncs(p)
    p.pipeline([("SELECT", 2), ("INCR", "n"), ("WAIT", 1, 0)])
    assert p.pipeline([("CLIENT", "KILL", "TYPE", "replica"), *[("INCR", "n")] * 100])[0] == 1
    assert_equal(p, r)
    assert r.call("CLIENT", "KILL", "TYPE", "master") == 1
    until(lambda: syncs(p) == (full, partial + 2))


def test_beyond_the_backlog_a_full_sync_replaces_keys_and_indexes(two):
    p, r = two.p, two.r

    def found(index):
        return r.call("FT.SEARCH", index, "@t:{x}", "NOCONTENT") == [1, b"doc"]

    p.call("CONFIG", "SET", "repl-backlog-size", 16384)
    p.pipeline([("SET", "larger than the backlog", "x" * 1000000), ("FT.CREATE", "old", "SCHEMA", "t", "TAG"), ("HSET", "doc", "t", "x")])
    full, partial = syncs(p)
    assert_equal(p, r)
    until(lambda: found("old"))
    two.replica.signal(signal.SIGSTOP)
    for words in (("CLIENT", "KILL", "TYPE", "replica"), ("DEL", "a history"), ("SET", "much", "y" * 100000), ("FT.DROPINDEX", "old"),
                  ("FT.CREATE", "new", "SCHEMA", "t", "TAG")):
        p.call(*words)
    two.replica.signal(signal.SIGCONT)
    assert_equal(p, r)
    assert syncs(p) == (full + 1, partial) and r.call("FT._LIST") == [b"new"]
    until(lambda: found("new"))
    p.pipeline([("FT.DROPINDEX", "new"), ("CONFIG", "SET", "repl-backlog-size", "10mb"), ("WAIT", 1, 0)])
    assert r.call("FT._LIST") == []


@pytest.mark.parametrize("two", ["moon-logged", pytest.param("logged-moon", marks=pytest.mark.full), "moon-redis"], indirect=True)
@pytest.mark.parametrize("lending", ["no", pytest.param("yes", marks=pytest.mark.full)])
def test_transactions_stay_whole_and_in_order_through_a_full_sync(two, lending):
    keys = [f"k{i}" for i in range(8)]
    done = threading.Event()

    def write(c, seed):
        rng = random.Random(seed)
        while not done.is_set():
            value = rng.randrange(10 ** 9)
            c.pipeline([*[("APPEND", f"log{rng.randrange(12)}", seed) for _ in range(6)], *rng.choice([
                [("MSET", *[word for key in keys for word in (key, value)])], [("MULTI",), *[("INCR", key) for key in keys], ("EXEC",)],
                [("EVAL", "for _, key in ipairs(ARGV) do redis.call('INCR', key) end", 0, *keys)], [("DEL", *keys)]])])

    def read():
        try:
            two.r.call("REPLICAOF", "NO", "ONE")
            follow(two.r, two.primary.port)
            seen = set()
            while len(seen) < (1000 if FULL else 30):
                values = set(two.r.call("MGET", *keys))
                assert len(values) == 1
                seen |= values
                assert two.p.call("WAIT", 1, 0) >= 1
        finally:
            done.set()

    two.p.call("CONFIG", "SET", "shard-lending", lending)
    together(read, *[client_of(two.primary, lambda c, seed=seed: write(c, seed), 60) for seed in range(3)])
    two.p.call("CONFIG", "SET", "shard-lending", "yes")
    assert_equal(two.p, two.r)


@either_way
def test_failover_loses_no_write(two):
    p, r = two.p, two.r
    catch_up(p, r)
    popper, counted = two.primary.client(), []
    popper.send(encode(("BLPOP", "queue", 0)))
    until(lambda: info(p, "clients")["blocked_clients"] == "1")
    full, partial = syncs(r)

    def count(c):
        with pytest.raises(ReplyError, match="READONLY"):
            while True:
                counted.append(c.call("INCR", "n"))

    together(client_of(two.primary, count, 60), lambda: until(lambda: counted) and p.call("FAILOVER"))
    until(lambda: is_up(p))
    assert popper.read_raw().startswith(b"-UNBLOCKED")
    assert r.call("INCR", "n") == counted[-1] + 1
    assert_equal(r, p)
    assert syncs(r) == (full, partial + 1)


def test_a_failover_that_cannot_end_is_given_up(two):
    p = two.p
    assert "not a replica" in refused(p, "FAILOVER", "TO", "127.0.0.1", 1)
    two.replica.signal(signal.SIGSTOP)
    try:
        assert p.pipeline([("INCR", "n"), ("FAILOVER", "TIMEOUT", 30), ("INCR", "n"), ("FAILOVER",)]) == [1, b"OK", 2, b"OK"]
        assert info(p)["master_failover_state"] == "waiting-for-sync"
        assert p.pipeline([("FAILOVER", "ABORT"), ("INCR", "n")]) == [b"OK", 3]
    finally:
        two.replica.signal(signal.SIGCONT)
    two.r.call("ACL", "SETUSER", "default", "-psync")
    assert p.pipeline([("FAILOVER",), ("INCR", "n")]) == [b"OK", 4]
    two.r.call("ACL", "SETUSER", "default", "+@all")
    assert_equal(p, two.r)


def test_the_output_limit_of_clients_is_not_for_replicas(two):
    before = syncs(two.p)
    two.p.call("CONFIG", "SET", "client-output-buffer-limit", "normal 64kb 0 0")
    two.p.call("SET", "large", bytes(300000))
    catch_up(two.p, two.r)
    two.p.call("CONFIG", "SET", "client-output-buffer-limit", "normal 0 0 0")
    assert syncs(two.p) == before


@pytest.mark.parametrize("two", ["moon-logged", "moon-redis"], indirect=True)
def test_trimming_by_groups_does_not_send_the_whole_stream(two):
    p, r = two.p, two.r
    rng = random.Random(1)
    p.pipeline([*[("XADD", "s", i, "f", rng.randbytes(200)) for i in range(1, 501)], ("XGROUP", "CREATE", "s", "g", 0),
                ("XREADGROUP", "GROUP", "g", "c", "COUNT", 300, "STREAMS", "s", ">"), ("XACK", "s", "g", 1, 2, 4, 6, 7, 250)])
    state = [("XRANGE", "s", "-", "+"), ("XPENDING", "s", "g")]
    for words in (("XADD", "s", "ACKED", "MAXLEN", 498, 501, "f", 1), ("XTRIM", "s", "ACKED", "MINID", 260),
                  ("XADD", "s", "DELREF", "MAXLEN", 490, "IDMP", "p", 1, "*", "f", 1), ("XTRIM", "s", "DELREF", "MAXLEN", "~", 380)):
        length, offset = p.call("XLEN", "s"), p.call("ROLE")[1]
        p.call(*words)
        catch_up(p, r)
        assert p.call("XLEN", "s") < length and r.pipeline(state) == p.pipeline(state)
        assert p.call("ROLE")[1] - offset < 20000
    assert info(r).get("replica_refused_commands", "0") == "0"


@pytest.mark.full
def test_waitaof_after_the_replicas_log_went_off_and_on(two):
    two.p.pipeline([("SET", i, bytes(1000)) for i in range(500)] + [("FLUSHALL",)])
    for value, count in (("no", 0), ("yes", 1)):
        catch_up(two.p, two.r)
        two.r.call("CONFIG", "SET", "appendonly", value)
        until(lambda count=count: two.p.pipeline([("INCR", "n"), ("WAITAOF", 0, 1, 3000)])[1] == [0, count])


def test_min_replicas_hold_from_the_first_request():
    with start_moon(args=["--min-replicas-to-write", 1]) as node:
        assert refused(node.client(), "SET", "k", 1).startswith("NOREPLICAS")


def test_min_replicas_and_stale_data(two):
    p, r = two.p, two.r
    p.call("CONFIG", "SET", "min-replicas-to-write", 1, "min-replicas-max-lag", 1000)
    r.call("CONFIG", "SET", "replica-serve-stale-data", "no")
    catch_up(p, r)
    r.call("REPLICAOF", "127.0.0.1", two.replica.port)  # The node is made a replica of itself, so its link never comes up.
    assert refused(r, "GET", "mark").startswith("MASTERDOWN")
    until(lambda: isinstance(p.pipeline([("SET", "k", 1)])[0], ReplyError))
    assert refused(p, "SET", "k", 1).startswith("NOREPLICAS") and p.call("GET", "mark")
    for client, flags, error in ((p, "", "NOREPLICAS"), (r, "", "READONLY"), (r, "no-writes", "MASTERDOWN")):
        assert refused(client, "EVAL", f"#!lua flags={flags}\nreturn 1", 0).startswith(error)
        assert client.call("EVAL", "#!lua flags=no-writes,allow-stale\nreturn 1", 0) == 1
    p.call("CONFIG", "SET", "min-replicas-to-write", 0)
    r.call("CONFIG", "SET", "replica-serve-stale-data", "yes")


def test_a_sibling_follows_the_promoted_replica_without_a_full_sync(two, servers):
    sibling = servers["redis"].client()
    follow(sibling, two.primary.port)
    catch_up(two.p, sibling)
    sibling.call("REPLICAOF", "127.0.0.1", servers["redis"].port)  # The sibling falls behind.
    catch_up(two.p, two.r)
    full, partial = syncs(two.r)
    two.r.call("REPLICAOF", "NO", "ONE")
    follow(sibling, two.replica.port)
    assert_equal(two.r, sibling)
    assert syncs(two.r) == (full, partial + 1)
    sibling.call("REPLICAOF", "NO", "ONE")


def test_vector_sets_reach_moon_and_do_not_disturb_redis(two, servers):
    p, redis = two.p, servers["redis"].client()
    two.r.call("REPLICAOF", "NO", "ONE")
    p.call("VADD", "v", "VALUES", 2, 1, 0, "a")
    for replica in (two.r, redis):
        follow(replica, two.primary.port)
    p.pipeline([("MULTI",), ("VADD", "v", "VALUES", 2, 0, 1, "b"), ("RENAME", "v", "w"), ("SET", "beside", 1), ("EXEC",)])
    catch_up(p, two.r, redis)
    assert two.r.call("VSIM", "w", "ELE", "b") == [b"b", b"a"]
    assert redis.pipeline([("EXISTS", "v", "w"), ("GET", "beside"), ("REPLICAOF", "NO", "ONE")]) == [0, b"1", b"OK"]
    assert "1 keys of types that only Moon has" in two.primary.log_tail()


def test_redis_follows_a_primary_of_a_cluster(two, servers):
    redis = servers["redis"].client()
    with start_moon(shards=2, args=["--cluster-enabled", "yes"]) as member:
        c = member.client()
        c.call_raw("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        until(lambda: c.pipeline([("SET", "before", 1)]) == [b"OK"])
        assert "cluster mode" in refused(c, "REPLICAOF", "127.0.0.1", two.primary.port)
        follow(redis, member.port)
        assert c.pipeline([("SET", "after", 2), ("WAIT", 1, 0)]) == [b"OK", 1]
        assert redis.call("MGET", "before", "after") == [b"1", b"2"]


def test_redis_cli_fetches_a_dump(two, tmp_path):
    two.p.call("DEBUG", "POPULATE", 500)
    subprocess.run(["redis-cli", "-p", str(two.primary.port), "--rdb", tmp_path / "dump.rdb"], check=True, capture_output=True, timeout=60)
    with start_oracle(folder=str(tmp_path)) as redis:
        assert contents(redis.client()) == contents(two.p)


@pytest.mark.full
def test_evictions_large_values_and_many_databases():
    many = ["--databases", 200]
    with start_moon(shards=3, args=[*many, "--shard-lending", "no"]) as primary, start_moon(shards=2, appendonly="yes", args=many) as replica:
        p, r = primary.client(), replica.client()
        r.call("SET", "old", 1)
        p.pipeline([("SELECT", 199), ("SADD", "set", *range(100000)), ("RPUSH", "list", *range(100000)), ("SETRANGE", "text", 5 * 10 ** 7, "x")])
        follow(r, primary.port)
        p.pipeline([("MULTI",), *[("COPY", "text", f"copy{i}") for i in range(3)], ("DEL", "copy0", "copy1", "text"), ("EXEC",)])
        assert_equal(p, r, read=lambda c: contents(c, 200))
        p.call("FLUSHALL")
        until(lambda: info(p, "memory")["lazyfree_pending_objects"] == "0")
        p.call("CONFIG", "SET", "maxmemory", "40mb", "maxmemory-policy", "allkeys-random")

        def write(c):
            for start_at in range(0, 8000, 20):
                c.pipeline([("APPEND", i, "x" * 3000) for i in range(start_at, start_at + 20)])

        together(*[client_of(primary, write, 60)] * 3)
        p.call("CONFIG", "SET", "maxmemory", 0)
        assert len(assert_equal(p, r)) > 1 and int(info(p, "stats")["evicted_keys"]) > 0
        assert syncs(p) == (1, 0)


@pytest.mark.full
def test_sentinel_promotes_a_replica(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path)) as primary, start_moon(shards=2) as replica:
        def sentinel_argv(port, _):
            (tmp_path / "sentinel.conf").write_text(f"port {port}\nbind 127.0.0.1\nsentinel monitor m 127.0.0.1 {primary.port} 1\n"
                                                    "sentinel down-after-milliseconds m 3000\n")
            return [reference_binary(), str(tmp_path / "sentinel.conf"), "--sentinel"]

        primary.client().call("SET", "n", 1)
        follow(replica.client(), primary.port)
        with start(sentinel_argv, None, None) as sentinel:
            until(lambda: "+slave" in sentinel.log_tail())
            primary.kill()
            until(lambda: "+switch-master" in sentinel.log_tail())
        assert replica.client().call("INCR", "n") == 2


def test_from_the_start_over_tls_as_a_user_until_the_primary_stops(tmp_path):
    certs, tls_port, conf = Certificates(tmp_path), free_port(), tmp_path / "moon.conf"
    tls = certs.args(certs.make("node", "DNS:node"))
    conf.write_text(f"replicaof 127.0.0.1 {tls_port}\ntls-replication yes\nmasteruser copy\nmasterauth wrong\nreplica-announce-ip db.example\n")
    with start_moon(shards=2, args=[*tls, *DEBUG, "--tls-port", tls_port]) as primary:
        p = primary.client()
        p.pipeline([("ACL", "SETUSER", "copy", "on", ">secret", "+psync", "+replconf", "+ping"), ("DEBUG", "POPULATE", 20000)])
        with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=[*tls, "--config", conf]) as replica:
            r = replica.client()
            until(lambda: "masterauth is refused" in replica.log_tail())
            r.call("CONFIG", "SET", "masterauth", "secret")
            catch_up(p, r)
            assert info(p)["slave0"].startswith("ip=db.example,")
            p.call("SET", "last", "x" * 2000000)
            primary.signal(signal.SIGTERM)
            assert primary.process.wait(60) == 0
            until(lambda: r.call("EXISTS", "last"))
            assert r.pipeline([("MULTI",), ("REPLICAOF", "NO", "ONE"), ("CONFIG", "REWRITE"), ("EXEC",)])[3] == [b"OK", b"OK"]
            replica.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path), args=["--config", conf]) as again:
        assert again.client().pipeline([("DBSIZE",), ("SET", "k", 1)]) == [20002, b"OK"]


@pytest.mark.parametrize("io", [None, pytest.param("epoll", marks=pytest.mark.full)])
def test_a_write_does_not_overtake_the_expiry_of_its_key(io):
    """A shard expires keys in the background, and the thread of the client takes it between two slices."""
    with start_moon(shards=4, io=io) as primary, start_moon() as replica, primary.client() as p, replica.client() as r:
        follow(r, primary.port)
        keys = 20_000
        for _ in range(10 if FULL else 3):
            p.call("EVAL", "for i = 0, ARGV[1] - 1 do redis.call('SET', i, 'old', 'PX', 1) end", 0, keys)
            until(lambda: p.call("DBSIZE") < keys, pause=0)
            for first in range(0, keys, 500):
                p.call("MSET", *[word for i in range(first, first + 500) for word in (i, "new")])
            catch_up(p, r)
            assert r.call("DBSIZE") == keys + 1
