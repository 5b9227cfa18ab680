"""Runs all commands concurrently, under random settings and events. Every request must be answered, and all copies of the data must end
equal."""
import os
import time

import pytest

from clients import StormClient
from moonlib.setups import FULL
from moonlib.together import until
from worlds import ClusterWorld, NodeWorld

SEED = int(os.environ.get("MOON_STORM_SEED", "1"))
STORMS = int(os.environ.get("MOON_STORMS", "20" if FULL else "1"))
CHOSEN = {"shards": int(os.environ["MOON_STORM_SHARDS"])} if "MOON_STORM_SHARDS" in os.environ else {}
EVENTS, COMMANDS_BETWEEN = (12, 2000) if FULL else (5, 1500)


def wait_for_commands(clients):
    def sent():
        for client in clients:
            if client.error is not None:
                raise client.error
        return sum(client.count for client in clients)
    goal = sent() + COMMANDS_BETWEEN
    until(lambda: sent() >= goal, seconds=240, pause=0.01)  # A client that hangs reports that itself, and sooner.


def storm(world, seed):
    with world:
        world.start()
        print("settings:", world.settings)
        clients = [StormClient(world, number, f"{seed}/{number}", world.workspace if number == 3 else None) for number in range(4)]
        for client in clients:
            client.start()
        try:
            for _ in range(EVENTS):
                wait_for_commands(clients)
                event = world.rng.choice(world.EVENTS)
                print(time.strftime("%T"), event)
                getattr(world, event)()
            wait_for_commands(clients)
        finally:
            for client in clients:
                client.done = True
        for client in clients:
            client.join()
            if client.error is not None:
                raise client.error
        world.compare(clients[:3])
        assert not world.faults, "\n".join(world.faults)


@pytest.mark.timeout(1200)  # A node under TSan is ten times slower.
@pytest.mark.parametrize("seed", range(SEED, SEED + STORMS))
def test_a_node_and_its_copies(seed, tmp_path):
    storm(NodeWorld(tmp_path, seed, **CHOSEN), seed)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("seed", range(SEED, SEED + (STORMS + 1) // 2))
def test_a_cluster(seed, tmp_path):
    storm(ClusterWorld(tmp_path, seed, **CHOSEN), seed)
