"""moonctl shell on a cluster's ordinary port."""
import subprocess

from moonlib.cluster import start_cluster
from moonlib.server import moonctl_binary


def test_transactions_use_any_keys_and_a_flush_stays_on_its_node():
    with start_cluster(primaries=2, shards=1) as cluster:
        first, second = cluster.nodes  # The first has the key b, and the second a.
        lines = ["TXN BEGIN", "INCR b", "INCR a", "TXN COMMIT", "WATCH a b", "GET a", "MULTI", "INCR a", "INCR b", "EXEC", "MGET a b", "DBSIZE", "FLUSHALL"]
        done = subprocess.run([moonctl_binary(), "shell", "--yes", "--raw", "-p", str(first.port)], input="\n".join(lines), capture_output=True,
                              text=True, check=False)
        assert done.stdout.split()[-6:] == ["2", "2", "2", "2", "1", "OK"], done
        assert (first.call("DBSIZE"), second.call("GET", "a")) == (0, b"2")
