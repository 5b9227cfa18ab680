"""The pytest plugin behind `--one-address`, which runs tests at the front of a cluster (front.py) in place of one node.

tests/one-address.txt lists the tests that do not pass there. A listed test must fail, and a listed file or folder is left out.
"""
import ast
import collections
import pathlib
import zlib
from typing import NamedTuple

import pytest

from moonlib import front, setups

TESTS = pathlib.Path(__file__).parent.parent
LIST = TESTS / "one-address.txt"
KINDS = ("cluster", "node", "limit")
PARTS = 32
LISTED_SECONDS = 15  # Many listed tests wait for something that never happens.


class Entry(NamedTuple):
    reason: str
    always_fails: bool


def read_list():
    """Maps each listed name to its entry. A line at the margin is a reason, and the indented lines below it have the names."""
    entries, reason = {}, None
    for line in LIST.read_text().splitlines():
        if line.startswith(" "):
            name = line.strip().removesuffix(" sometimes")
            assert name not in entries, f"{name} is listed twice"
            entries[name] = Entry(reason, name == line.strip())
        elif line and not line.startswith("#"):
            assert line.split(": ")[0] in KINDS, f"a reason begins with one of {KINDS}: {line}"
            reason = line
    return entries


def exists(name):
    path, _, function = name.partition("::")
    if not function or not (TESTS / path).is_file():
        return (TESTS / name).exists()
    return any(getattr(node, "name", None) == function for node in ast.parse((TESTS / path).read_text()).body)


def function_of(nodeid):
    return nodeid.split("[")[0]


class Plugin:
    def __init__(self, part):
        self.part, self.entries = part, read_list()
        self.passed = collections.defaultdict(list)  # Maps each listed test to whether each of its cases has passed.
        self.last_cases = {}
        setups.STAND_IN = front.start_front

    def pytest_report_header(self):
        return None if self.part is None else f"to repeat this part: pytest --one-address --part {self.part % PARTS} with the same folders"

    def is_chosen(self, item):
        """A part has no listed tests, many of which fail only after a long wait, and no costly ones."""
        function = function_of(item.nodeid)
        path = item.path.relative_to(TESTS)
        if any(str(name) in self.entries for name in (path, *path.parents)):
            return False
        if self.part is None:
            return True
        is_costly = item.get_closest_marker("speed") or item.get_closest_marker("heavy")
        return function not in self.entries and not is_costly and zlib.crc32(function.encode()) % PARTS == self.part % PARTS

    def pytest_collection_modifyitems(self, config, items):
        config.hook.pytest_deselected(items=[item for item in items if not self.is_chosen(item)])
        # Listed tests come last in their file, because a failure can leave a shared node in any state.
        items[:] = sorted(filter(self.is_chosen, items), key=lambda item: (item.path, function_of(item.nodeid) in self.entries))
        for item in items:
            if entry := self.entries.get(function_of(item.nodeid)):
                item.add_marker(pytest.mark.xfail(reason=entry.reason))
                item.add_marker(pytest.mark.timeout(LISTED_SECONDS), append=False)
        self.last_cases = {function_of(item.nodeid): item for item in items}

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        if not all(self.passed[function_of(item.nodeid)]):
            pytest.xfail("an earlier case has failed")

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self, item):
        """Fails the last case of a listed test if all of its cases have passed."""
        report = yield
        function = function_of(item.nodeid)
        if function in self.entries:
            self.passed[function].append(report.passed)
            if report.when == "teardown" and item is self.last_cases[function] and all(self.passed[function]) and self.entries[function].always_fails:
                report.outcome, report.longrepr = "failed", f"It passes at the one address: take it off {LIST.name}."
        return report
