"""A replica applies a transaction in one step. Its values may be on disk there, and take more memory together than the replica has."""
import contextlib

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.offload import ON
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

LIMIT = 96 << 20
TEXT, DOCUMENTS = "compresses well " * 30_000, 240
SETTINGS = [*ON, "--enable-debug-command", "yes", "--workspace-time-share", 100]
STEPS = {"deletes": [("FT.DROPINDEX", "i", "DD")],
         "changes": [("MULTI",), *[("HSET", i, "n", -1) for i in range(DOCUMENTS)], ("EXEC",)]}


@contextlib.contextmanager
def start_pair(kind):
    """Yields a primary with memory to spare, and its replica in a container."""
    small = {"args": [*SETTINGS, "--maxmemory", "64mb"], "prefix": in_container(LIMIT)}
    if kind == "group":
        with start_cluster(1, shards=2, args=SETTINGS) as cluster:
            yield cluster.nodes[0].server, cluster.add(cluster.nodes[0], **small).server
    else:
        with start_process(shards=2, args=SETTINGS) as primary, start_process(shards=2, **small) as replica:
            replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
            yield primary, replica


@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("kind", ["REPLICAOF", "group"])
def test_a_transaction_over_many_cold_values_fits(kind, step):
    with start_pair(kind) as (primary, replica):
        tenant = Workspace(primary, "BYTES", "200mb")
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        for i in range(DOCUMENTS):
            c.call("HSET", i, "t", TEXT, "n", i)
            until(lambda: c.call("WAIT", 1, 1000) == 1)
        c.pipeline(STEPS[step])
        until(lambda: c.call("WAIT", 1, 1000) == 1)
        assert peak_bytes(replica) < LIMIT
        assert c.call("DBSIZE") == (0 if step == "deletes" else DOCUMENTS)
        assert replica.client().call("DEBUG", "DIGEST") == tenant.admin.call("DEBUG", "DIGEST")
