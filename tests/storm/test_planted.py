"""Checks that storms find bugs that Moon once had, when they are planted in a node (shard/base/planted.h)."""
import re

import pytest

from moonlib.planted import fixture_plant  # noqa: F401
from test_storm import storm
from worlds import NodeWorld

STORMS_MAX = 10


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("fault, settings, events, complaint", [
    ("cut-large", {}, NodeWorld.EVENTS, "a part of it was applied"),
    ("stream-blocks", {}, ("checkpoint", "break_links"), "on redis-server"),
])
def test_a_planted_fault_is_found(plant, tmp_path, fault, settings, events, complaint):
    """The storm leaves out events that would hide the bug, such as a full sync, which repairs a diverged replica."""
    plant(fault)
    for seed in range(1, STORMS_MAX + 1):
        (tmp_path / str(seed)).mkdir()
        world = NodeWorld(tmp_path / str(seed), seed, shards=2, offload=False, policy=None, **settings)
        world.EVENTS = events
        try:
            storm(world, seed)
        except AssertionError as error:
            if not re.search(complaint, str(error)):
                raise
            return
    pytest.fail(f"{STORMS_MAX} storms did not find {fault}")
