"""Tests the entry point of the container image."""
import os
import subprocess

import pytest

from moonlib.server import ROOT, moon_binary


@pytest.mark.parametrize("words", [["--version"], ["moon", "--version"], ["moonctl", "version"]])
def test_the_entry_point_of_the_image_takes_flags_or_a_program(words):
    path = f"{os.path.dirname(os.path.abspath(moon_binary()))}:{os.environ['PATH']}"
    said = subprocess.check_output([f"{ROOT}/deploy/container-entry", *words], env={"PATH": path}, text=True)
    assert said.startswith("moonctl" if words[0] == "moonctl" else "Moon server")
