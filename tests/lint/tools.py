"""Runs the external tools of the checks: it finds them, parses their output, and skips files that they need not read again.

`run` and `finds_in` are all that a check needs for a tool that is quick or keeps a cache of its own:

    def check_types(tree):
        \"\"\"mypy has nothing to say about the SDK\"\"\"
        return finds_in(run(tree, ["mypy", "--strict", "sdk/python"]))

`look_at_each` is for the others.
"""
import concurrent.futures
import functools
import hashlib
import os
import re
import shutil
import subprocess

HERE = os.path.dirname(os.path.abspath(__file__))
VENV = os.path.join(HERE, "../../build/lint/venv/bin")  # deploy/setup creates this virtual environment, with the tools of tests/lint/requirements.txt.
# The lint's cache is next to the compiler's, so that a fresh clone can use it too.
KNOWN = os.path.join(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "moon-lint")
KNOWN_MAX = 20000
BATCH = 16  # Files are checked in batches, because clang's tools take as long to start as to read a small file.

# Compilers, linters and type checkers report in this format. The column is ignored.
FIND = re.compile(r"^([^\s:]+):(\d+):(?:\d+:)? *(.*)$", re.M)


class Missing(Exception):
    """The tool of a check is not installed."""


def find_tool(name):
    return shutil.which(name, path=os.pathsep.join([VENV, os.environ.get("PATH", os.defpath)]))


def run(tree, argv):
    """Runs the tool in the root of the tree and returns its output. A tool that fails without naming any line has not done its work."""
    tool = find_tool(argv[0])
    if tool is None:
        raise Missing(argv[0])
    done = subprocess.run([tool, *argv[1:]], cwd=tree.root, capture_output=True, text=True, check=False)
    out = done.stdout + done.stderr
    if done.returncode != 0 and not FIND.search(out):
        return f"{argv[0]}:0: ended with status {done.returncode}: {' '.join(out.split())[-300:]}\n"
    return out


def finds_in(out, notes=True):
    """Returns (path, line, why) for each finding. A compiler's notes only explain the finding above them."""
    return [(path, int(line), why) for path, line, why in FIND.findall(out) if notes or not why.startswith("note: ")]


@functools.lru_cache(maxsize=None)
def digest_of(text):
    return hashlib.sha256(text.encode("utf-8", "replace")).hexdigest()


def read(*path):
    with open(os.path.join(*path), encoding="utf-8", errors="replace") as f:
        return f.read()


def state_of(tree, source):
    """Returns a digest of the file and of all files of the tree that it includes, directly or indirectly."""
    seen, left = {}, [source.path]
    while left:
        path = left.pop()
        if path in tree.by_path:
            seen[path] = digest_of(tree.by_path[path].text)
            left += [target for _, target, quoted in tree.by_path[path].includes if quoted and target not in seen]
        elif path.endswith(".pb-c.h") and path[:-len("pb-c.h")] + "proto" in tree.all_paths:
            seen[path] = digest_of(read(tree.root, path[:-len("pb-c.h")] + "proto"))
    return digest_of(repr(sorted(seen.items())))


def look_at_each(tree, check, sources, look, settings, first=None):
    """Returns all findings of look(paths), which gets the files in batches. A file from a batch without findings is skipped until its
    state, the settings or the lint change. A file in KNOWN records those states for all work trees. `first` runs before the first call of
    look()."""
    known_path = os.path.join(KNOWN, check)
    with_all = [*settings, *(read(HERE, name) for name in ("lint", "tools.py"))]
    states = {source: digest_of(repr([state_of(tree, source), *map(digest_of, with_all)])) for source in sources}
    known = dict.fromkeys(read(known_path).split() if os.path.exists(known_path) else [])
    new = [source for source in sources if states[source] not in known]
    if not new:
        return []
    if first is not None:
        first()
    batches = [new[at:at + BATCH] for at in range(0, len(new), BATCH)]
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        finds = list(pool.map(look, ([source.path for source in batch] for batch in batches)))
    doubtful = {source for batch, found in zip(batches, finds) if found for source in batch}
    os.makedirs(os.path.dirname(known_path), exist_ok=True)
    with open(f"{known_path}.{os.getpid()}", "w", encoding="ascii") as f:
        known.update((state, None) for source, state in states.items() if source not in doubtful)
        f.writelines(state + "\n" for state in list(known)[-KNOWN_MAX:])
    os.replace(f.name, known_path)
    return [find for each in finds for find in each]
