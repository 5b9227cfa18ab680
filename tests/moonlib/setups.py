"""Which numbers of shards a test runs on with which backend, and how long a test that draws goes on.

A test of what a backend does itself (bytes in pieces, readers that are slow, connections that end, shards that sleep)
meets each of them. What lies above - commands, transactions, waiters, scripts, the log - is the same code whoever brought
the bytes. A shard alone, two, and several of which some have nothing to do with a command are different paths; four and
eight are not.

So a test names all setups that make sense, and the usual run takes as few of them as meet every value of each parameter.
With MOON_TEST_FULL in the environment (`test full`) all are run, and what draws at random draws three times as long."""
import itertools
import os

IOS = ("epoll", "uring")
FULL = bool(os.environ.get("MOON_TEST_FULL"))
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
    """Each of them, with one backend and the other in turn. `more`: in the full run only."""
    begin = IOS.index(first)
    return [(choice, IOS[(begin + i) % 2]) for i, choice in enumerate([*choices, *(more if FULL else ())])]


def meeting(one, other):
    """Pairs the values of the two lists and adds a backend, so that both backends meet every value."""
    return few((a, b, IOS[(i + k) % 2]) for i, a in enumerate(one) for k, b in enumerate(other))


def crossing(*parameters):
    """Returns a selection of all combinations."""
    return few(itertools.product(*parameters))


def usually(*choices, of):
    """These in the usual run; all `of` them in the full one, where the others repeat the same path."""
    assert set(choices) <= set(of)
    return list(of if FULL else choices)


def seconds(usual):
    """How long to draw at random."""
    return 3 * usual if FULL else usual


def name_of(setup):
    return "-".join(map(str, setup))
