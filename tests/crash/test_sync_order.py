"""Takes nodes and moonctl through all that makes files, and checks the order of their syncs (moonlib/sync_order.py)."""
import pytest

from crash.test_power import checkpoint, write
from moonlib.cluster import Node, soon
from moonlib.copies import done
from moonlib.faulty import build_library
from moonlib.server import start_process
from moonlib.sync_order import SyncOrder
from moonlib.together import until


@pytest.fixture(scope="module", name="library")
def fixture_library(tmp_path_factory):
    return build_library("faulty_names", tmp_path_factory.mktemp("names"))


@pytest.fixture(name="order")
def fixture_order(library, tmp_path):
    return SyncOrder(library, tmp_path)


def start(order, folder, *args, **options):
    return start_process(**{"shards": 2, "appendonly": "yes", **options}, prefix=order.prefix, args=["--dir", folder, "--appendfsync", "always", *args])


def assert_synced(order):
    """A running node may be preparing the next segments of its WAL, or appending to its Raft log."""
    left = [name for name in order.unsynced() if "/log/log-" not in name and "/raft/" not in name]
    assert not left, "\n".join(left)


def test_a_node_from_its_first_start(order, tmp_path):
    (tmp_path / "moon.conf").touch()
    (tmp_path / "users.acl").touch()
    for shards in (2, 3):
        with start(order, tmp_path / "data", "--config", tmp_path / "moon.conf", "--aclfile", tmp_path / "users.acl", shards=shards) as node:
            client = node.client()
            assert_synced(order)
            write(client, "x" * 1000)
            checkpoint(client)
            for words in ("SAVE", "ACL SAVE", "CONFIG REWRITE", f"CDC.SLOT CREATE slot{shards} $"):
                client.call(*words.split())
                assert_synced(order)
            write(client, "y")
        assert order.unsynced() == []
    assert order.renamed >= {"MANIFEST", "SLOTS", "dump.rdb", "users.acl", "moon.conf"}


def test_a_node_that_imports_a_dump(order, tmp_path):
    with start(order, tmp_path / "data", appendonly="no") as node:
        write(node.client(), "old")
        node.client().call("SAVE")
    with start(order, tmp_path / "data") as node:
        assert node.client().call("GET", "key0") == b"old"
        assert_synced(order)


def test_a_node_that_turns_its_wal_on_and_becomes_a_replica(order, tmp_path):
    with start_process() as primary, start(order, tmp_path / "data", appendonly="no") as node:
        write(primary.client(), "new")
        client = node.client()
        write(client, "old")
        client.call("CONFIG", "SET", "appendonly", "yes")
        until(lambda: "MANIFEST" in order.renamed or order.follow())
        client.call("ACL", "SETUSER", "ann")
        client.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: client.call("GET", "key0") == b"new")
    assert order.unsynced() == []


def test_a_member_of_a_cluster(order, tmp_path):
    node = Node(str(tmp_path / "data"), prefix=order.prefix, appendonly="yes", args=["--appendfsync", "always"])
    for _ in range(2):
        with node.start().server:
            node.error("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            soon(lambda: node.error("SET", "key", "new") == "")
            node.call("ACL", "SETUSER", "ann", "on", ">secret")
        assert order.unsynced() == []


def test_backups_and_exports(order, tmp_path):
    def run(*words):
        out = done(*words, env=order.env)
        assert not order.unsynced(), "\n".join(order.unsynced())
        return out

    (tmp_path / "data").mkdir()
    with start_process(shards=2, appendonly="yes", folder=str(tmp_path / "data")) as node:
        write(node.client(), "x")
        run("export", "rdb", tmp_path / "export.rdb", "-p", node.port)
        run("backup", "create", tmp_path / "live", "-p", node.port)
    made = run("backup", "create", tmp_path / "stopped", "--dir", tmp_path / "data").split()[-1]
    run("backup", "restore", made, tmp_path / "restored")
