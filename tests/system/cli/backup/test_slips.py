"""Tests what helps to undo a slip: the log of flushes and drops, restores of some keys, and the question before an eviction."""
import json
import os
import re

import pytest

from moonlib.cluster import start_cluster
from moonlib.copies import OPTIONS, Anywhere, ctl, done
from moonlib.group_replication import STEADY
from moonlib.groups import in_sync, set_mode
from moonlib.resp import ReplyError
from moonlib.server import start_moon

LINE = re.compile(r"erase: (.*) in database (\d+) is requested by user (\S+) from (.*); the moment before it is (\S+)")
KEYS = [f"user:{i}" for i in range(40)]


def erasures(*nodes):
    lines = []
    for node in nodes:
        with open(os.path.join(node.folder, "erasures.log"), encoding="utf-8") as log:
            lines += LINE.findall(log.read())
    return lines


LOGGED = {"appendonly": "yes", "args": ["--logfile", "erasures.log", "--loglevel", "notice"]}


@pytest.mark.parametrize("shards", [1, 4])
def test_each_way_to_erase_is_logged_once(shards):
    with start_moon(shards=shards, **LOGGED) as node, node.client() as c, node.client() as guest:
        c.pipeline([("ACL", "SETUSER", "ops", "on", "nopass", "~*", "+@all"), ("ACL", "SETUSER", "guest", "on", "nopass"), ("AUTH", "ops", "x")])
        guest.call("AUTH", "guest", "x")
        with pytest.raises(ReplyError, match="NOPERM"):
            guest.call("FLUSHALL")
        workspace = c.call("WS", "CREATE", "acme").decode()
        c.pipeline([("FT.CREATE", "i\nx", "SCHEMA", "t", "TEXT"), ("FT.DROPINDEX", "i\nx", "DD"), ("WS", "DROP", workspace), *(("SET", key, 1) for key in KEYS),
                    ("FLUSHALL",), ("SELECT", 2), ("MULTI",), ("FLUSHDB",), ("EXEC",), ("EVAL", "redis.call('flushall')", 0)])
        lines = erasures(node)
        assert [line[:3] for line in lines] == [("FT.DROPINDEX i?x DD", "0", "ops"), (f"WS DROP {workspace}", "0", "ops"), ("FLUSHALL", "0", "ops"),
                                                ("FLUSHDB", "2", "ops"), ("flushall", "2", "ops")]
        assert f"addr={lines[0][3]} ".encode() in c.call("CLIENT", "INFO")


def test_the_logged_moment_restores_every_acknowledged_key(tmp_path):
    with start_moon(shards=4, **LOGGED) as node, node.client() as c:
        for key in KEYS:
            c.call("SET", key, "old")
        c.call("FLUSHALL")
        c.call("SET", KEYS[1], "new")
        done("backup", "create", tmp_path, "-p", node.port)
        code, _, err = ctl("restore", tmp_path, "--at", erasures(node)[0][4], "--merge", "-p", node.port)
        assert code == 0 and re.findall("conflict: (.*)", err) == [KEYS[1]]
        assert c.call("MGET", *KEYS) == [b"old", b"new", *[b"old"] * 38]


def test_a_slip_is_undone_in_a_group_with_an_async_replica(tmp_path):
    """A replica's times are not exact enough, so a backup that was read from one is followed by another."""
    with start_cluster(1, 1, appendonly="yes", args=[*LOGGED["args"], *STEADY]) as cluster:
        set_mode(cluster.nodes, "async")
        primary = in_sync(cluster.nodes)[0]
        for key in KEYS:
            primary.call("SET", key, "old")
        primary.call("FLUSHALL")
        restore = ("restore", tmp_path, "--at", erasures(primary)[0][4], "--merge", "-p", primary.port)
        done("backup", "create", tmp_path, "-p", primary.port)
        code, _, err = ctl(*restore, "--dry-run")
        # A busy machine may have spared the replica, and one that has just joined may not reach back so far.
        assert code == 0 or "--from-primaries" in err or "no backup reaches" in err, err
        done("backup", "create", tmp_path, "--from-primaries", "-p", primary.port)
        done(*restore)
        assert primary.call("DBSIZE") == len(KEYS)


