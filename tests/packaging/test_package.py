"""Tests make deb, make install-service, make docs and the container image."""
import json
import pathlib
import shlex
import shutil
import subprocess

import pytest

from moonlib.server import ROOT

pytestmark = pytest.mark.timeout(1800)


def said(*argv):
    done = subprocess.run(argv, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:]
    return done.stdout


@pytest.fixture(scope="module", name="package")
def fixture_package(programs):
    said("make", "deb", f"BIN={programs}")
    return next(pathlib.Path(ROOT, "build/deb").glob("moon_*.deb"))


def test_lintian_finds_nothing(package):
    said("lintian", "--fail-on", "error,warning", package)


def test_lua_is_named_with_its_licence(package):
    assert said("dpkg-deb", "--field", package, "Built-Using").split()[::3] == ["lua5.4"]
    assert "/libraries/liblua5.4" in said("dpkg-deb", "--contents", package)


def test_the_life_of_the_package_in_a_clean_debian(package):
    assert "the data is still there" in said(
        "mmdebstrap", "--variant=apt", "--format=null", "--skip=chroot/mount", f"--customize-hook=upload {package} /tmp/moon.deb",
        "--customize-hook=copy-in tests/packaging/in-debian /tmp",
        '--customize-hook=APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get install -y --download-only "$1/tmp/moon.deb"',
        '--customize-hook=unshare --net --pid --fork --mount-proc="$1/proc" sh -c \'ip link set lo up && chroot "$0" sh /tmp/in-debian\' "$1"',
        "bookworm")


def test_systemd_has_nothing_to_say_about_the_unit(programs, tmp_path):
    said("make", "install-service", f"BIN={programs}", f"DESTDIR={tmp_path}", "PREFIX=/opt")
    unit = tmp_path / "opt/lib/systemd/system/moon.service"
    unit.write_text(unit.read_text().replace("/opt/", f"{tmp_path}/opt/"))
    assert said("systemd-analyze", "verify", unit) == ""  # The output is checked, because the tool exits with 0 on unknown keys.
    said("systemd-analyze", "security", "--offline=yes", "--threshold=20", unit)


def test_the_image_is_built_and_serves(tmp_path):
    """The base image is a fresh Debian, so no registry is contacted. The running container has only loopback."""
    buildah = ["buildah", f"--root={tmp_path}/images", f"--runroot={tmp_path}/run", "--storage-driver=vfs"]
    said("unshare", "-m", "mmdebstrap", "--variant=apt", "bookworm", tmp_path / "base.tar")
    base = said(*buildah, "from", "scratch").split()[-1]
    said(*buildah, "add", base, tmp_path / "base.tar", "/")
    said(*buildah, "commit", "--rm", base, "localhost/base")
    said(*buildah, "build", "--isolation=chroot", "--format=docker", "--pull-never", "--build-arg=BASE=localhost/base",
         "--tag=localhost/moon", ".")
    container = said(*buildah, "from", "--pull-never", "localhost/moon").split()[-1]
    entry = shlex.join(json.loads(said(*buildah, "inspect", "--type=image", "localhost/moon"))["Docker"]["config"]["Entrypoint"])
    for words in ("", "--bind 0.0.0.0", "moon --bind 0.0.0.0 --appendonly yes"):  # These words follow the image in `docker run`.
        script = f"{entry} {words} & {entry} moonctl health --wait 60s && moonctl shell SET kept yes && id -u && kill $! && wait $!"
        output = said("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh",
                      *buildah, "run", "--isolation=chroot", container, "sh", "-ec", script)
        assert "healthy" in output and "10001" in output and "ready to exit" in output
    shutil.rmtree(tmp_path / "images")
