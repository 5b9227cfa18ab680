"""Reads a WAL in which a tag rule was added while its keys existed."""
from moonlib.cluster import soon
from moonlib.server import start_moon
from system.node.data.persistence.test_formats_0_2 import unpack


def test_a_wal_with_the_steps_of_a_rule(tmp_path):
    """Two shards wrote it: RPUSH job:n n for n below 6, the rule `job:`, a further RPUSH and a DEL."""
    folder = unpack("rules-v1/dir.tar.gz", tmp_path / "dir")
    with start_moon(shards=3, folder=folder, appendonly="yes", args=["--cluster-enabled", "yes"]) as node, node.client() as c:
        soon(lambda: c.call_raw("GET", "other") == b"$1\r\n1\r\n")
        assert [c.call("LRANGE", f"job:{n}", 0, -1) for n in range(6)] == [[], [b"1", b"after"], [b"2"], [b"3"], [b"4"], [b"5"]]
        assert c.call("DBSIZE") == 6 and c.call("CLUSTER", "KEYSLOT", "job:1") == c.call("CLUSTER", "KEYSLOT", "job:2")


def test_a_wal_with_a_rule_in_braces_and_the_marks_of_keys_that_stay_in_their_group(tmp_path):
    """Two shards wrote it: SET job 1, RPUSH job\\x06n n for n below 6, the rule, a further RPUSH and a DEL."""
    folder = unpack("rules-v2/dir.tar.gz", tmp_path / "dir")
    with start_moon(shards=3, folder=folder, appendonly="yes", args=["--cluster-enabled", "yes"]) as node, node.client() as c:
        soon(lambda: c.call_raw("GET", "job") == b"$1\r\n1\r\n")
        assert [c.call("LRANGE", f"job\x06{n}", 0, -1) for n in range(6)] == [[], [b"1", b"after"], [b"2"], [b"3"], [b"4"], [b"5"]]
        assert c.call("DBSIZE") == 6 == c.call("CLUSTER", "COUNTKEYSINSLOT", c.call("CLUSTER", "KEYSLOT", "job"))


def test_a_wal_with_rules_that_respect_hash_tags_and_the_record_of_the_agent(tmp_path):
    """The agent has placed eight conversations. Then the rule `job:` was added in two steps, and `old:` as a legacy rule."""
    folder = unpack("rules-v3/dir.tar.gz", tmp_path / "dir")
    with start_moon(shards=3, folder=folder, appendonly="yes", args=["--cluster-enabled", "yes"]) as node, node.client() as c:
        soon(lambda: c.call_raw("GET", "old:1") == b"$1\r\n1\r\n")
        assert [c.call("GET", key) for key in ("{old:1}", "x:{job:1}", "x:{job:2}", "chat:7:count", "seen:7")] == [b"2", b"after", b"2", b"5", b"4"]
        assert c.call("DBSIZE") == 38 and c.call("STRLEN", "job:5") == (3 << 20) + 1
        assert [c.call("CLUSTER", "COUNTKEYSINSLOT", c.call("CLUSTER", "KEYSLOT", key)) for key in ("job:", "7", "old:")] == [12, 3, 1]
        assert [entry[:4] for entry in c.call("CLUSTER", "TAGRULES", "LIST")[-1]] == [[b"key", b"chat:0:log", b"state", b"placed"]]
