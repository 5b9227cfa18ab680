"""Selects the numbers of shards and the I/O backends that a test runs on, and how long a randomized test runs.

A test of a backend's own behaviour (split input, slow readers, closing connections, sleeping shards) runs on every backend. The layers
above (commands, transactions, blocked clients, scripts, the WAL) are the same code on any backend. One shard, two shards, and several of
which some are not involved in a command are different code paths, but four and eight are not.

So a test names all setups that make sense, and the usual run takes the fewest that cover every value of each parameter. With
MOON_TEST_FULL in the environment (`test full`) all are run, and randomized tests run three times as long."""
import itertools
import os

IOS = ("epoll", "uring")
FULL = bool(os.environ.get("MOON_TEST_FULL"))
STAND_IN = None  # Under `--one-address`, this starts what start_moon() returns.
DRAW_SECONDS = 3 if FULL else 0.5  # Tests that keep several clients and shards busy run for this long.


def few(setups, full=FULL):
    """Returns the fewest setups that cover each value of each parameter. It prefers the last ones, which have the most shards."""
    setups = list(setups)
    unmet = {value for setup in setups for value in enumerate(setup)}
    chosen = []
    while unmet:
        chosen.append(max(reversed(setups), key=lambda setup: len(unmet & set(enumerate(setup)))))
        unmet -= set(enumerate(chosen[-1]))
    return setups if full else [setup for setup in setups if setup in chosen]


def alternating(*choices, first="epoll", more=()):
    """Pairs each choice with an I/O backend, alternating between the two. The choices in `more` are added only in the full run."""
    begin = IOS.index(first)
    return [(choice, IOS[(begin + i) % 2]) for i, choice in enumerate([*choices, *(more if FULL else ())])]


def meeting(one, other):
    """Pairs the values of the two lists and adds a backend, so that both backends meet every value."""
    return few((a, b, IOS[(i + k) % 2]) for i, a in enumerate(one) for k, b in enumerate(other))


def crossing(*parameters):
    """Returns a selection of all combinations."""
    return few(itertools.product(*parameters))


def usually(*choices, of):
    """Returns `choices` in the usual run, and all values in `of` in the full run. The extra values exercise the same code paths."""
    assert set(choices) <= set(of)
    return list(of if FULL else choices)


def seconds(usual):
    """Returns how long a randomized test runs: `usual`, or three times that in the full run."""
    return 3 * usual if FULL else usual


def name_of(setup):
    return "-".join(map(str, setup))
