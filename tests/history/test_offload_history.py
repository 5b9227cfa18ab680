"""Histories over shards while values go to disk and come back."""
import contextlib
import threading

import pytest

import workload
from campaign import Campaign
from moonlib.offload import ALL_COLD, count
from moonlib.resp import Disconnected, ReplyError
from test_history import SECONDS, SEED, run

pytestmark = pytest.mark.full


@pytest.mark.timeout(SECONDS + 120)
@pytest.mark.parametrize("share", [0.5, 1])
def test_histories_with_cold_keys(tmp_path, monkeypatch, share):
    """The keys are too small beside the buffers for maxmemory to select a share of them, so offloading is switched."""
    seen = []

    def steer(server, over):
        with contextlib.suppress(Disconnected, ReplyError, OSError), server.client() as c:
            while not over.wait(0.01):
                seen.append(count(c, "cold_keys") / max(1, c.call("DBSIZE")))
                c.call("CONFIG", "SET", "disk-offload-memory-percent", 0 if seen[-1] <= share else 95)

    @contextlib.contextmanager
    def beside(server):
        over = threading.Event()
        thread = threading.Thread(target=steer, args=(server, over))
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    monkeypatch.setenv("MOON_TEST_ARGS", " ".join(ALL_COLD))
    run(Campaign(SEED, tmp_path / "data", workload.PLACES, beside=beside), min(SECONDS, 120))
    print(f"cold on average: {sum(seen) / len(seen):.0%}")
    assert max(seen) > 0
