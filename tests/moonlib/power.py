"""A disk whose power a test can cut. It is a real ext4 on a loop device, so it is below io_uring, libc and stdio alike.

    node = start_moon(folder=disk.folder, prefix=disk.prefix)
    disk.fail_power(node)

The device's file lies on a second ext4, whose page cache plays the disk's own volatile cache. So a write with O_DIRECT is lost too, unless
it was flushed. Each process mounts both in a namespace of its own, so no mount outlives it, and the test does not see the files.
"""
import fcntl
import os
import shutil
import struct
import subprocess

import pytest

SHUTDOWN, WITHOUT_FLUSHING = 0x8004587D, 2  # With this ioctl, ext4 writes nothing more, not even its journal.
MOUNT = "mount -o loop,commit=600,noinit_itable"  # The journal commits only when a program asks for it.


def make_ext4(image, size, *options):
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-N", "1024", "-E", "lazy_journal_init", *options, image, size], check=True, capture_output=True)


class Disk:
    def __init__(self, home):
        self.image, self.cache, self.folder = home / "image", home / "cache", str(home / "files")
        self.cache.mkdir(parents=True)
        os.mkdir(self.folder)
        make_ext4(self.cache / "device", "512M")
        make_ext4(self.image, "1G", "-d", self.cache)
        script = f'{MOUNT} {self.image} {self.cache} && {MOUNT} {self.cache}/device {self.folder} && cd {self.folder} && exec "$@"'
        self.prefix = ["unshare", "--mount", "sh", "-c", script, "mounted"]

    def fail_power(self, server):
        """Drops all that has not been flushed, and kills the server."""
        # The cache goes first, because the other file system flushes its device when it shuts down.
        mounts = [os.open(f"/proc/{server.pid}/root{path}", os.O_RDONLY) for path in (self.cache, self.folder)]
        for mount in mounts:
            fcntl.ioctl(mount, SHUTDOWN, struct.pack("I", WITHOUT_FLUSHING))
            os.close(mount)
        server.kill()
        # io_uring may hold the old mount for a while, and a new one of the same file would join it.
        subprocess.run(["cp", "--sparse=always", self.image, f"{self.image}.new"], check=True)
        os.replace(f"{self.image}.new", self.image)


@pytest.fixture(name="may_mount", scope="module")
def fixture_may_mount(tmp_path_factory):
    if not shutil.which("mkfs.ext4"):
        pytest.skip("no mkfs.ext4 on the PATH, as is usual for anyone but root")
    tried = subprocess.run([*Disk(tmp_path_factory.mktemp("probe")).prefix, "true"], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        pytest.skip(f"no loop device may be mounted here: {tried.stderr.strip()}")


@pytest.fixture(name="disk")
def fixture_disk(may_mount, tmp_path):
    yield Disk(tmp_path / "disk")
    shutil.rmtree(tmp_path / "disk")
