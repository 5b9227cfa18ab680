"""Checks that storms and the amplifier find bugs that Moon once had, when they are planted in a node (shard/base/planted.h)."""
import contextlib
import re

import pytest

from moonlib.planted import fixture_plant  # noqa: F401
from test_amplified import SEED, harms_of
from test_storm import storm
from worlds import NodeWorld

STORMS_MAX = 10


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("fault, settings, events, complaint", [
    ("cut-large", {}, NodeWorld.EVENTS, "a part of it was applied"),
    ("stream-blocks", {}, ("checkpoint", "break_links"), "on redis-server|ERR no such key"),  # Redis lacks the stream.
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


@pytest.mark.full
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("fault, commands, complaint", [
    ("repeats-free", "[sz]union$", r": \d{4,} ms|the log ends"),
    ("replies-free", "h?mget$", r": \d{3,} MB"),
    ("index-paths-free", "ft.create$", "the log ends"),  # The node stalls.
    ("matches-free", "json.(set|del|clear|type)$", r"took ([5-9]\d|\d{3,}) MB|work budget"),  # A tenant's share of the budget is 34 MB.
])
def test_the_amplifier_finds_a_planted_fault(plant, tmp_path, monkeypatch, fault, commands, complaint):
    """Only the ASan node has planted faults. It is slow and cannot run under a cap on its address space, so the harm must be gross: seconds,
    or far more memory than the work budget. The same requests must do no such harm without the fault."""
    def first_gross_harm(name, rounds):
        (tmp_path / name).mkdir()
        monkeypatch.setenv("ASAN_OPTIONS", "detect_leaks=0:quarantine_size_mb=1")
        with contextlib.closing(harms_of(tmp_path / name, commands, rounds, prefix=[])) as harms:
            return next((harm for harm in harms if re.search(complaint, harm)), None)

    plant(fault)
    harm = first_gross_harm("planted", 200)
    assert harm, f"200 rounds did not find {fault}"
    print(harm)
    monkeypatch.delenv("MOON_PLANT")
    assert not first_gross_harm("mended", int(re.match(r"seed (\d+)", harm)[1]) - SEED + 1)
