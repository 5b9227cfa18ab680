"""A value that grows command by command must not make a checkpoint repeat a long key or name without bound (docs/reference/limits.md)."""
import pytest

from moonlib.psync import catch_up, follow
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal
from system.engines.search.test_saved import checkpoint
from system.shard.exec.test_costly_requests import figure

LONG, STEPS = "k" * 20_000, range(1, 121)
CHECKPOINT_BYTES_MAX = 50 * len(LONG)
FUTURE_MS = 2 ** 45  # A producer's ID for an entry of this time does not expire during the test.


def stream(key="k", group="g"):
    """Returns commands for a stream that is too large for a TXN to copy it whole as a matter of course."""
    fill = "for i = 1, 240 do redis.call('XADD', KEYS[1], i, 'f', string.rep('v', 100)) end"
    return [("EVAL", fill, 1, key), ("XGROUP", "CREATE", key, group, 0)]


FIELDS = [("HSET", LONG, *range(8000))]
READ = [*stream(LONG), ("XREADGROUP", "GROUP", "g", "a", "STREAMS", LONG, ">")]
# Each kind has the commands that prepare it, and a function that returns the command of one step.
KINDS = {
    "HSETEX": (FIELDS, lambda i: ("HSETEX", LONG, "EX", 9000 + i, "FIELDS", 1, i, 1)),
    "HEXPIRE": (FIELDS, lambda i: ("HEXPIRE", LONG, 9000 + i, "FIELDS", 1, 2 * i)),
    "HGETEX": (FIELDS, lambda i: ("HGETEX", LONG, "EX", 9000 + i, "FIELDS", 1, 2 * i)),
    "blocks": ([], lambda i: ("XADD", LONG, i, "f", "v" * 2100)),
    "groups": (stream(LONG), lambda i: ("XGROUP", "CREATE", LONG, i, 0)),
    "consumers": (stream(LONG), lambda i: ("XGROUP", "CREATECONSUMER", LONG, "g", i)),
    "readers": (stream(LONG), lambda i: ("XREADGROUP", "GROUP", "g", i % 2, "COUNT", 1, "STREAMS", LONG, ">")),
    "claims": (READ, lambda i: ("XCLAIM", LONG, "g", "b", 0, 2 * i, "JUSTID")),
    "autoclaims": (READ, lambda i: ("XAUTOCLAIM", LONG, "g", "b", 0, 2 * i, "COUNT", 1, "JUSTID")),
    "releases": (READ, lambda i: ("XNACK", LONG, "g", "FAIL", "IDS", 1, 2 * i)),
    "recorded IDs": ([*stream(LONG), ("XADD", LONG, FUTURE_MS, "f", "v")], lambda i: ("XIDMPRECORD", LONG, i, i, FUTURE_MS)),
    "long group": (stream(group=LONG), lambda i: ("XGROUP", "CREATECONSUMER", "k", LONG, i)),
    "long consumer": (stream(), lambda i: ("XREADGROUP", "GROUP", "g", LONG if i % 2 else "b", "COUNT", 1, "STREAMS", "k", ">")),
    "long producer": (stream(), lambda i: ("XADD", "k", "IDMP", LONG, i, "*", "f", "v")),
}


@pytest.fixture(scope="module", name="node")
def fixture_node():
    with start_moon(shards=2, appendonly="yes", args=["--save", "", "--auto-aof-rewrite-percentage", 0]) as node:
        yield node


@pytest.fixture(name="admin")
def fixture_admin(node):
    with node.client() as admin:
        admin.call("FLUSHALL")
        yield admin


def checkpoint_bytes(admin):
    checkpoint(admin)
    return figure(admin, "aof_base_size")


def errors_of(client, commands):
    return [str(reply) for reply in client.pipeline(commands) if isinstance(reply, Exception)]


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("way", ["plain", "TXN"])
@pytest.mark.heavy
def test_a_tenant_cannot_grow_a_value_whose_checkpoint_repeats_a_long_name(node, admin, kind, way):
    prepare, step = KINDS[kind]
    before, after = ([("TXN", "BEGIN")], [("TXN", "COMMIT")]) if way == "TXN" else ([], [])
    with Workspace(node).client() as tenant:
        assert not errors_of(tenant, prepare)
        errors = errors_of(tenant, [command for i in STEPS for command in (*before, step(i), *after)])
    errors = [error for error in errors if "rolled back" not in error]  # A TXN with a refused command does not commit.
    assert checkpoint_bytes(admin) < CHECKPOINT_BYTES_MAX + (len(STEPS) * 2100 if kind == "blocks" else 0)
    assert 0 < len(errors) < len(STEPS) and all("Use a shorter key" in error for error in errors), errors[:3]


