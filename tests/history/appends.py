"""The requests of a seeded storm, and the checks of their history.

Most append a unique value to lists, and read the last value of others. The final lists then give the order of all writes, and the history
must be strictly serializable in that order. Others move tokens between lists, use a queue, or write a document and search for it."""
import collections
import math
import random
import re
import time

from moonlib.resp import ReplyError, encode, value_of

KINDS = ("push", "read", "multi", "multi_read", "script", "pipeline", "watch", "txn", "rotate", "count", "send", "receive", "search")
PREFIXES = ("a:", "b:", "c:")  # A tag rule for one of these moves a third of the lists.
RING, TOKENS = [f"ring{i}" for i in range(4)], [b"%d" % i for i in range(8)]
SETUP = [("RPUSH", RING[0], *TOKENS), ("MQ", "CREATE", "queue"), ("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", "id", "TAG")]
SCRIPT = "return {redis.call('RPUSH', KEYS[1], ARGV[1]), redis.call('LINDEX', KEYS[2], -1)}"
LEASE_MS = 3_600_000  # No message may be delivered twice, because its lease outlasts the storm.
HAS_NOT_RUN = re.compile(r"(MOVED|LOADING|TXNCONFLICT|NOREPLICAS|EXECABORT|TRYAGAIN|CLUSTERDOWN)(?!.*(may|unknown))")


def first_error(replies):
    return next((reply for reply in replies if isinstance(reply, ReplyError)), None)


class Op:
    """One request, or one transaction. Its outcome is `ok`, `refused` if it certainly has not run, or `unknown`. `after` is the one before
    it in its pipeline."""

    def __init__(self, number, kind, writes=(), reads=(), after=None):
        self.id, self.kind, self.writes, self.reads, self.after = b"%d" % number, kind, writes, reads, after
        self.start, self.end, self.seconds = time.monotonic(), math.inf, 0
        self.outcome, self.reply, self.node = "unknown", None, None
        self.seen = {}  # Maps each list that it has read to its last value.
        self.commands = self.first_commands()

    def __repr__(self):
        return f"<{self.id.decode()} {self.kind} at {self.node}, writes {self.writes}, reads {self.reads}, {self.start:.4f} to {self.end:.4f}: {self.outcome} {self.reply!r}>"

    def first_commands(self):
        pushes, looks = [("RPUSH", key, self.id) for key in self.writes], [("LINDEX", key, -1) for key in self.reads]
        source, target = random.sample(RING, 2)
        return {
            "script": [("EVAL", SCRIPT, 2, *self.writes, *self.reads, self.id)],
            "watch": [("WATCH", *self.reads), *looks, ("MULTI",), *pushes, ("EXEC",)],
            "txn": [("TXN", "BEGIN")],
            "rotate": [random.choice([("BLMOVE", source, target, "LEFT", "RIGHT", 0.2), ("RPOPLPUSH", source, target)])],
            "count": [("MULTI",), *(("LLEN", key) for key in RING), ("EXEC",)],
            "send": [("MQ", "PUSH", "queue", "id", self.id)],
            "receive": [("MQ", "POP", "queue", "LEASE", LEASE_MS)],
            "search": [("HSET", b"doc:" + self.id, "id", self.id)],
        }.get(self.kind, pushes + looks if len(pushes + looks) == 1 else [("MULTI",), *pushes, *looks, ("EXEC",)])

    def finish(self, client):
        """Reads the replies to the first commands, and sends those that depend on them."""
        replies = [value_of(client.read_raw()) for _ in self.commands]
        self.reply = replies[-1]
        parts = self.reply if isinstance(self.reply, list) else [self.reply]
        if self.kind == "watch" and self.reply is None:
            self.outcome = "refused"
        elif self.kind == "watch" and not first_error(parts):
            parts = [*parts, first_error(replies) or replies[1]]
        elif self.kind == "txn" and self.reply == b"OK":
            parts = self.finish_txn(client)
        elif self.kind == "search" and self.reply == 1:
            parts = [self.reply] = client.pipeline([("FT.SEARCH", "index", b"@id:{%s}" % self.id, "NOCONTENT")])
        self.seconds = time.monotonic() - self.start
        if self.outcome != "refused" and not first_error(parts):
            self.outcome, self.end, self.seen = "ok", time.monotonic(), dict(zip(self.reads, parts[len(self.writes):]))
        elif isinstance(self.reply, ReplyError) and HAS_NOT_RUN.match(str(self.reply)):
            self.outcome = "refused"

    def finish_txn(self, client):
        commands = [("LINDEX", *self.reads, -1), *(("RPUSH", key, self.id) for key in self.writes)]
        seen, *pushed = replies = [client.pipeline([command])[0] for command in commands]
        if first_error(replies):
            self.outcome, self.reply = "refused", first_error(replies)
            return client.pipeline([("TXN", "ABORT")])
        [self.reply] = client.pipeline([("TXN", "COMMIT")])
        return [self.reply, *pushed[1:], seen]


