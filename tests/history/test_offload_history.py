"""Checks histories over several shards while values are offloaded to disk and loaded again.

The checked values are too small to fill any memory. So another database holds ballast, of which half fits under maxmemory. A client
reads it at random, and each value that it loads pushes others to disk, including the checked ones."""
import collections
import contextlib
import random
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

import workload
from campaign import Campaign, draw_settings, start_drawn_moon
from moonlib.offload import ALL_COLD, ON, count, limit_memory
from moonlib.resp import Disconnected
from moonlib.setups import FULL
from moonlib.together import until
from test_history import SECONDS, SEED, run

BALLAST = [f"ballast{i}" for i in range(256)]
BALLAST_BYTES = 60_000
LONG_SECONDS = min(SECONDS, 120)


def several_shards(rng):
    return draw_settings(rng)._replace(shards=rng.choice([2, 4, 8] if FULL else [2, 4]))


def start_half_cold(settings, folder):
    server = start_drawn_moon(settings, folder)
    with contextlib.ExitStack() as on_failure, server.client() as c:
        on_failure.callback(server.kill)
        c.call("SELECT", 1)
        c.pipeline([["SETRANGE", key, BALLAST_BYTES - 1, "x"] for key in BALLAST])
        limit = limit_memory(c, -len(BALLAST) * BALLAST_BYTES // 3)
        until(lambda: count(c, "cold_keys") > len(BALLAST) // 4)
        # Offloading also makes room for the buffers of the WAL. With this much more, about half of the ballast fits in memory.
        c.call("CONFIG", "SET", "maxmemory", limit + len(BALLAST) * BALLAST_BYTES * 3 // 4)
        on_failure.pop_all()
    return server


def read_ballast(server, over, seen):
    """Keeps reading the ballast keys, and counts in `seen` how often it finds keys in memory and on disk."""
    rng = random.Random(SEED)
    with contextlib.suppress(Disconnected, OSError), server.client() as ballast, server.client() as judged:
        ballast.call("SELECT", 1)
        while not over.is_set():
            ballast.call("TOUCH", *BALLAST)  # Otherwise the checked keys would always be the most recently used.
            assert set(ballast.pipeline([["STRLEN", key] for key in rng.sample(BALLAST, 64)])) == {BALLAST_BYTES}
            for name, client, keys in ("ballast", ballast, BALLAST), ("judged", judged, judged.call("KEYS", "*")):
                seen[name].update(client.pipeline([["OBJECT", "TIER", key] for key in rng.sample(keys, min(8, len(keys)))]))


@pytest.mark.timeout(LONG_SECONDS + 300)
def test_histories_with_half_of_the_keys_cold(tmp_path, monkeypatch):
    seen = collections.defaultdict(collections.Counter)

    @contextlib.contextmanager
    def beside(server):
        over = Event()
        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(read_ballast, server, over, seen)
            try:
                yield
            finally:
                over.set()
            reader.result()

    monkeypatch.setenv("MOON_TEST_ARGS", " ".join([*ON, "--disk-offload-min-value-size", "0"]))
    campaign = Campaign(SEED, tmp_path / "data", workload.PLACES, start_half_cold, several_shards, (0.2, 1.3 if FULL else 0.4), beside=beside)
    run(campaign, LONG_SECONDS if FULL else 1)
    if FULL:
        shares = {name: round(tiers[b"disk"] / (tiers[b"disk"] + tiers[b"memory"]), 2) for name, tiers in seen.items()}
        print(f"share of cold keys: {shares}")
        assert 0.25 < shares["ballast"] < 0.75 and shares["judged"] > 0.25


@pytest.mark.full
@pytest.mark.timeout(LONG_SECONDS + 300)
def test_histories_with_all_keys_cold(tmp_path, monkeypatch):
    monkeypatch.setenv("MOON_TEST_ARGS", " ".join(ALL_COLD))
    run(Campaign(SEED, tmp_path / "data", workload.PLACES), LONG_SECONDS)
