"""Data meets other tag rules than it was written with: in a restore, an import, an export, a full sync, a member's own dump, or a lagging member."""
import contextlib
import signal

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import Running, done, move_slots
from moonlib.group_replication import assert_equal
from moonlib.groups import in_sync
from moonlib.resp import ReplyError, encode
from moonlib.server import start_process
from system.node.cluster.placement.test_moving import OPTIONS, await_rules, change

PLAIN, BRACED = "job:q::mq:dlq", "{job:q}::mq:dlq"


def kill_message(client, queue):
    client.pipeline([("MQ", "CREATE", queue, "MAXDELIVERY", 1, "LEASE", 600000), ("MQ", "PUSH", queue, "f", "dead")])
    assert client.call("MQ", "NACK", queue, client.call("MQ", "POP", queue)[0][0]) == 1


def letters(client, queue="job:q"):
    (reply,) = client.pipeline([("MQ", "DLQLEN", queue)])
    return reply.text.decode() if isinstance(reply, ReplyError) else reply


def add_without_a_member(node, rule):
    """The missing member may have led the Raft log."""
    soon(lambda: not node.error("CLUSTER", "TAGRULES", "ADD", rule))


@contextlib.contextmanager
def following(log, source, target):
    with Running(log, "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", target.port, "--replace", "--yes") as run:
        soon(lambda: "changes follow" in run.said())
        yield run


@pytest.fixture(name="ruled")
def fixture_ruled():
    with start_cluster(2, 0, **OPTIONS) as cluster:
        change(cluster.nodes[0], "ADD", "job:", "LEGACY")
        await_rules(cluster, [b"job:"])
        yield cluster.nodes[0]


def test_a_queue_keeps_its_dead_letters_through_a_cutover_and_back(ruled, tmp_path):
    with start_process(shards=4, appendonly="yes") as alone, alone.client() as client, ruled.client() as first:
        with following(tmp_path / "there.log", ruled, alone):
            for db in (3, 0):
                first.call("SELECT", db)
                kill_message(first, "job:q")
            soon(lambda: client.call("EXISTS", PLAIN))
            assert "moonctl import cutover renames them" in letters(client) and letters(client, "{tagged}") == 0
            assert "are now" in done("import", "cutover", "-p", alone.port)
        for db in (3, 0):
            assert client.pipeline([("SELECT", db), ("MQ", "DLQLEN", "job:q"), ("KEYS", "*dlq")]) == [b"OK", 1, [BRACED.encode()]]
        assert letters(client, "none") == 0
        kill_message(client, "{job:tagged}")
        with following(tmp_path / "back.log", alone, ruled):
            done("import", "cutover", "-p", ruled.port)
        assert [letters(first, queue) for queue in ("job:q", "{job:tagged}", "none")] == [1, 1, 0] and first.call("EXISTS", BRACED) == 0


@pytest.mark.full
def test_a_site_that_is_promoted_without_its_import_refuses_until_it_is_cut_over(ruled, tmp_path):
    kill_message(ruled.connection, "job:q")
    with start_process(appendonly="yes", folder=tmp_path) as alone, following(tmp_path / "import.log", ruled, alone):
        pass
    with start_process(appendonly="yes", folder=tmp_path) as alone, alone.client() as client:
        client.call("SITE", "PROMOTE")
        kill_message(client, "job:q")
        assert "another name" in letters(client)
        done("import", "cutover", "--force", "-p", alone.port)
        soon(lambda: letters(client) == 2)


def test_an_export_loads_with_its_dead_letters(ruled, tmp_path):
    kill_message(ruled.connection, "job:q")
    done("export", "rdb", tmp_path / "dump.rdb", "--for", "moon", "-p", ruled.port)
    with start_process(shards=4, folder=tmp_path) as alone, alone.client() as client:
        assert letters(client) == 1 and client.call("KEYS", "*dlq") == [BRACED.encode()]


