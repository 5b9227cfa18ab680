"""What a test sees of the simulator for whole nodes (tests/simulator/README.md). simulated_runs.py moves tests into it."""
import ctypes
import os
import pathlib
import random
import struct

LIBRARY = ctypes.CDLL(None)
IS_INSIDE = hasattr(LIBRARY, "sim_begin")
UNDO_FOLDER = pathlib.Path("/dev/shm/undo")
UNDO = struct.Struct("qqqq")  # This is `struct undo` of simulator/files.c.
SECTOR = 512


def enter():
    """A test calls this before it starts a cluster. Where the test belongs in the simulator, simulated_runs.py has replaced this function
    by one that ends the test, to run it again there."""


def leave(why):
    """A helper calls this before it does what would fail in the simulator, or prove nothing there. The test then runs on the real kernel."""


def set_weather(**settings):
    """The settings last until the next test. On the real kernel this does nothing."""
    for name, value in settings.items() if IS_INSIDE else ():
        LIBRARY.sim_set(name.encode(), value)


def cut(from_host, to_host, is_cut):
    LIBRARY.sim_cut(from_host, to_host, is_cut)


def skew_clock(host, ms):
    LIBRARY.sim_skew(host, ms)


def take_unsynced_writes(path):
    """Returns the file's size before, the offset, the length and the overwritten bytes of each write that no sync covers."""
    undo = UNDO_FOLDER / str(path.stat().st_ino)
    if not undo.exists():
        return []
    with undo.open("rb") as file:
        file.seek(int.from_bytes(file.read(8), "little"))
        writes = []
        while head := file.read(UNDO.size):
            size, offset, length, kept = UNDO.unpack(head)
            writes.append((size, offset, length, file.read(kept)))
    undo.unlink()
    return writes


def lose_writes(path, writes):
    """The file loses all the writes, the last of them, or any of their sectors."""
    how = random.choice(("all", "last", "sectors"))
    with path.open("r+b", buffering=0) as file:
        for size, offset, length, old in reversed(writes[random.randrange(len(writes)):] if how == "last" else writes):
            end = min(offset + length, os.fstat(file.fileno()).st_size)
            for sector in range(offset - offset % SECTOR, end, SECTOR):
                first, last = max(sector, offset), min(sector + SECTOR, end)
                if how != "sectors" or random.random() < 0.5:
                    os.pwrite(file.fileno(), old[first - offset:last - offset].ljust(last - first, b"\0"), first)
            if how != "sectors" and size < end:
                file.truncate(size)


def fail_power(pid, folder):
    """Kills the process without closing its connections, and undoes the writes in its folder that were not synced. It needs the setting
    `keeps_undo`."""
    LIBRARY.sim_unplug(pid)
    for path in sorted(pathlib.Path(folder).rglob("*")):
        if path.is_file() and path.suffix != ".log" and (writes := take_unsynced_writes(path)):
            lose_writes(path, writes)
