"""The programs of earlier releases. MOON_RELEASED_<commit> may name one; otherwise it is built from the history of this repository."""
import fcntl
import os
import shutil
import subprocess
from pathlib import Path

from moonlib.server import ROOT

LEVEL_1, LEVEL_2 = "ec9329dc", "7e8e0f1b"  # The two releases called 0.1.0, by their feature levels. Their data still opens.
LEVEL_3 = "ded2f5aa"  # 0.2.0, likewise.
PREVIOUS = "3f48f0e9"  # 0.3.0, from which a cluster upgrades node by node.
# Tests want the formats and protocols of a release, and not its speed. As shipped, the four take over twenty minutes of CPU to build.
QUICKLY = ["LTO=", "CODE_release=-Og", "TIER_release_cold=", "WARN=-w"]


def released_binary(commit):
    if given := os.environ.get(f"MOON_RELEASED_{commit}"):
        return given
    tree = os.path.join(ROOT, "build", "released", commit)
    whole = Path(tree, "whole")  # A build that was cut short can leave empty programs behind.
    os.makedirs(tree, exist_ok=True)
    with open(tree + ".lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not whole.exists():
            shutil.rmtree(os.path.join(tree, "build"), ignore_errors=True)
            archive = subprocess.run(["git", "-C", ROOT, "archive", commit], capture_output=True, check=False)
            assert archive.returncode == 0, f"this clone lacks commit {commit}: fetch its history, or set MOON_RELEASED_{commit}"
            subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
            plain = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
            plain["PATH"] = f"/usr/bin:{plain['PATH']}"  # They were released with Debian's compiler, and 0.1.0 does not link with GCC 16's tools.
            subprocess.run(["make", "-s", "-C", tree, f"-j{os.cpu_count()}", *QUICKLY, "build/release/moon", "build/release/moonctl"], env=plain, check=True)
            whole.touch()
    return os.path.join(tree, "build", "release", "moon")


if __name__ == "__main__":
    print(*map(released_binary, (LEVEL_1, LEVEL_2, LEVEL_3, PREVIOUS)))
