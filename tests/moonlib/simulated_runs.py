"""The pytest plugins that run tests in the simulator for whole nodes (tests/simulator/README.md).

A test begins on the real kernel. When it starts a cluster, `Outside` ends it and puts it aside. After all others, a second pytest runs
those of each file in the simulator. `Inside` writes its reports to a file, from which `Outside` passes them on as its own.
A test that turns out to need the real kernel comes back, and runs a third time.
"""
import collections
import functools
import gc
import json
import os
import pathlib
import platform
import shlex
import subprocess
import sys
import tempfile
import time

import pytest
from _pytest.runner import runtestprotocol

from moonlib import setups, simulator
from moonlib.server import BUILD, MODE, ROOT, is_sanitized, moon_binary, moonctl_binary

TESTS = pathlib.Path(ROOT, "tests")
LIST = TESTS / "real-kernel.txt"
SIMRUN = f"{ROOT}/build/simulator/simrun"
BYTECODE = f"{ROOT}/build/pycache"
PUT_ASIDE = "it runs in the simulator"
SENT_BACK = "it runs on the real kernel, because "
WEATHER = {"delay_us": 100, "loss_ppm": 0, "preempt_percent": 10, "stall_ppm": 20_000, "sync_us": 1000, "keeps_undo": 0}
# tests/run sets these, and a command by hand means the same without them.
DEFAULTS = {"MOON_BUILD": "dev", "MOON_BIN": f"{BUILD}/moon", "MOONCTL_BIN": f"{BUILD}/moonctl", "MOON_REFERENCE_BIN": f"{ROOT}/build/tools/redis-server"}


def listed_names():
    """Returns the folders, files and tests that stay on the real kernel. A line at the margin is the reason for the indented ones below."""
    return [line.strip() for line in LIST.read_text().splitlines() if line.startswith(" ")]


@functools.cache
def why_unavailable():
    """Returns why this machine cannot run the simulator, or None."""
    if platform.machine() != "x86_64":
        return "the simulator needs x86-64"
    assert os.path.exists(SIMRUN), f"{SIMRUN} is missing: make simulator"
    tried = subprocess.run([SIMRUN, "1", "true"], capture_output=True, text=True, check=False)
    return tried.stderr.strip() if tried.returncode != 0 else None


def chosen_variables():
    """Returns the variables of the environment that change what tests do."""
    return {name: value for name, value in sorted(os.environ.items()) if name.startswith("MOON") and name != "MOON_TEST_PORTS" and value != DEFAULTS.get(name)}


def environment_inside():
    """Returns the same environment under tests/run as by hand, because a run repeats only with the same one."""
    return {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL": "C.UTF-8", "PYTHONPYCACHEPREFIX": BYTECODE, "MALLOC_MMAP_THRESHOLD_": str(128 << 20),
            "MALLOC_TRIM_THRESHOLD_": str(256 << 20), **chosen_variables(), "MOON_BUILD": MODE, "MOON_BIN": moon_binary(), "MOONCTL_BIN": moonctl_binary(),
            **({"MOON_TEST_FULL": "1"} if setups.FULL else {}), **{name: os.environ[name] for name in ["SIM_TRACE"] if name in os.environ}}


@functools.cache
def compile_imports(path):
    """Compiling a module moves Python's objects, and so changes the order of its sets. A run must therefore find all bytecode in the
    cache. Under tests/run, this process has already put it there."""
    if sys.pycache_prefix != BYTECODE or sys.dont_write_bytecode:
        subprocess.run([sys.executable, "-m", "pytest", "--collect-only", path], cwd=ROOT, env=environment_inside(), capture_output=True, check=False)


