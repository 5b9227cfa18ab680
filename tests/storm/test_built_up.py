"""A tenant first builds up state (amplifier.STATES), and then sends one small request that the state multiplies. No node may end, the
neighbour may not notice, and the tenant stays near its quota: on the primary, on a replica, and after a restart."""
import contextlib
import itertools
import os
import random
import re
import tempfile
import time
from pathlib import Path

import pytest

from amplifier import LIBRARY, SPARKS, STATES
from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.groups import hand_over, in_sync
from moonlib.released import LEVEL_3, released_binary
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_moon, start_process
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace

SEED = int(os.environ.get("MOON_STORM_SEED", "1"))
ROUNDS = int(os.environ.get("MOON_AMPLIFY_ROUNDS", "40" if FULL else "1"))  # A round builds each state once, with another one on top.
SECONDS = float(os.environ.get("MOON_AMPLIFY_SECONDS", "inf"))
QUOTA, NEIGHBOURS_KEYS = 2 << 20, 1000
# The allowances of a workspace: 8 MiB for indexes, and 16 MiB for what connections keep. A write may exceed the quota once.
STORED_MAX = QUOTA * 5 // 4 + (8 << 20) + QUOTA
WAL_SPARE_BYTES = 2 * 2 * (5 << 18)  # Each of the two shards keeps two spare buffers for its WAL.
USED_MAX = STORED_MAX + (16 << 20) + WAL_SPARE_BYTES
SETTINGS = ["--maxmemory", "40mb", "--maxmemory-policy", "allkeys-lru", "--save", "", "--enable-debug-command", "yes"]
ADDRESS_SPACE, RESIDENT = 600 << 20, 256 << 20
TIGHT, FILLING_KEYS = 160 << 20, 24_000  # The least limit that docs/operating/sizing.md allows for `maxmemory 128mb`.
CGROUP = os.environ.get("MOON_TEST_CGROUP")  # A cgroup with the memory controller, in which the tests may make their own.
NEEDS_CGROUP = pytest.mark.skipif(not CGROUP, reason="MOON_TEST_CGROUP names no cgroup in which the tests may make their own")


def used_bytes(admin):
    """Leaves out the replication backlog, which fills up to its own limit whoever writes."""
    info = admin.call("INFO", "memory")
    used, backlog = (int(re.search(rb"\n%b:(\d+)" % name, info)[1]) for name in (b"used_memory", b"mem_replication_backlog"))
    return used - backlog


def run(client, commands):
    """Sends the commands one by one, and drops their replies and any push messages."""
    for command in commands:
        client.send(encode(command))
        while client.read_raw().startswith(b">") and "SUBSCRIBE" not in command[0]:
            continue


def check(node, tenant, neighbour, idle_bytes):
    c, admin = tenant.client(node), node.client()
    c.pipeline([("FT.COMPACT", name) for name in c.call("FT._LIST")[:20]])
    until(lambda: tenant.info(node)["bytes"] <= STORED_MAX and used_bytes(admin) - idle_bytes <= USED_MAX, tell=lambda: "the tenant stays above its quota")
    assert neighbour.client(node).call("DBSIZE") == NEIGHBOURS_KEYS, "the neighbour has lost keys"
    assert "outside the work budget" not in node.log_tail()
    assert admin.call("DEBUG", "CHECK") == b"OK"
    return admin.call("DEBUG", "DIGEST")


@contextlib.contextmanager
def cap(kind):
    """Yields the prefix of a command that runs under a cap on memory."""
    if kind == "address space":
        yield ["prlimit", f"--as={ADDRESS_SPACE}", "--core=0"]
        return
    group = Path(tempfile.mkdtemp(prefix="moon-", dir=CGROUP))
    try:
        next(path for name in ("memory.max", "memory.limit_in_bytes") if (path := group / name).exists()).write_text(str(RESIDENT), "ascii")
        yield ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(group)]
    finally:
        group.rmdir()


def try_states(folder, rng, names, kind="address space", binary=None):
    def start():
        return start_moon(shards=2, folder=folder, appendonly="yes", args=SETTINGS, prefix=own_cap, binary=binary)

    with contextlib.ExitStack() as ending:
        own_cap, replicas_cap = ending.enter_context(cap(kind)), ending.enter_context(cap(kind))
        node = ending.enter_context(start())
        replica = ending.enter_context(start_moon(args=[*SETTINGS, "--replicaof", "127.0.0.1", node.port], prefix=replicas_cap, binary=binary))
        tenant, neighbour = Workspace(node, rng.choice(MODES), "BYTES", QUOTA), Workspace(node, "BYTES", "2mb")
        quiet, keepers = neighbour.client(), [tenant.client(resp=3) for _ in names]
        quiet.pipeline([("SET", i, "x" * 1000) for i in range(NEIGHBOURS_KEYS)])
        tenant.admin.call("FUNCTION", "LOAD", LIBRARY)
        idle_bytes = used_bytes(tenant.admin)
        for name, keeper in zip(names, keepers, strict=True):
            run(keeper, STATES[name](rng))
        for spark in rng.sample(SPARKS, len(SPARKS)):
            with tenant.client(resp=3) as c:
                run(c, spark(rng))
            assert quiet.call("SET", 0, "x") == b"OK"
        wanted = check(node, tenant, neighbour, idle_bytes)
        until(lambda: replica.client().call_raw("DEBUG", "DIGEST") == tenant.admin.call_raw("DEBUG", "DIGEST"), pause=0.05)
        check(replica, tenant, neighbour, idle_bytes)
        if rng.random() < 0.5:
            tenant.admin.call("SAVE")
        for keeper in keepers:
            keeper.close()
        until(tenant.has_room_again)
        node.stop()
        assert check(ending.enter_context(start()), tenant, neighbour, idle_bytes) == wanted


