"""The version is set only in the Makefile, and every part of a release must carry that version."""
import re
import shutil
import subprocess
from pathlib import Path

from moonlib.server import ROOT, moon_binary, start_moon

VERSION = re.search(r"^VERSION := (\S+)$", Path(ROOT, "Makefile").read_text(), re.M).group(1)
STAMPED = ("cli/sdk/python/pyproject.toml", "cli/sdk/rust/Cargo.toml", "cli/sdk/rust/Cargo.lock", "deploy/helm/Chart.yaml",
           "deploy/kustomize/moon.yaml", "docs/start/install.md", "docs/guides/cdc.md")


def stamp(version, root):
    subprocess.run(["sh", f"{ROOT}/deploy/stamp-version", version, root], check=True)


def test_make_version_has_been_run(tmp_path):
    for name in STAMPED:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(Path(ROOT, name), tmp_path / name)
    stamp("77.7.7", tmp_path)
    assert [name for name in STAMPED if "77.7.7" not in (tmp_path / name).read_text()] == []
    stamp(VERSION, tmp_path)
    assert [name for name in STAMPED if (tmp_path / name).read_text() != Path(ROOT, name).read_text()] == []


def test_the_programs_name_it():
    for program in moon_binary(), Path(moon_binary()).with_name("moonctl"):
        assert VERSION in subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    with start_moon() as node, node.client() as c:
        assert f"moon_version:{VERSION}\r\n".encode() in c.call("INFO", "server")
