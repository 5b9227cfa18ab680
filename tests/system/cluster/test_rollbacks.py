"""Rolls a random subset of a group's members, its second site and its backup store back to snapshots, and runs the backup job of a clone.

Whoever was not rolled back must keep every write that it had, live or set aside. The group must come to one primary, and the site to
that primary's data. MOON_ROLLBACK_SEEDS is a range of seeds, such as 100-200."""
import contextlib
import glob
import os
import random
import shutil
from pathlib import Path

import pytest

from moonlib.cluster import Node, soon, start_cluster
from moonlib.copies import OPTIONS, Anywhere, Running, call, ctl, done
from moonlib.groups import group_info, hand_over, in_sync, set_mode
from moonlib.resp import Disconnected
from moonlib.server import start_moon
from moonlib.together import let_pass
from system.cluster.test_clones import put_back, snapshot
from system.node.data.persistence.test_scrub import checkpoint

FIRST, LAST = map(int, os.environ.get("MOON_ROLLBACK_SEEDS", "1-6").split("-"))
SETTINGS = {**OPTIONS, "shards": 2, "args": [*OPTIONS["args"], "--compare-interval", "1", "--repl-diskless-sync-delay", "0"]}


def strings(server):
    with server.client() as client:
        return {key: client.call("GET", key) for key in client.call("KEYS", "*")}


class World(contextlib.ExitStack):
    def __init__(self, folder, cluster, rng):
        super().__init__()
        self.folder, self.nodes, self.rng, self.store = folder, cluster.nodes, rng, folder / "store"
        (folder / "site").mkdir()
        self.site = self.enter_context(start_moon(folder=str(folder / "site"), **SETTINGS))
        self.follower = None

    def follow(self):
        self.follower = self.enter_context(Running(self.folder / "import.log", "import", "follow", f"redis://127.0.0.1:{self.nodes[0].port}",
                                                   "-p", self.site.port, "--replace", "--yes"))

    def write(self, name):
        """Writes to keys that every era shares, and returns the values, which occur nowhere else."""
        values = [f"<{name} {i} {self.rng.getrandbits(64)}>".encode() for i in range(20)]
        with Anywhere(self.nodes) as client:
            for i, value in enumerate(values):
                client.call("SET", f"k{i}" if i % 2 else f"{name}{i}", value)
        return values

    def await_copies(self):
        def site_is_equal():
            if self.follower.process.poll() is not None:
                self.follow()  # As a service manager would.
            return strings(self.site) == wanted
        in_sync(self.nodes)
        soon(lambda: len({node.call("CLIENT", "TOKEN") for node in self.nodes}) == 1)
        wanted = strings(in_sync(self.nodes)[0])
        soon(site_is_equal)

    def back_up(self, node):
        return ctl("backup", "create", self.store, "--keep-last", 1, "-p", node.port, "--timeout", "3s")[0]

    def operate(self):
        """Does one step of what `moonctl health` asks of an operator. Returns whether one primary serves, with all members in sync."""
        for node in self.nodes:
            if "restart this node" in "".join(ctl("health", "-p", node.port, "--timeout", "2s")[1:]):
                node.stop()
                node.start()
        infos = [group_info(node) for node in self.nodes]
        if all(info["state"] != "serving" for info in infos) and any(info.get("recovery") == "unproven" for info in infos):
            self.rng.choice(self.nodes).error("CLUSTER", "FAILOVER", "TAKEOVER")
        return sorted(info["state"] for info in infos) == ["following", "following", "serving"] and all(str(info).count("standing=in-sync") == 3 for info in infos)

    def roll_back(self, disks):
        """The rolled-back members may serve on their own for a while, before the others return."""
        for node in self.nodes:
            node.kill()
        if self.rng.random() < 0.5:
            self.follower.__exit__(None)
        if self.site in disks:
            self.site.kill()
        for party, disk in disks.items():
            put_back(getattr(party, "folder", party), disk)
        if self.site in disks:
            self.site = self.enter_context(start_moon(folder=self.site.folder, port=self.site.port, **SETTINGS))
        old = [node.start() for node in self.rng.sample(self.nodes, 3) if node in disks]
        if len(old) == 2 and self.rng.random() < 0.7:
            def goes_on():
                old[0].error("CLUSTER", "FAILOVER", "TAKEOVER")
                return any(not node.error("SET", "alone", 1) for node in old)
            soon(goes_on)
        for node in self.rng.sample(self.nodes, 3):
            let_pass(self.rng.choice([0, 0, 1]), "the node is late")
            if node not in disks:
                node.start()


def lacks(folder, values):
    """Returns the values that are in no WAL under the folder."""
    text = b"".join(Path(path).read_bytes().rstrip(b"\0") for path in glob.glob(f"{folder}/**/log-*", recursive=True))
    # A stamp of four bytes ends each block of a file, and may fall into a value.
    return [value for value in values if value[:len(value) // 2 + 2] not in text and value[len(value) // 2:] not in text]


@pytest.mark.full
@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
def test_nothing_is_destroyed_and_one_primary_remains(seed, tmp_path):
    rng = random.Random(seed)
    with start_cluster(1, 2, **SETTINGS) as cluster, World(tmp_path, cluster, rng) as world:
        set_mode(world.nodes, rng.choice(["async", "sync", "sync-fsync"]))
        world.follow()
        world.write("early")
        world.await_copies()
        done("backup", "create", world.store, "-p", world.nodes[0].port)
        parties = [*world.nodes, world.site, world.store]
        disks = {party: shutil.copytree(party, tmp_path / f"disk{i}") if party is world.store else snapshot(getattr(party, "server", party), tmp_path / f"disk{i}")
                 for i, party in enumerate(parties) if rng.random() < 0.5}
        clone = Node(str(snapshot(rng.choice(world.nodes).server, tmp_path / "clone")))
        print("rolled back:", [i for i, party in enumerate(parties) if party in disks])
        for _ in range(rng.choice([0, 0, 1, 2])):
            hand_over(in_sync(world.nodes)[1])
        late = world.write("late")
        world.await_copies()
        soon(lambda: world.back_up(world.nodes[0]) == 0)
        intact = [getattr(party, "folder", party) for party in parties if party not in disks]

        shutil.rmtree(f"{clone.folder}/raft")
        with start_moon(folder=clone.folder, **OPTIONS) as alone:
            assert world.back_up(alone) == 5
        world.roll_back(disks)

        def is_whole():
            with contextlib.suppress(Disconnected):
                return world.operate()
        soon(is_whole)
        with Anywhere(world.nodes) as client:
            client.call("SET", "after", 1)
        soon(is_whole)
        world.await_copies()
        world.back_up(world.nodes[0])
        # A checkpoint removes from the WAL what a node has overwritten.
        for server in (*(node.server for node in world.nodes), world.site):
            checkpoint(server)
        assert [group_info(node)["state"] for node in world.nodes].count("serving") <= 1 and call(world.site, "GET", "after") == b"1"
        assert {str(folder): lost for folder in intact if (lost := lacks(folder, late))} == {}
