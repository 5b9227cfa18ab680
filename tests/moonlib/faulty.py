"""Starts nodes on a disk that can be made to hang or fail (faulty_disk.c), and provides fixtures for them."""
import os
import subprocess

import pytest

from moonlib.server import start_moon
from moonlib.setups import FULL

HERE = os.path.dirname(os.path.abspath(__file__))


class Faulty:
    """A node on a disk that the test controls with tell("hang"), tell("stall", log=1), tell("fail") and heal()."""

    def __init__(self, library, folder, monkeypatch, shards, io, fsync, args=()):
        self.folder, self.shards, self.io, self.args = folder / "data", shards, io, ["--appendfsync", fsync, *args]
        self.order = folder / "order"
        self.folder.mkdir(exist_ok=True)
        monkeypatch.setenv("MOON_FAULT", str(self.order))
        with monkeypatch.context() as m:
            m.setenv("LD_PRELOAD", str(library))
            m.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
            self.node = self.start()

    def start(self):
        return start_moon(shards=self.shards, io=self.io, appendonly="yes", folder=str(self.folder), args=self.args)

    def tell(self, what, log=None):
        words = "log-" if log is None else f"log-00000001-{log:02d}-"
        temp = self.order.with_suffix(".new")
        temp.write_text(f"{what} {words}\n")
        os.replace(temp, self.order)

    def die(self, call, word):
        """Makes the next process that starts die before its `call`-th matching file call. `word` is part of the file's name, or `unlink`,
        `rename` or `create`."""
        self.order.write_text(f"die {call} {word}\n")

    def let_one_call_pass(self):
        self.order.with_suffix(".pass").touch()

    def heal(self):
        self.order.unlink(missing_ok=True)


def build_library(name, folder):
    built = folder / f"{name}.so"
    more = ["faulty_ring.c", "-luring"] if name in ("faulty_disk", "faulty_names") else []
    subprocess.run(["gcc", "-shared", "-fPIC", "-O1", "-o", str(built), f"{name}.c", *more], cwd=HERE, check=True)
    return built


@pytest.fixture(scope="module", name="library")
def fixture_library(tmp_path_factory):
    return build_library("faulty_disk", tmp_path_factory.mktemp("faulty"))


# The usual run uses the backend that a node chooses by itself. TSan does not see that a ring orders the threads of faulty_ring.c.
@pytest.fixture(name="faulty", params=["epoll"] if "TSAN_OPTIONS" in os.environ else ["auto", "epoll"] if FULL else ["auto"])
def fixture_faulty(request, library, tmp_path, monkeypatch):
    made = []

    def make(shards, fsync, args=()):
        made.append(Faulty(library, tmp_path, monkeypatch, shards, request.param, fsync, args))
        return made[-1]

    yield make
    for one in made:
        one.heal()
        one.node.kill()