class Outside:
    def __init__(self, config, seeds):
        self.config, self.seeds, self.names = config, seeds, set(listed_names())
        self.aside = collections.defaultdict(list)  # Maps each file to its tests for the simulator.
        self.stays = {}  # Maps each test that needs the real kernel to the reason.
        self.unfinished = []  # These are the reports of the test that runs in the simulator now.
        self.notes = []

    def is_listed(self, item):
        path = item.path.relative_to(TESTS)
        return item.get_closest_marker("speed") or not self.names.isdisjoint([item.nodeid.split("[")[0], str(path), *map(str, path.parents)])

    def enter(self, item):
        if is_sanitized():  # A sanitizer replaces the same functions of libc.
            return
        if item in self.stays:
            self.notes.append(f"{item.nodeid}: {SENT_BACK}{self.stays[item]}")
            return
        if why_unavailable() is None:
            pytest.skip(PUT_ASIDE)
        self.notes = [f"Tests of clusters have run on the real kernel, so their failures may not repeat. {why_unavailable()}"]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item, nextitem):
        if not item.path.is_relative_to(TESTS) or self.is_listed(item):
            return None
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(simulator, "enter", lambda: self.enter(item))
            patch.setattr(simulator, "leave", lambda why: self.stays.setdefault(item, why))
            reports = runtestprotocol(item, log=False, nextitem=nextitem)
        if any(report.skipped and PUT_ASIDE in str(report.longrepr) for report in reports) and not any(report.failed for report in reports):
            self.aside[item.path].append(item)
            return True
        for report in reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session):
        done = yield
        for seed in self.seeds:
            for items in self.aside.values():
                if not session.shouldfail:
                    self.simulate(items, seed)
        sent_back = [item for items in self.aside.values() for item in items if item in self.stays]
        for item, following in zip(sent_back, [*sent_back[1:], None]):
            item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        return done

    def command(self, items, seed):
        """Returns the command that repeats a run. It names the whole file, because each test begins where the one before has ended."""
        option = self.config.option
        is_whole = not (option.keyword or option.markexpr or option.deselect or any("::" in word for word in self.config.args))
        tests = [os.path.relpath(items[0].path, ROOT)] if is_whole else [f"tests/{item.nodeid}" for item in items]
        variables = [f"{name}={shlex.quote(value)}" for name, value in chosen_variables().items()]
        options = ["--seed", str(seed), "--stall-ms", str(option.stall_ms), *["--full"] * option.full]
        return " ".join([*variables, "build/venv/bin/pytest", shlex.join([*tests, *options])])

    def simulate(self, items, seed):
        compile_imports(items[0].path)
        command, left = self.command(items, seed), {item.nodeid: item for item in items}
        with tempfile.TemporaryDirectory(prefix="run-", dir=os.path.dirname(SIMRUN)) as name:
            folder = pathlib.Path(name)
            (folder / "tests").write_text("\n".join(left))
            (folder / "reports").touch()
            argv = [SIMRUN, str(seed), f"{sys.prefix}/bin/python", "-m", "pytest", "-q", "--tb=short", items[0].path, f"--stall-ms={self.config.option.stall_ms}",
                    f"--simulated={folder}"]
            with open(folder / "output", "w+", encoding="utf-8", errors="replace") as output:
                with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *argv], cwd=ROOT, env=environment_inside(), stdout=output, stderr=output) as run:
                    try:
                        for line in lines_as_written(folder / "reports", run):
                            self.pass_on(self.config.hook.pytest_report_from_serializable(config=self.config, data=json.loads(line)), command, left)
                    finally:
                        run.kill()
                output.seek(0)
                said = output.read().strip().splitlines()
        self.notes.append(f"{items[0].path.name}, seed {seed}: {said[-1]}")
        if left:  # The run has ended within the first of these.
            item = next(iter(left.values()))
            why = "\n".join([f"the simulated run has ended, with {len(left)} tests to go", *reversed(said[-20:])])
            self.pass_on(pytest.TestReport(item.nodeid, item.location, {}, "failed", why, "call"), command, left)
            self.pass_on(pytest.TestReport(item.nodeid, item.location, {}, "passed", None, "teardown"), command, left)

    def pass_on(self, report, command, left):
        if report.skipped and isinstance(report.longrepr, list):
            report.longrepr = tuple(report.longrepr)
        if report.skipped and SENT_BACK in str(report.longrepr):
            self.stays[left[report.nodeid]] = report.longrepr[2].split(SENT_BACK)[1]
        if report.failed:  # tests/run and a CI show the first lines of the message.
            message = getattr(getattr(report.longrepr, "reprcrash", None), "message", "")
            report.longrepr = f"repeat it with: {command}\n{message}\n{report.longrepr}"
        self.unfinished.append(report)
        if report.when == "teardown":
            is_sent_back = left.pop(report.nodeid) in self.stays
            for each in self.unfinished:
                if each.failed or not is_sent_back:
                    self.config.hook.pytest_runtest_logreport(report=each)
            self.unfinished.clear()

    def pytest_terminal_summary(self, terminalreporter):
        for note in dict.fromkeys(self.notes):
            terminalreporter.write_line(note)


def lines_as_written(path, writer):
    with open(path, encoding="utf-8") as file:
        rest, has_ended = "", False
        while not has_ended:
            time.sleep(0.05)
            has_ended = writer.poll() is not None
            *lines, rest = (rest + file.read()).split("\n")
            yield from lines


class Inside:
    def __init__(self, config, folder):
        self.config, self.folder = config, pathlib.Path(folder)

    def pytest_collection_modifyitems(self, items):
        wanted = (self.folder / "tests").read_text().split("\n")
        items[:] = [item for item in items if item.nodeid in wanted]

    def pytest_collection_finish(self):
        # From here on, nothing may depend on the cache of bytecode: neither later imports, nor when the garbage collector runs.
        sys.dont_write_bytecode, sys.pycache_prefix = True, "/nonexistent"
        gc.collect()
        gc.freeze()
        simulator.leave = lambda why: pytest.skip(SENT_BACK + why)
        simulator.LIBRARY.sim_begin()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self):
        simulator.set_weather(**WEATHER, stall_us=1000 * self.config.option.stall_ms)

    def pytest_runtest_logreport(self, report):
        with open(self.folder / "reports", "a", encoding="utf-8") as file:
            print(json.dumps(self.config.hook.pytest_report_to_serializable(config=self.config, report=report)), file=file)
