"""CLUSTER EVENTS shows each event once (node/operator/agent/events.c)."""
import time

from moonlib.clocks import HOUR, fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import soon, start_cluster

BATCHES, BATCH_SECONDS = 5, 1


def news_of_rules(node):
    texts = (word.decode() for row in node.call("CLUSTER", "EVENTS") for word in row if isinstance(word, bytes))
    return [text.split(",")[0] for text in texts if text.startswith("the tag rule")]


def has_only_true_times(node):
    return all(abs(row[1] / 1000 - time.time()) < 600 for row in node.call("CLUSTER", "EVENTS"))


def test_an_event_is_kept_that_happens_while_earlier_ones_are_being_stored(new_clock):
    """The Raft log's time never goes back. After the clocks have, every event seems older than the batch before it. With steady clocks,
    that holds only for an event in the batch's own millisecond."""
    clock, wanted = new_clock(), []
    clock.set(HOUR)
    with start_cluster(primaries=2, shards=1, prefix=clock.prefix) as cluster:
        clock.set(0)
        end = time.monotonic() + BATCHES * BATCH_SECONDS
        while time.monotonic() < end:
            rule = f"job{len(wanted)}:"
            for verb, result in (("ADD", "added"), ("DEL", "lifted")):
                assert cluster.nodes[0].call("CLUSTER", "TAGRULES", verb, rule) == b"OK"
                wanted.append(f"the tag rule {rule} is {result}")
        soon(lambda: all(news_of_rules(node) == wanted for node in cluster.nodes))


def test_a_member_whose_clock_was_ahead_shows_each_event_once(new_clock):
    clock = new_clock()
    with start_cluster(primaries=3, shards=1) as cluster:  # A single node might let the new member lead.
        first, member = cluster.nodes[0], cluster.add(prefix=clock.prefix)
        cluster.wait_ok()
        clock.set(HOUR)
        first.call("CLUSTER", "TAGRULES", "ADD", "job:")
        soon(lambda: len(news_of_rules(member)) > 0)
        clock.set(-HOUR)
        first.call("CLUSTER", "TAGRULES", "DEL", "job:")
        soon(lambda: len(news_of_rules(member)) == 2 and has_only_true_times(member))
