"""Helpers that run several clients at once and wait for conditions."""
import contextlib
import os
import pathlib
import threading
import time
import traceback

from moonlib.resp import HANG_SECONDS, ReplyError

BEHIND = {}  # Maps the process id of a front (front.py) to those of its owners.


def together(*functions):
    """Runs the functions in threads, and re-raises the first exception."""
    failed = []

    def guarded(function):
        try:
            function()
        except BaseException as e:  # pylint: disable=broad-except
            failed.append(e)

    threads = [threading.Thread(target=guarded, args=(f,)) for f in functions]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    if failed:
        raise failed[0]


def client_of(node, work, timeout=HANG_SECONDS):
    def run():
        with node.client(timeout=timeout) as c:
            work(c)
    return run


def callers():
    """Describes in one line the calls in test code that led to until(), innermost first. CI keeps only the first lines of a failure."""
    tests = pathlib.Path(__file__).parent.parent
    frames = [f for f in traceback.extract_stack() if f.filename.startswith(f"{tests}/") and f.name not in ("callers", "until", "soon", "pytest_runtest_protocol", "pytest_runtestloop")]
    return " <- ".join(f"{pathlib.Path(f.filename).name}:{f.lineno}: {f.line}" for f in reversed(frames))


def unless_loading(happens):
    """Returns happens(), or False if a node answers LOADING, as a replica does during its first sync. Other errors are raised."""
    try:
        return happens()
    except ReplyError as error:
        if not error.text.startswith(b"LOADING "):
            raise
        return False


def until(happens, seconds=HANG_SECONDS, pause=0.002, tell=None):
    """Polls until happens() is true, however busy the machine is. `seconds` only detects a hang, which tell() then describes, or else the
    source text of the wait. The pause grows during a long wait, so that polling takes little CPU time. A node that answers LOADING is
    asked again."""
    began = time.monotonic()
    while not (found := unless_loading(happens)):
        waited = time.monotonic() - began
        assert waited < seconds, tell() if tell else f"it does not happen: {callers()}"
        time.sleep(max(pause, min(waited / 20, 0.025)))
    return found


def let_pass(seconds, why):
    """Sleeps. This is only for tests in which time itself matters: a key expires, nothing may happen for a while, a load is paced. `why`
    says which. To wait for something to happen, use until()."""
    assert why
    time.sleep(seconds)


def of_threads(pid, *names):
    """Maps the id of each thread to the texts of these files in /proc. A thread that ends meanwhile is left out."""
    found = {}
    for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            found[int(task.name)] = [(task / name).read_text().strip() for name in names]
    return found


def tasks_of(pid):
    """Returns the folders in /proc of the threads that serve this node's clients."""
    tasks = [task for each in (pid, *BEHIND.get(pid, ())) for task in pathlib.Path(f"/proc/{each}/task").iterdir()]
    return [task for task in tasks if pid not in BEHIND or (task / "comm").read_text() != "ctl\n"]  # Members never stop pinging each other.


def until_at_rest(pid):
    """Waits until the node has done all it can with the requests sent so far: every thread sleeps, and none has run between two polls. A
    thread that waits for a CPU is not at rest. One in DEBUG SLEEP or on a hanging disk is."""
    def look(threads):
        return [(os.pread(stat, 1024, 0).rsplit(b")", 1)[1][1:2], os.pread(runs, 1024, 0)) for stat, runs in threads]

    def rests():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError), contextlib.ExitStack() as files:  # A thread may have ended.
            # Both looks must fit between two ticks of the shards' timers, on a crowded machine too. So the files are opened first.
            threads = [[files.enter_context((task / name).open("rb", 0)).fileno() for name in ("stat", "schedstat")] for task in tasks_of(pid)]
            first = look(threads)
            return all(state == b"S" for state, _ in first) and look(threads) == first

    until(rests)
