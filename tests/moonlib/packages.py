"""Where the console, the SDKs and the examples are, and how their tools are run."""
import os
import pathlib
import shutil
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
CONSOLE, PYTHON_SDK, RUST_SDK = ROOT / "node/operator/console", ROOT / "cli/sdk/python", ROOT / "cli/sdk/rust"


def run(*argv, cwd=None, **env):
    """Runs a program and returns its output. If it fails, the exception contains that output."""
    argv = list(map(str, argv))
    if not shutil.which(argv[0]):
        raise subprocess.SubprocessError(f"{argv[0]} is not installed: CONTRIBUTING.md names the languages that the tests need")
    done = subprocess.run(argv, cwd=cwd, env={**os.environ, **env}, capture_output=True, text=True, check=False)
    if done.returncode:
        raise subprocess.SubprocessError(f"{' '.join(argv)} ended with status {done.returncode}\n{done.stdout[-6000:]}{done.stderr[-6000:]}")
    return done.stdout


def cargo(*args, **more):
    return run("cargo", "--quiet", *args, CARGO_TARGET_DIR=str(ROOT / "build/cargo"), **more)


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
