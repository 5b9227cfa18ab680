"""Decides when two replies count as the same. They must be equal byte for byte, unless the command's family (families/) has an entry in
RULES or DIFFERENCES.

Moon follows Redis 8.8. An entry of DIFFERENCES is either a KnownDifference, which Moon has on purpose, or a Change, which counts only
against an older reference (moonlib/reference.py). An entry that never occurs in a full run is an error, so the list cannot go stale.
"""
import collections
import contextlib
import functools
import time

import families
from moonlib.reference import CHANGES, NEWEST, SINCE, in_newest_words, reference_lacks, reference_version
from moonlib.resp import encode_one, parse

TIME_SLACK_SECONDS = 2
TIME_SLACK_MS = 2000


class Lag:
    """How much later one server may have run a command than the other: the longest time that asking both has taken since they were emptied.
    It is negligible unless a busy machine delayed one of them."""
    seconds = 0.0

    @classmethod
    @contextlib.contextmanager
    def measured(cls):
        began = time.monotonic()
        yield
        cls.seconds = max(cls.seconds, time.monotonic() - began)


# ---- known differences

class KnownDifference:
    """A difference from Redis 8.8. With `is_new`, older versions of Redis behave as Moon does."""

    def __init__(self, name, reason, applies, is_new=False):
        self.name, self.reason, self.applies, self.is_new = name, reason, applies, is_new
        self.hits = 0

    def counts(self):
        return not self.is_new or reference_version() >= NEWEST


class Change(KnownDifference):
    def __init__(self, name, applies):
        super().__init__(name, "in newer versions " + CHANGES[SINCE[name]][name], applies)

    def counts(self):
        return reference_lacks(self.name)


@functools.cache
def differences():
    return [difference for difference in families.listing("DIFFERENCES") if difference.counts()]


def known(fact, oracle, moon):
    for difference in differences():
        if difference.applies(fact, oracle, moon):
            difference.hits += 1
            return True
    return False


# ---- replies

def same_tree(oracle, moon):
    """Returns whether two parsed replies are equal, apart from the known differences."""
    if oracle == moon:
        return True
    if oracle.kind == moon.kind and oracle.is_aggregate and moon.is_aggregate:
        return len(oracle.held) == len(moon.held) and all(map(same_tree, oracle.held, moon.held))
    return known("leaf", oracle, moon)


def in_pairs(node):
    return list(zip(node.held[::2], node.held[1::2]))


def same_bag(oracle, moon, elements=lambda node: node.held):
    """Returns whether two replies have equal elements in any order."""
    if oracle.kind != moon.kind or not oracle.is_aggregate or not moon.is_aggregate:
        return oracle == moon
    return collections.Counter(elements(oracle)) == collections.Counter(elements(moon))


def same_pairs(oracle, moon):
    return same_bag(oracle, moon, in_pairs)


def same_time(slack, per_second=1):
    """Returns a comparison for times, which may differ by `slack` plus the lag between the servers when they were set and read. Negative
    values (no key, no expiry) must be equal."""
    def same(oracle, moon):
        if oracle.kind != ":" or moon.kind != ":" or oracle.held < 0 or moon.held < 0:
            return oracle == moon
        return abs(oracle.held - moon.held) <= slack + 2 * Lag.seconds * per_second
    return same


def same_reply(name, oracle_raw, moon_raw, words=()):
    """Compares two replies to a command. In RESP2, only its `words` tell whether a list has scores in it."""
    if oracle_raw == moon_raw or in_newest_words(oracle_raw) == moon_raw:
        return True
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    rules = families.mapping("RULES")
    rule = rules.get(name)
    if rule is None and any(encode_one(word).upper() == b"WITHSCORES" for word in words):
        rule = rules.get(f"{name} WITHSCORES")
    if rule is not None and rule(oracle, moon):
        return True
    return same_tree(oracle, moon)


def same_encoding(type_name, oracle, moon):
    """Compares two results of OBJECT ENCODING, given as bytes."""
    return oracle == moon or known(f"{type_name} encoding", oracle, moon)


def unused_differences():
    return [difference for difference in differences() if difference.hits == 0]


def differences_report():
    return "\n".join(f"  {d.hits:7} × {d.name}: {d.reason}" for d in differences())
