"""Shared by all Python tests. It puts this folder on the import path for moonlib, and adds the options that select the long form, a cluster's
one address, and the simulator's seed."""
import argparse
import collections
import gc
import os

from moonlib import setups

os.environ.setdefault("MOON_BUILD", "dev")
gc.set_threshold(100_000)  # Tests build large lists of requests and replies. At the default of 700, Python keeps searching them for cycles.


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="the long form of the tests that have one")
    parser.addoption("--one-address", action="store_true", help="a cluster's one address stands in for each node")
    parser.addoption("--part", type=int, help="only a third of each test's cases, or with --one-address a part of the tests. Any number selects one")
    parser.addoption("--real", action="store_true", help="tests of clusters run on the real kernel, as in the long form, and not in the simulator")
    parser.addoption("--seed", help="the simulator's seed (1), or a range such as 1-100")
    parser.addoption("--stall-ms", type=int, default=20, help="the longest time for which the simulator holds a thread up (20)")
    parser.addoption("--simulated", help=argparse.SUPPRESS)


def pytest_configure(config):
    setups.FULL |= config.getoption("--full")
    # Importing a plugin reads MOON_BUILD, and needs a newer pytest than the emulated machines have.
    if config.option.one_address:
        from moonlib.one_address import Plugin
        config.pluginmanager.register(Plugin(config.option.part))
    elif config.option.simulated:
        from moonlib.simulated_runs import Inside
        config.pluginmanager.register(Inside(config, config.option.simulated))
    elif config.option.seed or not (config.option.real or setups.FULL):
        from moonlib.simulated_runs import Outside
        seeds = (config.option.seed or "1").split("-")
        config.pluginmanager.register(Outside(config, range(int(seeds[0]), int(seeds[-1]) + 1)))


def third_of(items, part):
    """Returns every third case of each test. No test is left without one."""
    cases = collections.defaultdict(list)
    for item in items:
        cases[item.nodeid.split("[")[0]].append(item)
    return [item for some in cases.values() for item in some[part % min(3, len(some))::3]]


def pytest_collection_modifyitems(config, items):
    """Tests marked `full` are counted as deselected in the usual form, and so are the cases of other parts."""
    kept = [item for item in items if setups.FULL or not item.get_closest_marker("full")]
    if config.option.part is not None and not config.option.one_address:
        kept = third_of(kept, config.option.part)
    kept = set(kept)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]
