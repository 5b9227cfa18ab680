"""Tests the simulator itself: that it acts as a kernel would, that a seed repeats, and that a failure says how to repeat it."""
import os
import re
import subprocess
import sys

import pytest
from drivers import DRIVERS

from moonlib.one_address import exists
from moonlib.server import ROOT, is_sanitized, moon_binary, moonctl_binary
from moonlib.setups import FULL
from moonlib.simulated_runs import SIMRUN, listed_names, why_unavailable

# These calls wait, read a clock or move bytes over a socket. A program that made one behind the simulator's back would hang or not repeat.
MUST_BE_SIMULATED = re.compile(r"""(__)?(accept4?|clock_gettime|clock_nanosleep|connect|epoll_p?wait2?|eventfd.*|getrandom|gettimeofday|inotify_init1?|nanosleep|pause|popen
    |p?poll|p?select|posix_spawnp?|pthread_(barrier_wait|cond_.*wait|.*join.*|once|.*lock)|readv?|recv.*|sem_.*wait|send|send(m?msg|file)|signalfd
    |sig(suspend|timedwait|wait.*)|u?sleep|splice|system|timer(fd)?_create|wait.*|writev?)(_chk)?""", re.X)


@pytest.fixture(autouse=True)
def needs_simulator():
    if why := why_unavailable() or is_sanitized() and "the simulator cannot run a sanitized node":
        pytest.skip(why)


def run(*argv, **options):
    done = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)
    return done.returncode, done.stdout


def traces_in(output):
    return re.findall(r"trace (\w+)", output)


@pytest.mark.parametrize("name", [driver.__name__ for driver in DRIVERS])
def test_it_acts_as_a_kernel(name):
    (status, said), again = (run(SIMRUN, "1", sys.executable, "-BES", "tests/simulator/drivers.py", name) for _ in range(2))
    assert status == 0 and again == (0, said), said


def test_a_deadlock_ends_the_run():
    status, said = run(SIMRUN, "1", sys.executable, "-S", "-c", "import threading; threading.Event().wait()")
    assert status == 98 and "all threads wait for ever" in said


def test_the_programs_make_no_call_that_it_lacks():
    def symbols(path, kind):
        return {line.split()[-1].split("@")[0] for line in run("nm", "-D", kind, path)[1].splitlines()}
    imported = symbols(moon_binary(), "--undefined-only") | symbols(moonctl_binary(), "--undefined-only")
    needed = set(filter(MUST_BE_SIMULATED.fullmatch, imported))
    assert len(needed) > 20 and needed <= symbols(f"{os.path.dirname(SIMRUN)}/libsim.so", "--defined-only")


def test_the_list_for_the_real_kernel_names_what_exists():
    assert [name for name in listed_names() if not exists(name)] == []


@pytest.mark.timeout(1800)
def test_a_seed_repeats_a_storm():
    seeds, runs = (10, 3) if FULL else (2, 2)
    argv = [sys.executable, "-m", "pytest", "-q", "tests/history/test_seeded.py::test_faults_break_no_promise", "--seed", f"1-{seeds}"]
    traces = [traces_in(run(*argv)[1]) for _ in range(runs)]
    assert len(set(traces[0])) == seeds and traces == [traces[0]] * runs


def test_a_failure_names_the_command_that_repeats_it():
    status, said = run(sys.executable, "-m", "pytest", "-q", "tests/system/cluster/test_failover.py", "--seed", "7", env={**os.environ, "MOON_TEST_ARGS": "--no-such-setting"})
    command = re.search("repeat it with: (.*)", said)[1]
    assert status == 1 and "--seed 7" in command
    status, again = run(command, shell=True, env={"PATH": os.environ["PATH"]})
    assert status == 1 and traces_in(again) == traces_in(said) != []
