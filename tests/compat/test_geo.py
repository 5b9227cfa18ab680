"""Tests what the generators leave open in geo searches: the order of ASC and DESC, and COUNT … ANY."""
import random

import pytest

from moonlib.resp import value_of
from moonlib.setups import FULL
from pair import Pair


def spot(rng, near):
    return [f"{rng.uniform(13, 16):.6f}", f"{rng.uniform(37, 39):.6f}"] if near else [f"{rng.uniform(-180, 180):.6f}", f"{rng.uniform(-80, 80):.6f}"]


@pytest.fixture(name="pair", params=[1, 2])
def fixture_pair(request, oracle, moons):
    pair = Pair(oracle, moons.get(request.param), 2)
    pair.reset()
    yield pair
    pair.close()


def test_sorted(pair):
    rng = random.Random(1)
    for members, key in ((60, "small"), (2000, "large")):
        assert pair.run([["GEOADD", key, *spot(rng, i % 2), f"m{i}"] for i in range(members)]) is None
    for _ in range(400 if FULL else 200):
        key, near = rng.choice(["small", "large"]), rng.random() < 0.7
        size = rng.choice([20, 100, 500]) if near else rng.choice([500, 3000, 9000])
        shape = ["BYRADIUS", size] if rng.random() < 0.5 else ["BYBOX", size, size * 2]
        center = ["FROMLONLAT", *spot(rng, near)] if rng.random() < 0.7 else ["FROMMEMBER", f"m{rng.randrange(60)}"]
        options = [rng.choice(["ASC", "DESC"]), "WITHDIST", *(["COUNT", rng.choice([1, 5, 40])] if rng.random() < 0.6 else [])]
        search = ["GEOSEARCH", key, *center, *shape, "km", *options]
        (theirs,), (ours,) = pair.both([search])
        assert theirs[:1] == b"*" and (ours == theirs or value_of(ours) == value_of(theirs)), search


def test_any_are_some_of_all(pair):
    rng = random.Random(2)
    with pair.subject.client() as c:
        c.pipeline([["GEOADD", "k", *spot(rng, True), f"m{i}"] for i in range(1000)])
        search = ["GEOSEARCH", "k", "FROMLONLAT", 14.5, 38, "BYRADIUS", 100, "km"]
        everyone = set(c.call(*search))
        assert len(everyone) > 100
        for count in (1, 7, 100, 5000):
            found = c.call(*search, "COUNT", count, "ANY", "ASC")
            assert len(found) == len(set(found)) == min(count, len(everyone))
            assert set(found) <= everyone
