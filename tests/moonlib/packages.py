"""Where the console, the SDKs and the examples are, and how their tools are run."""
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
CONSOLE, PYTHON_SDK, RUST_SDK = ROOT / "node/operator/console", ROOT / "cli/sdk/python", ROOT / "cli/sdk/rust"


def run(*argv, cwd=None, **env):
    """Runs a program and returns its output. If it fails, the exception contains that output."""
    argv = list(map(str, argv))
    if not shutil.which(argv[0]):
        raise subprocess.SubprocessError(f"{argv[0]} is not installed: `sh deploy/setup deps full` brings it")
    done = subprocess.run(argv, cwd=cwd, env={**os.environ, **env}, capture_output=True, text=True, check=False)
    if done.returncode:
        raise subprocess.SubprocessError(f"{' '.join(argv)} ended with status {done.returncode}\n{done.stdout[-6000:]}{done.stderr[-6000:]}")
    return done.stdout


class NoRust(subprocess.SubprocessError):
    pass


def rust_path():
    """Returns a PATH with a Rust toolchain that is new enough and has clippy: the user's own, or the one from deploy/setup."""
    for path in (os.environ["PATH"], f"/usr/bin:{os.environ['PATH']}"):
        with contextlib.suppress(subprocess.SubprocessError):
            if int(re.search(r"0\.1\.(\d+)", run("cargo", "clippy", "--version", PATH=path))[1]) >= 88:
                return path
    raise NoRust("no Rust 1.88 or later with clippy: on Debian `sh deploy/setup deps lint` brings it, elsewhere rustup")


def cargo(*args, **more):
    return run("cargo", "--quiet", *args, PATH=rust_path(), CARGO_TARGET_DIR=str(ROOT / "build/cargo"), **more)


def node_modules():
    """Installs the console's npm packages, and reinstalls them when its lock file changes."""
    stamp, wanted = CONSOLE / "node_modules/.made-from", (CONSOLE / "package-lock.json").read_bytes()
    if not stamp.exists() or stamp.read_bytes() != wanted:
        run("npm", "ci", "--prefer-offline", cwd=CONSOLE)
        stamp.write_bytes(wanted)
    return stamp.parent


def python_with(folder, *packages):
    run(sys.executable, "-m", "venv", "--without-pip", folder / "venv")
    run(sys.executable, "-m", "pip", "--python", folder / "venv/bin/python", "install", "--quiet", "--no-compile", *packages)
    return folder / "venv/bin/python"


def url_of(node):
    return f"redis://127.0.0.1:{node.port}"