def test_a_tenant_cannot_move_such_a_value_to_a_long_key(node, admin):
    with Workspace(node).client() as tenant:
        assert not errors_of(tenant, [("HSETEX", "k", "EX", 9000 + i, "FIELDS", 1, i, 1) for i in STEPS])
        for command in [("COPY", "k", LONG), ("RENAME", "k", LONG), ("RESTORE", LONG, 0, tenant.call("DUMP", "k"))]:
            assert "Use a shorter key" in refusal(tenant, *command), command[0]
        assert tenant.call("RENAME", "k", LONG[:900]) == b"OK" and admin.call("DBSIZE") == 1


def test_dead_letters_beyond_the_limit_stay_in_their_queue(node, admin):
    with Workspace(node).client() as tenant:
        assert not errors_of(tenant, [("MQ", "CREATE", LONG, "MAXDELIVERY", 1), *[("MQ", "PUSH", LONG, "f", "v" * 2100)] * len(STEPS)])
        ids = [message[0] for message in tenant.call("MQ", "POP", LONG, "COUNT", len(STEPS))]
        assert tenant.call("MQ", "NACK", LONG, *ids) == len(STEPS)
        assert 0 < tenant.call("MQ", "DLQLEN", LONG) < len(STEPS)
    assert checkpoint_bytes(admin) < CHECKPOINT_BYTES_MAX + len(STEPS) * 2100


def test_the_history_of_a_long_key_counts_toward_the_quota():
    with start_moon(shards=1, appendonly="yes", args=["--save", ""]) as node:
        workspace = Workspace(node)
        workspace.quota("BYTES", 25 * len(LONG))
        with workspace.client() as tenant:
            tenant.call("TEMPORAL.RETAIN", "k", 9_000_000)
            assert errors_of(tenant, [("SET", LONG, i) for i in STEPS])
            assert checkpoint_bytes(workspace.admin) < CHECKPOINT_BYTES_MAX
            tenant.call("TEMPORAL.RETAIN", "k", 0)
            until(lambda: not errors_of(tenant, [("SET", LONG, 0)]))


def test_the_history_of_a_long_key_is_limited_without_a_quota():
    key = "k" * (1 << 20)
    with start_moon(shards=1, args=["--save", ""]) as node, node.client() as c:
        c.call("TEMPORAL.RETAIN", "k", 9_000_000)
        assert "Use a shorter key" in refusal(c, "EVAL", "for i = 1, 70 do redis.call('SET', KEYS[1], i) end", 1, key)
        assert c.call("GET", key) == b"65" and c.call("UNLINK", key) == 1


def test_outside_workspaces_the_limit_is_higher_and_leaves_room_for_restore():
    key = "k" * 200_000
    with start_moon(shards=1, args=["--save", ""]) as node, node.client() as c:
        script = "for i = 1, 1000 do redis.call('HSETEX', KEYS[1], 'EX', 9000 + i, 'FIELDS', 1, i, 1) end"
        assert "Use a shorter key" in refusal(c, "EVAL", script, 1, key) and 160 < c.call("HLEN", key) < 200
        assert c.call("RESTORE", key, 0, c.call("DUMP", key), "REPLACE") == b"OK"
        assert c.call("HPERSIST", key, "FIELDS", 2, 1, 2) == [1, 1] and c.call("HEXPIRE", key, 100, "FIELDS", 1, 1) == [1]


def test_a_restart_and_a_replica_accept_a_value_that_is_over_the_limit(tmp_path):
    """An operator's RENAME has the higher limit, and so makes a value such as an earlier release may have left in a workspace."""
    def start():
        return start_moon(shards=1, folder=tmp_path, appendonly="yes", args=["--save", ""])

    with start() as node, node.client() as c:
        prefix = Workspace(node).prefix
        hashed, streamed = prefix + b"h" + LONG.encode(), prefix + b"s" + LONG.encode()
        assert not errors_of(c, [*(("HSETEX", "h", "EX", 9000 + i, "FIELDS", 1, i, 1) for i in STEPS), ("RENAME", "h", hashed),
                                 *(("XGROUP", "CREATE", "s", i, 0, "MKSTREAM") for i in STEPS), ("RENAME", "s", streamed)])
        assert "Use a shorter key" in refusal(c, "XGROUP", "CREATE", streamed, "more", 0)
        checkpoint(c)
    with start() as node, start_moon(shards=1) as replica, node.client() as c, replica.client() as r:
        follow(r, node.port)
        catch_up(c, r)
        for client in (c, r):
            assert min(client.call("HTTL", hashed, "FIELDS", len(STEPS), *STEPS)) > 0
            assert len(client.call("XINFO", "GROUPS", streamed)) == len(STEPS)