class History:
    def __init__(self, lists):
        self.keys = [f"{PREFIXES[i % len(PREFIXES)]}{i}" for i in range(lists)]
        self.ops = []

    def new(self, *words, **options):
        self.ops.append(Op(len(self.ops), *words, **options))
        return self.ops[-1]

    def draw(self, kind):
        a, b, c = random.sample(self.keys, 3)
        if kind == "pipeline":
            return [first := self.new(kind, [a]), second := self.new(kind, [b], after=first), self.new(kind, [], [c], after=second)]
        used = {"push": ([a], []), "read": ([], [a]), "multi": ([a, b], [c]), "multi_read": ([], [a, b, c]), "script": ([a], [b]),
                "watch": ([a], [b]), "txn": ([a, b], [c])}
        return [self.new(kind, *used.get(kind, ()))]

    def run(self, client, node, kind):
        ops = self.draw(kind)
        client.send(b"".join(encode(command) for op in ops for command in op.commands))
        for op in ops:
            op.node = node
            op.finish(client)

    def of_kind(self, kind, outcome="ok"):
        return [op for op in self.ops if op.kind == kind and op.outcome == outcome]

    # ---- The checks. Each yields what is wrong.

    def check_writes(self, final):
        counts = collections.Counter((key, value) for key in final for value in final[key])
        for op in self.ops:
            found = [counts[key, op.id] for key in op.writes]
            if op.outcome == "ok" and not all(found):
                yield f"acknowledged and lost: {op}"
            elif len(set(found)) > 1 or sum(found) > len(found):
                yield f"applied in part, or twice: {op}"
            elif op.outcome == "refused" and any(found):
                yield f"refused and applied: {op}"
            if any(value is not None and not counts[key, value] for key, value in op.seen.items()):
                yield f"has read a value that is gone: {op}"

    def successors(self, final, ran):
        """Maps each operation that has run to those that must follow it."""
        later = collections.defaultdict(list)
        following = {(key, before): value for key, values in final.items() for before, value in zip([None, *values], values)}
        for (_, before), value in following.items():
            later[before].append(value)
        for op in ran.values():
            if op.after and op.after.id in ran:
                later[op.after.id].append(op.id)
            for key, value in op.seen.items():
                later[value].append(op.id)
                later[op.id] += [following[key, value]] if (key, value) in following else []
        return later

    def check_order(self, final):
        """Each operation needs a moment between its start and its end that is no earlier than those of its predecessors."""
        written = {value for values in final.values() for value in values}
        ran = {op.id: op for op in self.ops if op.outcome == "ok" or op.id in written}
        later = self.successors(final, ran)
        waits = collections.Counter(b for a in ran for b in later[a])
        moments, free = {name: (op.start, name) for name, op in ran.items()}, [name for name in ran if not waits[name]]
        for a in free:
            if moments[a][0] > ran[a].end:
                yield f"{ran[a]} has ended before {ran[moments[a][1]]} began, but follows it"
            for b in later[a]:
                moments[b], waits[b] = max(moments[a], moments[b]), waits[b] - 1
                free += [b] if waits[b] == 0 else []
        if len(free) < len(ran):
            before = {b: a for a in ran if waits[a] for b in later[a]}
            path = [next(iter(before))]
            while path.count(path[-1]) < 2:
                path.append(before[path[-1]])
            yield f"each of these precedes the next, and the last the first: {[ran[name] for name in path[:path.index(path[-1]):-1]]}"

    def check_tokens(self, rings):
        yield from (f"has miscounted the tokens: {op}" for op in self.of_kind("count") if sum(op.reply) != len(TOKENS))
        if sorted(sum(rings, [])) != TOKENS:
            yield f"tokens are lost or doubled: {rings}"

    def check_queue(self, waiting):
        """A receiver that got no reply may have taken one message."""
        messages = [message for op in self.of_kind("receive") for message in op.reply or ()] + waiting
        found = collections.Counter(fields[1] for _, fields in messages)
        yield from (f"delivered twice: {self.ops[int(name)]}" for name, count in found.items() if count > 1)
        yield from (f"refused and sent: {op}" for op in self.of_kind("send", "refused") if found[op.id])
        lost = [op for op in self.of_kind("send") if not found[op.id]]
        if len(lost) > len(self.of_kind("receive", "unknown")):
            yield f"messages are lost: {lost}"

    def check_searches(self, found):
        for op in self.of_kind("search"):
            if op.reply != [1, b"doc:" + op.id] or b"doc:" + op.id not in found:
                yield f"a search has missed its document, at once or in the end: {op}"

    def check_backup(self, final, copy, began):
        """A backup holds the beginning of each list, no half of a transaction, and all that was acknowledged before it began."""
        yield from (f"the backup of {key} is not its beginning: {copy[key]}" for key in final if final[key][:len(copy[key])] != copy[key])
        held = {(key, value) for key in copy for value in copy[key]}
        for op in self.ops:
            found = [(key, op.id) in held for key in op.writes]
            if not all(found) and (any(found) or op.end < began):
                yield f"the backup that began at {began:.4f} lacks all or some of {op}"