def test_a_cluster_logs_at_the_node_that_the_client_talks_to():
    with start_cluster(2, appendonly="yes", args=[*LOGGED["args"], "--cluster-mode", "proxy"]) as cluster:
        first, second = cluster.nodes
        with Anywhere([first]) as c:
            for words in (("FT.CREATE", "ix", "SCHEMA", "t", "TEXT"), ("FT.DROPINDEX", "ix"), ("FLUSHALL",)):
                c.call(*words)
        assert {line[0] for line in erasures(first)} == {"FT.DROPINDEX ix", "FLUSHALL"} and not erasures(second)


def test_a_restore_takes_a_list_or_a_pattern(tmp_path):
    url, names = tmp_path / "b", tmp_path / "keys"
    with start_moon(**OPTIONS) as node, node.client() as c:
        def restore(*options):
            return ctl("restore", url, "-p", node.port, *options)

        def state():
            return {key.decode(): c.call("GET", key).decode() for key in c.call("KEYS", "*")}

        c.pipeline([*(("SET", key, "old") for key in [*KEYS, "a b "]), ("FT.CREATE", "ix", "SCHEMA", "t", "TEXT")])
        done("backup", "create", url, "-p", node.port)
        c.pipeline([("FLUSHALL",), ("SET", "user:2", "new"), ("SET", "user:x", "new"), ("SET", "other", "new")])
        before = state()
        names.write_bytes("\ufeffuser:1\r\nuser:2\r\n\r\na b \r\nuser:1\r\nnever".encode())
        for how in ((), ("--merge",), ("--replace",)):
            code, out, err = restore("--keys", names, "--dry-run", "-o", "json", *how)
            assert code == 0 and "conflict: user:2\n" in err and err.count("not in the backup") == 1 and "not in the backup: never" in err
            assert (json.loads(out)["keys_in_backup"], json.loads(out)["keys_in_conflict"]) == (3, 1)
        assert restore("--keys", names)[0] == restore("--keys", names, "--replace")[0] == 5
        assert restore("--match", "oth*", "--replace", "--yes")[0] == 3 and restore("--match", "*", "--keys", names)[0] == 2
        assert state() == before
        assert restore("--keys", names, "--merge")[0] == 0
        assert state() == {**before, "user:1": "old", "a b ": "old"} and c.call("FT._LIST") == []
        assert restore("--match", "user:?", "--replace", "--yes")[0] == 0
        assert state() == {"other": "new", "a b ": "old", **{key: "old" for key in KEYS[:10]}}


def test_health_tells_how_far_the_archive_is_behind():
    with start_moon(**OPTIONS) as node, node.client() as c:
        assert "its archive" not in done("health", "-p", node.port, "--wait", "60s")
        c.call("BACKUP.NOTE", 0, (int(c.call("TIME")[0]) - 3600) * 10**6)
        assert "its archive can restore no moment of the last 6" in done("health", "-p", node.port, "--wait", "60s")


def test_a_setting_that_would_evict_most_keys_needs_consent():
    with start_moon() as node, node.client() as c:
        def config_set(*words):
            return ctl("config", "set", *words, "-p", node.port)

        c.pipeline([("SET", key, "x" * 1000) for key in KEYS])
        assert config_set("maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")[0] == 0
        code, _, err = config_set("MAXMEMORY", 4)
        assert code == 5 and "EVICT most of its 40 keys" in err and "EVICT" in config_set("maxmemory", 4, "--dry-run")[2]
        assert config_set("maxmemory-policy", "volatile-lru", "maxmemory", 4)[0] == 0
        assert config_set("maxmemory-policy", "allkeys-random")[0] == 5 and c.call("DBSIZE") == len(KEYS)
        assert config_set("maxmemory-policy", "allkeys-random", "--yes")[0] == 0
