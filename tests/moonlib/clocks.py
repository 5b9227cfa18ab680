"""Lets a test set the wall clock of the processes that it starts (faulty_clock.c)."""
import os
import struct

import pytest

from moonlib.faulty import build_library

HOUR, DAY = 3600, 86400


class Clock:
    def __init__(self, library, path):
        self.path = path
        path.write_bytes(bytes(8))
        self.env = {"LD_PRELOAD": str(library), "MOON_CLOCK": str(path), "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"}
        self.prefix = ["env", *(f"{name}={value}" for name, value in self.env.items())]

    def set(self, seconds_ahead):
        with open(self.path, "r+b") as file:
            file.write(struct.pack("qq", *divmod(round(seconds_ahead * 10**9), 10**9)))


@pytest.fixture(name="new_clock", scope="module")
def fixture_new_clock(tmp_path_factory):
    library = build_library("faulty_clock", tmp_path_factory.mktemp("clock"))
    return lambda: Clock(library, tmp_path_factory.mktemp("clock") / "seconds")
