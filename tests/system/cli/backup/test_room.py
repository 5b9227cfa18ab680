"""A restore that does not fit its target is refused before it deletes anything, and one that fits is not."""
import os

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.copies import OPTIONS, Anywhere, ctl, done
from moonlib.released import LEVEL_3, released_binary
from moonlib.server import start_process
from moonlib.workspaces import Workspace

MIB = 1 << 20


def fill(c, prefix, mib, *options):
    c.pipeline([("SET", f"{prefix}{i}", "v" * 8000, *options) for i in range(mib * 128)])


def backup_of(folder, write):
    with start_process(shards=2, appendonly="yes") as node, node.client() as c:
        write(c)
        done("backup", "create", folder, "-p", node.port)
    return folder


@pytest.fixture(name="many", scope="module")
def many_values(tmp_path_factory):
    """8 MiB without a TTL, and as much with one."""
    return backup_of(tmp_path_factory.mktemp("many"), lambda c: (fill(c, "a:", 8), fill(c, "b:", 8, "EX", 99999)))


@pytest.fixture(name="large", scope="module")
def one_large_value(tmp_path_factory):
    return backup_of(tmp_path_factory.mktemp("large"), lambda c: c.call("SET", "large", os.urandom(16 * MIB)))


def replace(backup, node, *more):
    return ctl("restore", backup, "-p", node.port, "--replace", "--yes", *more)


def assert_refused(backup, node, c, why, *more):
    c.call("SET", "a:mine", 1)
    for dry in ((), ("--check",)):
        code, _, err = replace(backup, node, *more, *dry)
        assert c.call("GET", "a:mine") == b"1", err
        assert code == 5 and why in err and "The target is unchanged." in err, err
    assert b"backup_unfinished_restore:0" in c.call("INFO", "persistence")


def assert_restored(backup, node, *more):
    code, _, err = replace(backup, node, *more)
    assert code == 0, err


@pytest.mark.parametrize("setting", ["proto-max-bulk-len", "client-query-buffer-limit"])
def test_a_value_must_fit_into_a_request(large, setting):
    with start_process(args=[f"--{setting}", "15mb"]) as node, node.client() as c:
        assert_refused(large, node, c, f"has a {setting} of 15.0 MiB")
        c.call("CONFIG", "SET", setting, "17mb")
        assert_restored(large, node)


def test_the_largest_value_must_fit_into_the_process(large):
    with start_process(appendonly="yes", prefix=in_container(56 * MIB)) as node, node.client() as c:
        assert_refused(large, node, c, "to load the value of large")


def test_a_large_value_gets_the_memory_of_a_deleted_one(large):
    """The hash is freed in the background."""
    with start_process(appendonly="yes", prefix=in_container(84 * MIB)) as node, node.client() as c:
        for first in range(0, 400_000, 10_000):
            c.call("HSET", "old", *(word for i in range(first, first + 10_000) for word in (i, "v" * 100)))
        assert_restored(large, node)
        assert c.call("STRLEN", "large") == 16 * MIB and peak_bytes(node) < 84 * MIB


SMALLER_IN_A_BACKUP = {
    "graph": lambda c: c.pipeline([("GRAPH.QUERY", "large", "UNWIND range(1, 3000) AS i CREATE (:P {i: i})-[:R]->(:Q)")] * 30),
    "filter": lambda c: c.call("BF.RESERVE", "large", 0.01, 12_000_000),
    "queue": lambda c: c.pipeline([("MQ", "CREATE", "large"), *[("MQ", "PUSH", "large", "f", 1)] * 100_000]),
    "JSON": lambda c: c.call("JSON.SET", "large", "$", "[" + ",".join(["[[1]]"] * 500_000) + "]"),
}


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=pytest.mark.full if kind != "graph" else ()) for kind in SMALLER_IN_A_BACKUP])
def test_the_smallest_target_that_passes_the_check_takes_the_value(kind, tmp_path):
    backup = backup_of(tmp_path, SMALLER_IN_A_BACKUP[kind])
    for limit in range(48, 400, 12):
        with start_process(appendonly="yes", prefix=in_container(limit * MIB)) as node, node.client() as c:
            c.call("SET", "mine", 1)
            code, _, err = replace(backup, node)
            if code == 0:
                return
            assert c.call("GET", "mine") == b"1", err
    pytest.fail(err)


def test_all_data_must_fit_into_the_process(many):
    with start_process(prefix=in_container(56 * MIB)) as node, node.client() as c:
        fill(c, "other:", 32)
        assert_refused(many, node, c, "it refuses writes at 49.0 MiB", "--match", "[ab]:*")
        assert_restored(many, node)


