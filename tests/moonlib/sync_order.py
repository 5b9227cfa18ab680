"""Checks the order in which programs write, sync, rename and delete, over all their files.

A file system may keep any change that was not synced, and lose any other. ext4 keeps names in order and commits them all at once, so a
power failure there (power.py) shows no missing sync of a folder. This check does, from the calls that faulty_names.c lists:

1. A file or folder is synced before it is renamed, with all that is in it.
2. A thread that has renamed something syncs the folder before it deletes anything.
3. When a program has said that it is done, all its files and their names are synced.
"""
import fnmatch
import os

# Nothing relies on these after a power failure.
VOLATILE = ("*/LOCK", "*/RESERVE", "*/ENDS")


def is_within(path, folder):
    return path == folder or path.startswith(folder + "/")


class SyncOrder:
    def __init__(self, library, folder):
        self.calls, self.root, self.lines_seen = folder / "calls", str(folder), 0
        self.env = {"LD_PRELOAD": str(library), "MOON_CALLS": str(self.calls), "ASAN_OPTIONS": "verify_asan_link_order=0"}
        self.prefix = ["env", *(f"{name}={value}" for name, value in self.env.items())]
        self.unsynced_files, self.synced_sizes = set(), {}
        self.unsynced_names = {}  # Maps a path to the thread that has renamed it, or to None if it was created.
        self.renamed, self.linked = set(), None

    def create(self, path, size):
        self.unsynced_names[path] = None
        if size >= 0:
            self.synced_sizes[path] = 0

    def sync(self, thread, path, size):
        """A rename needs a sync by its own thread, because that of another comes in time only by chance. Raft's calls run on a pool."""
        elsewhere = set() if path.endswith("/raft") else set(self.unsynced_names.values()) - {None, thread}
        self.unsynced_files.discard(path)
        self.synced_sizes[path] = size
        self.unsynced_names = {name: by for name, by in self.unsynced_names.items() if os.path.dirname(name) != path or by in elsewhere}

    def rename(self, thread, path, to, size):
        self.unsynced_names.pop(path, None)
        early = [name for name in (*self.unsynced_files, *self.unsynced_names) if is_within(name, path)]
        assert not early and self.synced_sizes.pop(path, size) == size, f"{path} was renamed before a sync of {early or 'its end'}"
        self.unsynced_files.discard(to)
        self.synced_sizes[to], self.unsynced_names[to] = size, thread
        self.renamed.add(os.path.basename(to))

    def unlink(self, thread, path):
        early = [name for name, by in self.unsynced_names.items() if by == thread]
        assert not early, f"{path} was deleted before a sync of the folder of {early}"
        self.unsynced_names.pop(path, None)
        self.unsynced_files.discard(path)
        self.synced_sizes.pop(path, None)

    def follow(self):
        """Checks the first two rules for the calls so far."""
        lines = self.calls.read_text().split("\n")[self.lines_seen:-1]
        self.lines_seen += len(lines)
        for thread, call, here, *paths, size in (line.split("\t") for line in lines):
            path, to = (os.path.normpath(os.path.join(here, each)) for each in paths)
            if not is_within(path, self.root) or any(fnmatch.fnmatch(path, pattern) for pattern in VOLATILE):
                continue
            if call == "create":
                self.create(path, int(size))
            elif call == "write":
                self.unsynced_files.add(path)
            elif call == "write-through":
                self.synced_sizes[path] = int(size)
            elif call == "sync":
                self.sync(thread, path, int(size))
            elif call in ("rename", "link"):
                self.rename(thread, path, to, int(size))
                self.linked = path if call == "link" else None
            elif call == "unlink" and path != self.linked:
                self.unlink(thread, path)

    def unsynced(self):
        """Returns what breaks the third rule."""
        self.follow()
        return sorted([*self.unsynced_files, *(f"the name {name}" for name in self.unsynced_names)])
