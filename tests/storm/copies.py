"""The copies that tools make of a storm's data: a restored backup, and a node that is fed by change capture.

A copy that is `continuous` begins before the storm and lives through its events. Otherwise it is made at the end."""
import contextlib
import json
import subprocess
import sys

from moonlib.copies import Running, now
from moonlib.server import ROOT, moonctl_binary, start_moon
from moonlib.together import until

DEBUG = ["--enable-debug-command", "yes"]


def run(*argv):
    done = subprocess.run(list(map(str, argv)), capture_output=True, text=True, check=False, timeout=300, stdin=subprocess.DEVNULL)
    assert done.returncode == 0, f"{argv}: {done.stdout}{done.stderr}"
    return done.stdout


def moonctl(*argv):
    return run(moonctl_binary(), *argv)


class Archive:
    def __init__(self, world, port, continuous):
        self.world, self.port, self.folder, self.archiver = world, port, world.folder / "archive", None
        if continuous:
            self.archiver = world.enter_context(Running(world.folder / "archiver.log", "backup", "run", self.folder, "--interval", "200ms", "-p", port))
            until(self.reaches)

    def reaches(self, moment=""):
        assert self.archiver.process.poll() is None, "the archiver has ended"
        backups = json.loads(moonctl("backup", "list", self.folder, "-o", "json"))["backups"] if self.folder.exists() else []
        return any(backup["until"][:23] > moment[:23] for backup in backups)

    @contextlib.contextmanager
    def restored(self, shards):
        """Yields a new node into which a backup of the current state has been restored."""
        at = ["--at", now()]
        if self.archiver:
            until(lambda: self.reaches(at[1]), pause=0.1)
        elif shards % 2:
            moonctl("backup", "create", self.folder, "-p", self.port, "--from-primaries")
        else:  # A replica that has just lagged vouches only for the backup's own moment.
            moonctl("backup", "create", self.folder, "-p", self.port)
            at = []
        with start_moon(shards=shards, args=DEBUG) as target:
            moonctl("restore", self.folder, *at, "-p", target.port, "--yes", *self.world.key_file)
            yield target


class Sink:
    def __init__(self, world, port, continuous):
        self.port, self.node = port, world.enter_context(start_moon(shards=2, args=DEBUG))
        if continuous:
            self.catch_up()

    def catch_up(self):
        run(sys.executable, f"{ROOT}/cli/examples/cdc_sink.py", *(f"redis://127.0.0.1:{port}" for port in (self.port, self.node.port)), "--once")

    def finished(self):
        """Waits until the copy has every change, and returns a client of it."""
        self.catch_up()
        client = self.node.client()
        client.call("CONFIG", "SET", "import-mode", "no")
        return client
