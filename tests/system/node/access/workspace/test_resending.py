"""A full owner drops requests that have not run, and the client's node sends them again. Each connection appends rising numbers to a
list of its own, which shows what has run, how often and in which order."""
import contextlib
import functools
import itertools
import random
import signal
import threading

import pytest

from moonlib.across import keys_on
from moonlib.cluster import soon, start_cluster
from moonlib.container import in_container, mock_limit, peak_bytes
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.resp import encode
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
PLENTY = 2 << 30


class Writer:
    def __init__(self, tenant, far, near):
        self.tenant, self.client, self.far, self.near = tenant, tenant.client(timeout=60), far, near
        self.stored, self.unknown = [], set()
        self.client.call("EXISTS", far)

    def commands_for(self, number):
        push, pad = ("RPUSH", self.far, number), bytes(random.choice([10, 20_000, 100_000]))
        return random.choice([
            [push],
            [("LREM", self.far, 1, pad), push],
            [("EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", 1, self.far, number, pad)],
            [("MULTI",), ("LREM", self.far, 1, pad), push, ("EXEC",)],
            [("MULTI",), ("INCR", self.near), push, ("EXEC",)]])

    def write(self, ends, may_lose_owner):
        numbers = itertools.count()
        while not ends.is_set():
            units = {number: self.commands_for(number) for number in itertools.islice(numbers, 4)}
            self.client.send(b"".join(encode(command) for unit in units.values() for command in unit))
            for number, unit in units.items():
                for _ in unit:
                    last = self.client.read_raw().splitlines()[-1]
                    if last.endswith(b"Close some"):  # The owner has no seat, which ends the connection.
                        self.unknown.update(later for later in units if later >= number)
                        return
                if last.startswith(b":"):
                    self.stored.append(number)
                elif last.startswith(b"-IOERR"):
                    assert may_lose_owner, last
                    self.unknown.add(number)

    def check(self, reader):
        found = [int(number) for number in reader.call("LRANGE", self.tenant.prefix + self.far.encode(), 0, -1)]
        assert found == sorted(set(found))
        assert [number for number in found if number not in self.unknown] == self.stored


def stall(owners, _):
    for _ in range(4):
        owners[0].signal(signal.SIGSTOP)
        let_pass(0.4, "requests pile up")
        owners[0].signal(signal.SIGCONT)
        let_pass(0.5, "the owner drops some")


def switch(owners, _):
    hand_over(owners[1])
    serving(owners[1:])


def crash(owners, _):
    owners[0].kill()
    serving(owners[1:])


def move(owners, front):
    owners[0].call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 8192, 12000, "NODE", front.id)
    soon(lambda: "0-12000" in front.text("CLUSTER", "NODES"))


@pytest.mark.parametrize("event, replicas, shards", [(stall, 0, 2), (stall, 1, 2), (switch, 1, 2), (crash, 1, 2), (move, 0, 2), (stall, 0, 16)])
def test_resent_writes_run_once_and_in_order(event, replicas, shards):
    args = ["--maxmemory", "32mb", "--cluster-mode", "proxy"]
    with start_cluster(2, replicas, args=args, prefix=in_container(PLENTY), shards=shards) as cluster:
        front, owner = cluster.primaries
        owners = in_sync(next(group for group in groups_of(cluster) if owner in group)) if replicas else [owner]
        if replicas:
            set_mode(owners, "SYNC")
        tenants, ends = [Workspace(front.server, "SPREAD", "BYTES", "1mb") for _ in range(20)], threading.Event()
        writers = [Writer(tenant, *keys) for tenant in tenants for keys in zip(keys_on(tenant, 1, 20), keys_on(tenant, 0, 20))]

        def disturb():
            with contextlib.ExitStack() as ending:
                ending.callback(ends.set)
                let_pass(1, "the owner's buffers grow")
                for spare in itertools.count(15 << 20, -3 << 20):
                    assert spare > -(30 << 20), "the owner drops no requests"
                    mock_limit(owner.server, peak_bytes(owner.server) + spare)
                    let_pass(1.1, "the owner reads its limit once a second")
                    if "waiting requests" in owner.log():
                        break
                before = sum(len(writer.stored) for writer in writers)
                event(owners, front)
                soon(lambda: sum(len(writer.stored) for writer in writers) > before + len(writers))

        together(disturb, *(functools.partial(writer.write, ends, event in (switch, crash)) for writer in writers))
        for writer in writers:
            writer.check(front)
