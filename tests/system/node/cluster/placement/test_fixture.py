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
