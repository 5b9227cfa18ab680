"""redis-py, ioredis and Jedis move money by transactions with an id, with their default pools and retries. Their connections are cut, their
node restarts, and primaries fail over. Each program prints `ok` or `error <text>` for each transfer."""
import contextlib

import pytest

from moonlib.cluster import start_cluster
from moonlib.groups import groups_of, in_sync, set_mode
from test_failover_clients import Writer, planned, sigkill_and_restart, sigterm, stalled

pytestmark = [pytest.mark.full, pytest.mark.timeout(1500)]  # The clients may have to be built first.

PROGRAMS = {"redis-py": ("python", "transfers.py"), "ioredis": ("node", "transfers.mjs"), "jedis": ("java", "clients.Transfers")}


def test_transfers_keep_their_sum():
    with start_cluster(primaries=2, replicas=2, appendonly="yes", args=["--cluster-mode", "proxy"]) as cluster:
        groups, front = groups_of(cluster), cluster.nodes[0]
        for members in groups:
            set_mode(members, "sync")
        with contextlib.ExitStack() as stack:
            writers = [stack.enter_context(contextlib.closing(Writer(name, front.port, built))) for name, built in PROGRAMS.items()]
            for group, event in (0, sigkill_and_restart), (1, sigkill_and_restart), (0, planned), (0, sigterm), (1, planned), (1, sigterm):
                for _ in range(10):
                    assert not stalled(writers, 120)
                    front.call("CLIENT", "KILL", "LADDR", f"127.0.0.1:{front.port}")
                list(event(*in_sync(groups[group])[:2]))
            assert not stalled(writers, 120)
        reader = in_sync(groups[0])[0]
        balances = [int(n or 0) for n in reader.call("MGET", *(f"{side}:{i}" for side in ("from", "to") for i in range(50)))]
        print(*(f"{w.name}: {len(w.writes)} transfers, {len(w.errors)} errors, {sum('two connections' in e for e in w.errors)} repeats." for w in writers))
        assert sum(balances) == 0 and sum(balances[50:]) >= 7 * sum(len(w.writes) for w in writers)
