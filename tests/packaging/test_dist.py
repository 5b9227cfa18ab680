"""Runs `make dist` in a clone, and checks that all files of a release exist and match their checksums."""
import subprocess

from moonlib.server import ROOT


def run(*argv, cwd):
    return subprocess.run(argv, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def test_a_release_is_whole(programs, tools, tmp_path):
    run("git", "clone", "-q", ROOT, ".", cwd=tmp_path)
    run("make", "-s", "dist", f"BIN={programs}", cwd=tmp_path)
    dist = tmp_path / "build/dist"
    version = run(programs / "moon", "--version", cwd=dist).split("v=")[1].split()[0]
    checked = [line.removesuffix(": OK") for line in run("sha256sum", "-c", "SHA256SUMS", cwd=dist).splitlines()]
    [package] = dist.glob("*.deb")
    assert sorted(checked) == sorted([package.name, f"moon-{version}-source.tar.gz", f"moon-{version}.tgz", f"moon-{version}.yaml",
                                      f"moondb-{version}-py3-none-any.whl", f"moondb-{version}.crate"])
    assert run("dpkg-deb", "--field", package, "Version", cwd=dist).strip() == version
    assert f"moon:{version}" in run("helm", "template", "moon", f"moon-{version}.tgz", cwd=dist)
