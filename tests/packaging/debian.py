"""Debian 12 and 13 as the tests need them: Moon's package for each, and a disk with its kernel and systemd. Needs root.

Slow build results are cached in build/packaging, and rebuilt when their recipe changes.
"""
import hashlib
import os
import pathlib
import platform
import shlex
import shutil
import subprocess

from moonlib.released import PREVIOUS, released_binary
from moonlib.server import ROOT

SUITES = ("bookworm", "trixie")
HOST_SUITE = platform.freedesktop_os_release().get("VERSION_CODENAME")
KEPT = pathlib.Path(ROOT, "build/packaging")
RELEASE_SUITE = "bookworm"  # The previous release is built once, for the older system.
GUEST_PACKAGES = ("linux-image-cloud-amd64 systemd-sysv udev curl openssl redis-server libjavascriptcoregtk-4.1-0 "
                  "python3-pytest python3-pytest-timeout")


def sh(script):
    plain = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
    done = subprocess.run(["bash", "-ec", "set -o pipefail; " + script], cwd=ROOT, env=plain, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:]
    return done.stdout


def kept(name, recipe):
    """Runs a shell script that fills the folder $out, and returns that folder. The result is cached until the script changes."""
    folder, stamp = KEPT / name, hashlib.sha256(recipe.encode()).hexdigest()
    made_by = KEPT / f"{name}.made-by"
    if not made_by.exists() or made_by.read_text() != stamp:
        as_listed = str(folder.resolve()).replace(" ", r"\040")
        assert f" {as_listed}/" not in pathlib.Path("/proc/mounts").read_text(), f"unmount what is mounted below {folder}, which is about to be emptied"
        made_by.unlink(missing_ok=True)
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        # mmdebstrap mounts /dev/shm and /proc below the folder. In a namespace, they do not outlast a run that is interrupted.
        sh(f"out={shlex.quote(str(folder))} unshare -m bash -ec {shlex.quote(recipe)}")
        made_by.write_text(stamp)
    return folder


def build_in(suite, name, sources):
    """Builds the package as the manual says, in a Debian of that suite. `sources` is a command that writes them as a tar file."""
    root = kept(f"{suite}-builder", f'mmdebstrap --quiet --variant=apt {suite} "$out"')
    sh(f"""mkdir -p {root}/{name}; find {root}/{name} -mindepth 1 -maxdepth 1 ! -name build -exec rm -r {{}} +
           {sources} | tar -x -C {root}/{name}
           unshare -m sh -ec 'mount -t proc proc {root}/proc; mount --rbind /dev {root}/dev
                              chroot {root} sh -ec "cd /{name}; sh deploy/setup deps; apt-get install -y -qq --no-install-recommends dpkg-dev; make -s -j{os.cpu_count()} deb"'""")
    return next((root / name / "build/deb").glob("moon_*.deb"))


def pack(tree, programs):
    """Makes the package for this machine's Debian from programs that are already built."""
    sh(f"make -s -C {tree} deb BIN={programs}")
    return next(pathlib.Path(tree, "build/deb").glob("moon_*.deb"))


def given_package(name):
    """MOON_PACKAGES may name a folder with bookworm.deb, trixie.deb or released.deb, which are then not built."""
    path = pathlib.Path(os.environ.get("MOON_PACKAGES", "/nonexistent"), f"{name}.deb")
    return path if path.exists() else None


def package(suite, programs):
    if given := given_package(suite):
        return given
    if suite != HOST_SUITE:
        return build_in(suite, "moon", "git ls-files -z --cached --others --exclude-standard | tar -c --ignore-failed-read --null -T -")
    return pack(ROOT, programs)


def released_package():
    if given := given_package("released"):
        return given
    if RELEASE_SUITE != HOST_SUITE:
        return build_in(RELEASE_SUITE, "released", f"git archive {PREVIOUS}")
    programs = pathlib.Path(released_binary(PREVIOUS)).parent
    return pack(programs.parent.parent, programs)


def guest_system(suite, packages):
    """Returns a folder with `disk`, `kernel` and `initrd`. The system has what the packages depend on, but not the packages. A Debian 13
    also has the libraries of Debian 12 that the last release needs, as a machine that was upgraded does."""
    needs = sorted({need.split()[0] for each in packages for need in sh(f"dpkg-deb --field {each} Depends").split(",")})
    hooks = [f"sed -n '1s/{suite}/{RELEASE_SUITE}/p' \"$1/etc/apt/sources.list\" >\"$1/etc/apt/sources.list.d/released.list\"",
             'chroot "$1" env -u APT_CONFIG apt-get -qq update',
             f"chroot \"$1\" env -u APT_CONFIG apt-get -qq --no-install-recommends satisfy '{', '.join(needs)}'",
             "copy-in tests/packaging/guest.service /etc/systemd/system",
             'chroot "$1" sh -ec "systemctl enable guest; systemctl disable redis-server; systemctl mask apt-daily.timer apt-daily-upgrade.timer"',
             'printf "127.0.0.1 localhost guest\\n::1 localhost\\n" >"$1/etc/hosts"; echo guest >"$1/etc/hostname"']
    service = hashlib.sha256(pathlib.Path(ROOT, "tests/packaging/guest.service").read_bytes()).hexdigest()
    return kept(f"{suite}-guest", f"""# {service}
        mmdebstrap --quiet --variant=apt --include='{GUEST_PACKAGES}' {shlex.join(f'--customize-hook={hook}' for hook in hooks)} {suite} "$out/root"
        cp "$out"/root/boot/vmlinuz-* "$out/kernel"; cp "$out"/root/boot/initrd.img-* "$out/initrd"
        mkfs.ext4 -q -d "$out/root" "$out/disk" 4G; rm -r "$out/root" """)
