"""A replica finishes a full sync whose data fits into its memory, but not beside its old data."""
import os

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.together import until

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB


def fill(node, prefix, megabytes):
    c, value = node.client(), os.urandom(8000)
    for i in range(megabytes):
        c.pipeline([("SET", f"{prefix}{i}:{j}", value) for j in range(128)])


def resync(replica, old_megabytes, new_megabytes):
    with start_process(args=["--save", ""]) as primary:
        fill(replica, "old", old_megabytes)
        fill(primary, "new", new_megabytes)
        c = replica.client()
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"master_link_status:up" in c.call("INFO", "replication"), pause=0.05)
        assert c.call("DBSIZE") == new_megabytes * 128


def test_a_limit_on_address_space_counts_for_the_old_data(tmp_path):
    in_container(LIMIT)  # This skips a sanitized build.
    log = tmp_path / "messages"
    with start_process(shards=2, args=["--save", "", "--logfile", log], prefix=["prlimit", f"--as={320 * MIB}", "--core=0"]) as replica:
        resync(replica, 120, 120)
        assert "does not fit into memory" not in log.read_text()


def test_old_data_makes_room_for_a_primary_that_has_grown():
    with start_process(shards=2, args=["--save", "", "--maxmemory", "128mb"], prefix=in_container(LIMIT)) as replica:
        resync(replica, 55, 115)
        assert peak_bytes(replica) < LIMIT
