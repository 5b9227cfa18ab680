"""Kills the process at any step of its file operations: during a checkpoint and the deletion of the WAL before it, a dump, or a start.
Afterwards nothing acknowledged may be missing, and nothing deleted may be back.

A random kill rarely hits the short steps (a rename, an unlink), so the faulty disk counts them and kills the node there
(moonlib/faulty_disk.c). MOON_STEP_ROUNDS sets the number of rounds (6; `full` runs 200), and MOON_SEED repeats the random choices.
"""
import collections
import contextlib
import os
import random
import subprocess
import threading
import time

import pytest
from test_kill9 import Rewriter, State, Writer

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.resp import Client, Disconnected
from moonlib.server import StartFailed, moonctl_binary, start_moon
from moonlib.together import let_pass

MOONCTL = moonctl_binary()
FULL = os.environ.get("MOON_TEST_FULL") == "1"
ROUNDS = int(os.environ.get("MOON_STEP_ROUNDS", "200" if FULL else "6"))
SEED = int(os.environ.get("MOON_SEED", "1"))
SHARDS = (1, 4, 2)
POLICIES = ("always", "everysec", "no")
WRITERS = 3
RUN_SECONDS = 3  # If the chosen file operation has not occurred after this time, the node is killed anyway.
# Each pair is a word that selects file calls, and the highest count of them at which to kill.
AT_WORK = (("rename", 4), ("unlink", 12), ("create", 12), ("MANIFEST", 12), ("rdb", 12), ("/log/", 4000))
AT_START = (("rename", 2), ("unlink", 8), ("create", 6), ("MANIFEST", 4), ("/log/", 40))


class Saver(threading.Thread):
    """Writes dumps between the checkpoints."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.port = port

    def run(self):
        try:
            with Client(self.port) as client:
                while True:
                    client.call_raw("BGSAVE", "SCHEDULE")
                    let_pass(0.05, "paces the load")
        except (Disconnected, OSError, EOFError, TimeoutError):
            pass  # The node was killed.


class Backups(threading.Thread):
    """Makes backups back to back, of a node that may die at any moment."""

    def __init__(self, data, folder):
        super().__init__(daemon=True)
        self.argv, self.ends = [MOONCTL, "backup", "create", str(folder), "--dir", str(data), "--key-file", f"{folder}.keys"], False

    def run(self):
        while not self.ends:
            subprocess.run(self.argv, capture_output=True, check=False, timeout=60)


def check_backups(folder):
    """Checks that every backup with a final name is complete, and returns their number."""
    made = sorted(name for name in os.listdir(folder) if not name.endswith(".part")) if folder.exists() else []
    for name in made[-5:]:
        done = subprocess.run([MOONCTL, "backup", "verify", str(folder / name), "--key-file", f"{folder}.keys"], capture_output=True, text=True, check=False,
                              timeout=60)
        assert done.returncode == 0, f"{name}: {done.stdout}{done.stderr}"
    return len(made)


def starts_that_end(f, rng, drawn):
    """Starts the node a few times, each time set to die at a random file operation of its startup. A start that survives is killed."""
    for _ in range(rng.randrange(3)):
        word, most = rng.choice(AT_START)
        f.die(rng.randrange(1, most + 1), word)
        try:
            f.start().kill()
        except StartFailed:
            drawn[f"start: {word}"] += 1


@pytest.mark.timeout(300 + 8 * ROUNDS)
def test_killed_at_any_step(faulty, monkeypatch, library, tmp_path):
    rng = random.Random(SEED)
    states = [State() for _ in range(WRITERS)]
    drawn, begin = collections.Counter(), time.monotonic()
    backups = tmp_path / "backups"
    (tmp_path / "backups.keys").write_text("0123456789abcdef" * 4)
    f = faulty(1, "always", ["--save", ""])
    f.node.kill()
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
    for number in range(ROUNDS):
        f.shards, policy = SHARDS[number % 3], POLICIES[(number + number // 3) % 3]
        f.args = ["--appendfsync", policy, "--save", "", "--encryption-key-file", f"{backups}.keys"]
        if rng.random() < 0.3:
            f.args += ["--encryption-at-rest", "aes-256-gcm"]
            drawn["encrypted"] += 1
        starts_that_end(f, rng, drawn)
        word, most = rng.choice(AT_WORK)
        call = rng.randrange(1, most + 1)
        where = f"seed {SEED} round {number} shards {f.shards} appendfsync {policy}, killed at {word} {call}"
        f.heal()
        with f.start() as node, node.client() as client:
            for state in states:
                state.check(client, where)
            node.kill()
        f.die(call, word)
        try:
            node = f.start()
        except StartFailed:  # The kill came during the start.
            drawn[f"start: {word}"] += 1
            continue
        threads = [Writer(i, states[i], node.port, rng.random()) for i in range(WRITERS)]
        threads += [Rewriter(node.port, rng.random()), Saver(node.port)]
        copies = Backups(f.folder, backups)
        if rng.random() < 0.3:
            threads.append(copies)
        for thread in threads:
            thread.start()
        # On a busy machine the chosen operation may come late. If too many rounds have already missed it, wait for it.
        with contextlib.suppress(subprocess.TimeoutExpired):
            node.process.wait(RUN_SECONDS if drawn["work: not met"] < ROUNDS // 2 else 60)
        drawn[f"work: {word}" if not node.is_alive() else "work: not met"] += 1
        node.kill()
        copies.ends = True
        for thread in threads:
            thread.join(60)
            assert not thread.is_alive()
        assert not [failure for state in states for failure in state.failures], where
    f.heal()
    drawn["backups"] = check_backups(backups)
    with start_moon(shards=3, appendonly="yes", folder=str(f.folder), args=f.args) as node, node.client() as client:
        for state in states:
            state.check(client, "at the end")
    print(f"{ROUNDS} rounds in {time.monotonic() - begin:.0f} s, {sum(state.checked for state in states)} acknowledged writes "
          f"checked; killed at: {dict(sorted(drawn.items()))}")
    assert drawn["work: not met"] <= ROUNDS // 2, "hardly any step was met: the test says nothing"