def test_a_restore_brings_its_keys_before_the_timers_of_a_queue_write_them(tmp_path):
    with start_process(appendonly="yes") as alone, alone.client() as client:
        kill_message(client, "job:q")
        client.pipeline([("MSET", *(word for n in range(5000) for word in (n, n))), ("MQ", "PUSH", "job:q", "f", "late"), ("MQ", "POP", "job:q", "LEASE", 1500),
                         ("SET", "job:fired", 100), ("MQ", "TRIGGER", "job:q", "CMD", 2, "INCR", "job:fired", "DEBOUNCE", 1500),
                         ("MQ", "PUSH", "job:q", "f", "x" * 50000)])
        done("backup", "create", tmp_path / "backup", "-p", alone.port)
        soon(lambda: letters(client) == 2)
    with start_cluster(1, 0, appendonly="yes", args=["--cluster-mode", "redirect"]) as cluster:
        (node,) = cluster.nodes
        change(node, "ADD", "job:", "LEGACY")
        done("restore", tmp_path / "backup", "-p", node.port, "--yes")
        soon(lambda: letters(node.connection) == 2 and int(node.call("GET", "job:fired")) > 100)
        assert node.call("KEYS", "*dlq") == [PLAIN.encode()]


@pytest.mark.parametrize("by", ["rule", "slots"])
def test_a_node_without_a_wal_dumps_the_keys_that_have_moved_to_it(by):
    keys = [f"job:{n}" for n in range(40)]
    with start_cluster(2, 0, args=[*OPTIONS["args"], "--save", "3600 1"]) as cluster:
        first, second = cluster.nodes
        assert first.call("CLUSTER", "KEYSLOT", "job:") >= 8192
        first.call("MSET", *(word for key in keys for word in (key, 1)))

        def dumps():
            return int(second.text("INFO", "persistence").split("rdb_saves:")[1].split()[0])

        for node in cluster.nodes:
            soon(lambda node=node: not node.error("SAVE"))
        before = dumps()
        change(first, "ADD") if by == "rule" else move_slots(first, second, 0, 4000)
        soon(lambda: dumps() > before)
        second.kill()
        second.start()
        soon(lambda: not first.error("EXISTS", *keys))
        assert first.call("EXISTS", *keys) == len(keys)


@pytest.mark.parametrize("definition, shards", [(("FT.CREATE", "jobs", "SCHEMA", "t", "TEXT"), (2, 3, 1)), (("TEMPORAL.RETAIN", "", 600000), (2, 5, 5))])
def test_a_replica_that_has_missed_a_change_starts_again(definition, shards):
    """Its WAL has each key twice, in different slots: before and after a full sync. Each of its shards reads all of the primary's streams."""
    with start_cluster(1, 0, **{**OPTIONS, "shards": 4}) as cluster:
        (primary,) = cluster.primaries
        cluster.add(shards=1)  # It keeps the majority of the Raft log.
        replica = cluster.add(primary, shards=shards[0])
        cluster.settle()
        primary.connection.pipeline([definition, *(("HSET", f"job:{n}:{part}", "t", "a") for n in range(30) for part in "ab")])
        assert_equal(*in_sync([primary, replica]))
        replica.stop()
        add_without_a_member(primary, "job:*:")
        for count in shards[1:]:
            replica.start(shards=count)
            assert_equal(*in_sync([primary, replica]))
            replica.stop()
        assert "cannot be applied" not in replica.log()


def test_a_member_that_has_not_heard_of_a_rule_shows_no_redirect():
    with start_cluster(3, 0, **OPTIONS) as cluster:
        front = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        clients = [front.client() for _ in range(24)]
        for n, client in enumerate(clients):
            client.call("SET", f"job:{n}", 1)
        front.signal(signal.SIGSTOP)
        add_without_a_member(cluster.nodes[0], "job:")
        for n, client in enumerate(clients):
            client.send(encode(["INCR", f"job:{n}"] if n % 2 else ["EVAL", "return redis.call('INCR', KEYS[1])", 1, f"job:{n}"]))
        front.signal(signal.SIGCONT)
        replies = {client.read_raw() for client in clients}
        assert {reply for reply in replies if not reply.startswith((b"-TRYAGAIN", b"-CLUSTERDOWN"))} <= {b":2\r\n"}
