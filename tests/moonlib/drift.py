"""The load of a cache whose value sizes drift, for tests/system/shard/db/test_compaction.py and tests/bench/drift.py.

Each round writes up to a megabyte of one size, and deletes and touches older keys. The usual size changes every hundred rounds."""
import json
import random
import re
import time

from .resp import encode

CARELESS = [("FT.AGGREGATE", "i", "*", "LOAD", 1, "@tags", *"APPLY split(@tags) AS a APPLY @a AS b APPLY @a AS c GROUPBY 3 @a @b @c".split()),
            ("GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c) RETURN a, b, c"), ("FT.SEARCH", "i", "@tags:{7}")]


class DriftingCache:
    def __init__(self, node, client, limit, documents=False):
        self.node, self.client, self.limit, self.documents = node, client, limit, documents
        self.draw, self.turns, self.usual, self.written, self.evicted_for_reads = random.Random(1), 0, 0, 0, 0
        client.call("FT.CREATE", "i", "PREFIX", 1, "doc:", "SCHEMA", "tags", "TAG")
        client.call("HSET", "doc:1", "tags", ",".join(map(str, range(200))))
        client.call("GRAPH.QUERY", "g", "UNWIND range(1, 1000) AS i CREATE (:N {i: i})")

    @staticmethod
    def settings(limit):
        return ["--maxmemory", limit, "--maxmemory-policy", "volatile-lru"]

    def figure(self, name):
        return float(re.search(rf"\n{name}:([\d.]+)".encode(), self.client.call("INFO", "memory", "stats", "cpu"))[1])

    def peak(self):
        with open(f"/proc/{self.node.pid}/status") as status:
            return int(re.search(r"VmHWM:\s*(\d+)", status.read())[1]) << 10

    def compaction_share(self):
        return self.figure("active_defrag_cpu_milliseconds") / 1000 / (self.figure("used_cpu_sys") + self.figure("used_cpu_user"))

    def write(self, size):
        start, count = self.turns * 10000, min(5000, 1_000_000 // size)
        if self.documents:
            text = json.dumps({"id": self.turns, "tags": ["a", "b"], "parts": [{"text": "x" * (size // 4)}] * 4})
            request, reply = encode(["JSON.SET", "k" + "0" * 11, "$", text]) + encode(["EXPIRE", "k" + "0" * 11, 9999]), b"+OK\r\n:1\r\n"
        else:
            request, reply = encode(["SET", "k" + "0" * 11, "x" * size, "EX", 9999]), b"+OK\r\n"
        pieces = request.split(b"0" * 11)
        self.client.send(b"".join((b"%011d" % (start + i)).join(pieces) for i in range(count)))
        assert self.client.read_bytes(len(reply) * count) == reply * count
        self.written += count * size

    def query(self):
        """Runs a query and counts the evictions that it causes. It first waits until the evictions for earlier writes have ended."""
        before = -1
        while before != (before := self.figure("evicted_keys")):
            time.sleep(0.005)
        self.client.call_raw(*self.draw.choice(CARELESS))
        self.evicted_for_reads += int(self.figure("evicted_keys") - before)

    def turn(self):
        if self.turns % 100 == 0:
            self.usual = self.draw.choice([60, 200, 450, 900, 1500, 3000, 6000])
        self.write(int(self.usual * self.draw.uniform(0.8, 1.2)))
        old = [f"k{self.draw.randrange(self.turns + 1) * 10000 + i:011}" for i in range(100)]
        recent = [f"k{max(0, self.turns - self.draw.randrange(200)) * 10000 + self.draw.randrange(1000):011}" for _ in range(100)]
        self.client.pipeline([("DEL", *old[:25], *recent[:25]), ("TOUCH", *old[25:], *recent[25:])])
        self.turns += 1
        if self.turns % 40 == 0:
            self.query()