def test_only_the_deleted_keys_make_room(many):
    with start_process(shards=2, args=["--maxmemory", "22mb"]) as node, node.client() as c:
        fill(c, "other:", 16)
        assert_refused(many, node, c, "its maxmemory is 22.0 MiB", "--prefix", "a:")
        assert_restored(many, node)
        assert_restored(many, node, "--prefix", "a:")
        done("restore", many, "-p", node.port, "--merge", "--check")


def test_keys_that_become_history_make_no_room(many):
    with start_process(args=["--maxmemory", "22mb"]) as node, node.client() as c:
        fill(c, "other:", 12)
        c.call("TEMPORAL.RETAIN", "other:", 3_600_000)
        assert_refused(many, node, c, "its maxmemory is 22.0 MiB")


def test_offload_and_eviction_make_room(many):
    with start_process(args=["--maxmemory", "7mb", "--maxmemory-policy", "volatile-lru"]) as node, node.client() as c:
        assert_refused(many, node, c, "cannot evict or offload")
        for settings in (("maxmemory", "14mb"), ("maxmemory", "7mb", "maxmemory-policy", "allkeys-lru")):
            c.call("CONFIG", "SET", *settings)
            code, _, err = replace(many, node, "--check")
            assert code == 0 and "will evict keys" in err, err
        c.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "disk-offload", "yes")
        assert_restored(many, node)


NEVER_OFFLOADED = {
    "queues": lambda i: [("MQ", "CREATE", i), ("MQ", "PUSH", i, "body", "v" * 500_000)],
    "graphs": lambda i: [("GRAPH.QUERY", i, "CREATE (:N {text: '%s'})" % ("v" * 500_000))],
    "vector sets": lambda i: [("VADD", i, "VALUES", 2, 1, 1, "e", "SETATTR", '{"text": "%s"}' % ("v" * 500_000))],
    "long names": lambda i: [("SET", str(i) + "k" * 5000, "v" * 500_000)],
}


@pytest.mark.parametrize("kind", NEVER_OFFLOADED)
def test_offload_makes_no_room_for_what_stays_in_memory(kind, tmp_path):
    backup = backup_of(tmp_path, lambda c: [c.call(*command) for i in range(24) for command in NEVER_OFFLOADED[kind](i)])
    with start_process(args=["--maxmemory", "7mb", "--disk-offload", "yes"]) as node, node.client() as c:
        assert_refused(backup, node, c, "cannot evict or offload")


@pytest.mark.parametrize("how", [(), ("--replace",), ("--merge",)], ids=str)
def test_a_dry_run_only_shows_the_plan(how, tmp_path):
    backup = backup_of(tmp_path, lambda c: c.call("SET", "k", os.urandom(MIB)))
    max((path for path in backup.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size).write_bytes(b"damaged")
    with start_process() as node:
        assert [ctl("restore", backup, "-p", node.port, *how, dry)[0] for dry in ("--dry-run", "--check")] == [0, 10]


def test_each_primary_must_hold_its_part(many):
    with start_cluster(2, **OPTIONS) as target, Anywhere(target.nodes) as c:
        target.wait_ok()
        first, second = target.nodes
        first.call("CONFIG", "SET", "maxmemory", "15mb")
        second.call("CONFIG", "SET", "maxmemory", "7mb")
        assert_refused(many, first, c, f":{second.port} would hold")
        second.call("CONFIG", "SET", "maxmemory", "15mb")
        assert_restored(many, first)


def test_the_target_must_have_the_databases(tmp_path):
    backup = backup_of(tmp_path, lambda c: c.pipeline([("SELECT", 9), ("SET", "k", 1)]))
    with start_process(args=["--databases", 4]) as node, node.client() as c:
        assert_refused(backup, node, c, "keys in database 9")


@pytest.mark.parametrize("choice", ["--workspace", "--prefix"])
def test_quotas_and_the_limit_on_elements_stop_no_restore(choice, tmp_path):
    with start_process(appendonly="yes", prefix=in_container(100 * MIB)) as node:
        tenant = Workspace(node)
        c = tenant.client()
        c.pipeline([("HSET", "h", "f", bytes(5 * MIB)), ("SET", "k", 1)])
        tenant.quota("BYTES", "1mb", "KEYS", 1)
        done("backup", "create", tmp_path, "-p", node.port)
        assert_restored(tmp_path, node, choice, (tenant.id if choice == "--workspace" else tenant.prefix).decode())
        assert c.pipeline([("HSTRLEN", "h", "f"), ("DBSIZE",)]) == [5 * MIB, 2] and tenant.info()["quota_keys"] == 1


@pytest.mark.full
def test_the_previous_release_is_checked_too(many):
    with start_process(binary=released_binary(LEVEL_3), args=["--maxmemory", "12mb"]) as node, node.client() as c:
        assert_refused(many, node, c, "its maxmemory is 12.0 MiB")
        c.call("CONFIG", "SET", "maxmemory", "24mb")
        assert_restored(many, node)
