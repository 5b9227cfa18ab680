"""The source of a migration deletes keys with long names within its memory limit."""
import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.together import until

LIMIT = 160 << 20


@pytest.mark.full
def test_the_purge_takes_long_names_in_small_slices():
    args = ["--maxmemory", "128mb", "--save", ""]
    with start_cluster(1, 1, shards=2, appendonly="yes", args=args, prefix=in_container(LIMIT)) as cluster:
        source, target = cluster.primaries[0], cluster.add(args=[], prefix=[])
        cluster.wait_ok()
        c = source.client()
        for i in range(33):
            name = f"{{06S}}{i}" + "k" * 3_000_000  # The tag is that of slot 0.
            until(lambda name=name: c.call_raw("SET", name, 1) == b"+OK\r\n")
            assert c.call("WAIT", 1, 0) == 1
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
        until(lambda: int(c.call("INFO", "memory").split(b"used_memory_dataset:")[1].split()[0]) < 1 << 20, pause=0.05)
        assert target.call("CLUSTER", "COUNTKEYSINSLOT", 0) == 33
        assert peak_bytes(source.server) < LIMIT
