"""CLUSTER EVENTS loses no event (node/operator/agent/events.c)."""
import time

from moonlib.clocks import HOUR, fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import soon, start_cluster

BATCHES, BATCH_SECONDS = 5, 1


def news_of_rules(node):
    texts = (word.decode() for row in node.call("CLUSTER", "EVENTS") for word in row if isinstance(word, bytes))
    return [text.split(",")[0] for text in texts if text.startswith("the tag rule")]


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
