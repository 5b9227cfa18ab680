"""Runs cli/examples/package-search as a user would."""
import os
import re
import subprocess
import sys

import pytest

from moonlib.server import ROOT, moon_binary

PACKAGES = """Package: peek
Section: graphics
Installed-Size: 120
Tag: role::program,
 use::viewing
Description: small image viewer
 Shows photographs.

Package: brush
Section: graphics
Installed-Size: 9000
Description-en: image editor in C++
Description-md5: 0123

Package: burn
Section: utils
Description: writes disk images
"""


def run(*args, typed=""):
    return subprocess.run([sys.executable, f"{ROOT}/cli/examples/package-search", *map(str, args)], input=typed, text=True,
                          capture_output=True, check=False, env={**os.environ, "MOON_BIN": moon_binary()})


def answers(done):
    return [sorted(re.findall(r"^  (\S+)", part, re.M)) for part in done.stdout.split(" found in ")[1:]]


@pytest.fixture(name="listed")
def fixture_listed(tmp_path):
    (tmp_path / "Packages").write_bytes(PACKAGES.replace("\n", "\r\n").encode("utf-8-sig"))
    return tmp_path / "Packages"


def test_plain_words(listed):
    done = run("--file", listed, typed="Image\n\nphotograph\n(c++ -editor\nveiwer\n??\n")
    assert done.returncode == 0, done.stderr
    assert answers(done) == [["brush", "burn", "peek"], ["peek"], ["brush"], [], []]
    assert "Sections: graphics (2), utils (1)" in done.stdout
    assert "Instead of veiwer, try: viewer" in done.stdout


def test_the_query_language_and_its_errors(listed):
    done = run("--file", listed, "--raw", typed='image @size:[1000 inf]\n(image\n@tags:{"use::viewing"}\n')
    assert answers(done) == [["brush"], ["peek"]]
    assert done.returncode == 1 and "offset" in done.stderr


def test_a_file_without_packages(listed):
    listed.write_bytes(b"\x1f\x8b")
    assert "uncompressed" in run("--file", listed, "image").stderr


@pytest.mark.full
def test_the_list_of_this_machine():
    assert "bash" in answers(run("bourne", "again", "shell"))[0]
