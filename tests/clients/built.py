"""Builds each language's client programs, with the packages of its manifest, in build/clients/<language>. They are rebuilt when a file in
that language's folder changes."""
import functools
import hashlib
import os
import shutil
import subprocess
import sys

from moonlib.server import ROOT

HERE = os.path.dirname(os.path.abspath(__file__))
SECONDS_MAX = 1200
# For each language, this has the required tools, the build command, and the command that starts a program.
LANGUAGES = {
    # langchain-redis is pure Python and runs on 3.14, although it declares 3.13 as its last.
    "python": (["python3"], [[sys.executable, "-m", "venv", "env"],
                             ["env/bin/python", "-m", "pip", "install", "-q", "--ignore-requires-python", "-r", "requirements.txt"]],
               ["env/bin/python"]),
    "node": (["node", "npm"], [["npm", "install", "--no-audit", "--no-fund", "--silent"]], ["node"]),
    "go": (["go"], [["go", "build", "-o", "bin/", "./..."]], []),
    "ruby": (["ruby", "sidekiq"], [], ["ruby"]),
    "java": (["javac", "mvn"], [["mvn", "-q", "-B", "package"]], ["java", "-cp", "target/classes:target/lib/*"]),
}


def stamp(language):
    """Returns a digest of the language's files and of its build tools."""
    digest = hashlib.sha256(repr((ROOT, LANGUAGES[language])).encode())
    for folder, folders, files in os.walk(f"{HERE}/{language}"):
        folders.sort()
        for name in sorted(files):
            if not name.endswith(".pyc"):
                with open(os.path.join(folder, name), "rb") as f:
                    digest.update(name.encode() + f.read())
    return digest.hexdigest()


@functools.cache
def build(language):
    """Builds the language's programs and returns their folder. It raises an error with the reason if they cannot be built here."""
    tools, steps, _ = LANGUAGES[language]
    where = f"{ROOT}/build/clients/{language}"
    made_from, wanted = f"{where}/.made-from", stamp(language)
    if os.path.exists(made_from):
        with open(made_from, encoding="ascii") as f:
            if f.read() == wanted:
                return where
    missing = [tool for tool in tools if shutil.which(tool) is None]
    assert not missing, f"no {' and no '.join(missing)}: CONTRIBUTING.md names the languages that the tests need"
    shutil.copytree(f"{HERE}/{language}", where, dirs_exist_ok=True)
    for step in steps:
        done = subprocess.run(step, cwd=where, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
        assert done.returncode == 0, f"{' '.join(step)}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    with open(made_from, "w", encoding="ascii") as f:
        f.write(wanted)
    return where


def command(language, program):
    """Returns (argv, folder) for a program in that language."""
    return [*LANGUAGES[language][2], program], build(language)