@pytest.mark.timeout(7200)
@pytest.mark.parametrize("first", STATES)
@pytest.mark.parametrize("kind", ["address space", pytest.param("cgroup", marks=NEEDS_CGROUP)])
def test_no_state_of_a_tenant_harms_a_node(tmp_path, kind, first):
    end = time.monotonic() + SECONDS / len(STATES) / (2 if CGROUP else 1)
    for turn in itertools.takewhile(lambda turn: turn == 0 or time.monotonic() < end, range(ROUNDS)):
        rng = random.Random(f"{SEED + turn}/{first}")
        names = [first, *rng.sample(list(STATES), turn % 2)]
        print(f"seed {SEED + turn}: {names}")
        (tmp_path / str(turn)).mkdir()
        try_states(tmp_path / str(turn), rng, names, kind)


def fill_behind(node, state):
    """Builds the state while there is memory to spare, lets a neighbour fill the node, and sends the sparks. Returns the neighbour."""
    rng = random.Random(f"{SEED}/{state}")
    tenant, neighbour = Workspace(node, rng.choice(MODES), "BYTES", "16mb"), Workspace(node, "SPREAD", "BYTES", "104mb")
    tenant.admin.call("FUNCTION", "LOAD", LIBRARY)
    with neighbour.client() as quiet, tenant.client(resp=3) as keeper:
        run(keeper, STATES[state](rng))
        for first in range(0, FILLING_KEYS, 100):
            assert quiet.pipeline([("SET", first + i, bytes(4000)) for i in range(100)]) == [b"OK"] * 100
        for spark in rng.sample(SPARKS, len(SPARKS)):
            with tenant.client(resp=3) as c:
                try:
                    run(c, spark(rng))
                except Disconnected:  # What the keeper holds can be six times the limit that is left.
                    until(lambda: "requests of its workspace take too much memory" in node.log_tail())
            assert quiet.call("SET", 0, "x") == b"OK"
    assert peak_bytes(node) < TIGHT
    return neighbour


def check_filled(node, neighbour):
    assert neighbour.client(node).pipeline([("SET", 0, "y"), ("DBSIZE",)]) == [b"OK", FILLING_KEYS]
    assert peak_bytes(node) < TIGHT


@pytest.mark.full
@pytest.mark.parametrize("state", STATES)
@pytest.mark.parametrize("offload", ["no", "yes"])
def test_nor_after_a_neighbour_has_filled_the_node(tmp_path, offload, state):
    def start():
        return start_process(shards=2, folder=tmp_path, appendonly="yes", prefix=in_container(TIGHT),
                             args=["--maxmemory", "128mb", "--disk-offload", offload, "--disk-offload-max-size", "2mb"])

    with start() as node:
        neighbour = fill_behind(node, state)
    with start() as node:
        check_filled(node, neighbour)


@pytest.mark.full
@pytest.mark.parametrize("state", STATES)
def test_nor_a_replica_that_catches_up_and_takes_over(state):
    with start_cluster(1, 2, shards=2, appendonly="yes", prefix=in_container(TIGHT), args=["--maxmemory", "128mb"]) as cluster:
        primary, *replicas = in_sync(cluster.nodes)
        late = next(node for node in replicas if node is not cluster.leader())
        late.kill()
        neighbour = fill_behind(primary.server, state)
        late.start()
        in_sync(cluster.nodes)
        hand_over(late)
        until(lambda: in_sync(cluster.nodes)[0] is late)
        check_filled(late.server, neighbour)
        assert max(peak_bytes(node.server) for node in cluster.nodes) < TIGHT


@pytest.mark.full
@pytest.mark.parametrize("state", ["indexes", "indexes of JSON", "names of a field", "documents"])
def test_the_faults_of_the_previous_release_are_found(tmp_path, state):
    with pytest.raises((AssertionError, Disconnected, ReplyError), match="above its quota|lost keys|closed by the server|OOM command not allowed"):
        try_states(tmp_path, random.Random(f"1/{state}"), [state], binary=released_binary(LEVEL_3))
