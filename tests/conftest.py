"""Shared by all Python tests. It puts this folder on the import path for moonlib, and adds `--full`, which selects the long form."""
import gc
import os

from moonlib import setups

os.environ.setdefault("MOON_BUILD", "dev")
gc.set_threshold(100_000)  # Tests build large lists of requests and replies. At the default of 700, Python keeps searching them for cycles.


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="the long form of the tests that have one")


def pytest_configure(config):
    setups.FULL |= config.getoption("--full")


def pytest_collection_modifyitems(config, items):
    """Tests marked `full` are counted as deselected in the usual form."""
    if setups.FULL:
        return
    config.hook.pytest_deselected(items=[item for item in items if item.get_closest_marker("full")])
    items[:] = [item for item in items if not item.get_closest_marker("full")]
