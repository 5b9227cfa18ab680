"""The storms of seeded.py, while the agent moves slots, adds rules and lifts them, and an operator changes a rule in steps."""
import contextlib
import itertools
import random

import pytest

from moonlib import simulator
from moonlib.cluster import soon
from moonlib.resp import Client, Disconnected, ReplyError
from moonlib.together import let_pass, together
from seeded import Storm, ask, draw_storm, storm

BULK = [f"bulk:{n}" for n in range(36)]  # Together they are too large for one step.


def draw_plan():
    plan = draw_storm()
    plan.faults = ["steps", *random.sample(["kill", "stop", "pause", "isolate", "cut", "failover", "move", "checkpoint"], 3)]
    plan.seconds, plan.gap_seconds, plan.longest_fault_seconds, plan.think_seconds = 25, 2, 3, 0.1
    return plan


class Placing(Storm):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.written, self.rules = [], set()  # Each write is its two lists, and the value that both have got.

    def steps(self, victims, _):
        return ask(victims[0], ["CLUSTER", "TAGRULES", "DEL" if b"bulk:" in self.rules_at(victims[0]) else "ADD", "bulk:"], seconds=0.1)

    def rules_at(self, node):
        reply = ask(node, ["CLUSTER", "TAGRULES", "LIST"], seconds=0.2)
        return reply[1] if isinstance(reply, list) else []

    def end_windows(self):
        while not self.is_over:
            for node in self.nodes:
                ask(node, ["DEBUG", "FAMILY-WINDOW", 100], ["CONFIG", "SET", "maxmemory", "128mb", "LOCAL"], seconds=0.2)
            self.rules |= set(self.rules_at(random.choice(self.nodes)))
            let_pass(0.3, "a window")

    def write(self):
        """Conversations, and the jobs of a queue, which grow once they have a rule until that must be lifted."""
        numbers, large = itertools.count(), 0
        while not self.is_over:
            node = random.choice(self.nodes[:2])
            with contextlib.suppress(OSError, Disconnected, ReplyError), Client(node.port, node.server.host, timeout=3) as client:
                for n in itertools.islice(numbers, 40):
                    is_large = n % 2 == 1 and b"q:job:" in self.rules and large < 70
                    keys = (f"q:job:{n}", "q:all") if n % 2 else (f"chat:{n % 60}:log", f"chat:{n % 60}:seen")
                    large += is_large
                    extra = [("RPOP", "q:wait"), ("RPUSH", keys[0], "x" * (300000 if is_large else 1))] * (n % 2)
                    if isinstance(client.pipeline([("MULTI",), *(("RPUSH", key, n) for key in keys), *extra, ("EXEC",)])[-1], list):
                        self.written.append((keys, b"%d" % n))
                    let_pass(0.02, "paces the load")
            let_pass(0.05, "paces the reconnections")

    def run(self):
        for key in BULK:
            soon(lambda key=key: not self.nodes[0].error("SETRANGE", key, 500000, key))
        together(super().run, self.end_windows, self.write)

    def losses(self):
        with self.nodes[0].client() as client:
            lists = {key: client.call("LRANGE", key, 0, -1) for key in {key for keys, _ in self.written for key in keys}}
            yield from (f"{key} is lost" for key in BULK if client.call("GETRANGE", key, 500000, -1) != key.encode())
        yield from (f"{key} has {value} {lists[key].count(value)} times" for keys, value in self.written for key in keys if lists[key].count(value) != 1)
        yield from (f"{keys} differ" for keys, _ in self.written if keys[1] != "q:all" and lists[keys[0]] != lists[keys[1]])


def test_placement_under_faults_loses_no_key(tmp_path):
    simulator.enter()
    if not simulator.IS_INSIDE:
        pytest.skip("these storms run only in the simulator")
    with storm(draw_plan, tmp_path, Placing, places_keys=True) as s:
        assert [*s.anomalies(), *s.losses()] == []
        events = str(s.nodes[0].call("CLUSTER", "EVENTS"))
        print("rules", sorted(s.rules), "spread:", "agent spreads" in events, "writes", len(s.written))
        assert s.written and s.rules - {b"bulk:"}, "the agent has placed nothing"
