"""Shared by all Python tests. It puts this folder on the import path for moonlib, and adds `--full`, which selects the long form, and
`--one-address`."""
import gc
import os

from moonlib import setups

os.environ.setdefault("MOON_BUILD", "dev")
gc.set_threshold(100_000)  # Tests build large lists of requests and replies. At the default of 700, Python keeps searching them for cycles.


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="the long form of the tests that have one")
    parser.addoption("--one-address", action="store_true", help="a cluster's one address stands in for each node")
    parser.addoption("--part", type=int, help="with --one-address: only one part of the tests, which any number selects")


def pytest_configure(config):
    setups.FULL |= config.getoption("--full")
    if config.getoption("--one-address"):
        from moonlib.one_address import Plugin  # Importing it reads MOON_BUILD.
        config.pluginmanager.register(Plugin(config.getoption("--part")))


def pytest_collection_modifyitems(config, items):
    """Tests marked `full` are counted as deselected in the usual form."""
    if setups.FULL:
        return
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("full")])
    items[:] = [item for item in items if not item.get_closest_marker("full")]
