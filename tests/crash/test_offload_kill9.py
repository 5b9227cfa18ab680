"""Kills the node while values are offloaded, loaded and read for a checkpoint. test_offload_matrix.py is the long form."""
from test_kill9 import SEED, Rewriter, State, Writer

from moonlib.offload import ALL_COLD, count
from moonlib.server import start_moon
from moonlib.together import until

SETUPS = [(2, "uring", "everysec"), (4, "epoll", "always"), (1, "uring", "no"), (3, "epoll", "everysec")]
WRITERS = 3
LOADS = 100  # This many cold values are loaded before each kill.


def kill_at_work(node, client, states, where):
    loads = count(client, "loads")
    threads = [Rewriter(node.port, where), *(Writer(i, state, node.port, f"{where} {i}") for i, state in enumerate(states))]
    for thread in threads:
        thread.start()
    until(lambda: any(state.failures for state in states)
          or (count(client, "loads") >= loads + LOADS and count(client, "snapshot_values") > 0), pause=0.02)
    node.kill()
    for thread in threads:
        thread.join()
    assert not [failure for state in states for failure in state.failures], where


def test_no_acknowledged_write_of_a_cold_value_is_missing(tmp_path):
    states = [State() for _ in range(WRITERS)]
    for setup in SETUPS:
        shards, io, fsync = setup
        where = f"seed {SEED} shards {shards} io {io} appendfsync {fsync}"
        with start_moon(shards, io, [*ALL_COLD, "--appendfsync", fsync], str(tmp_path), appendonly="yes") as node:
            client = node.client()
            for state in states:
                state.check(client, where)
            if setup != SETUPS[-1]:
                kill_at_work(node, client, states, where)
    assert sum(state.checked for state in states) > 0
