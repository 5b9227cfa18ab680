"""Several clients at once, and what they wait for."""
import threading
import time

from moonlib.resp import HANG_SECONDS


def together(*functions):
    """Runs them in threads; the first exception is raised here."""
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


def until(happens, seconds=HANG_SECONDS, pause=0.002):
    """Waits for what will happen, however busy the machine is; the time bounds a hang."""
    end = time.monotonic() + seconds
    while not (found := happens()):
        assert time.monotonic() < end, "it does not happen"
        time.sleep(pause)
    return found
