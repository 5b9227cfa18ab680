"""Runs the same commands on the reference and on Moon, and finds where they differ.

Commands go to both servers in batches. A command runs alone (ALONE of its family) if its reply is random, comes in batches, or can only
be checked with the type of its key. Its reply is then checked against the reference's data. Where a random choice changed the data
(SPOP), the reference is made to follow Moon.
"""
import collections
import time

import compare
import families
from moonlib.resp import Disconnected, encode, encode_one, parse

SCAN_CALLS_MAX = 20000
DEATH_SECONDS_MAX = 60.0
DATABASES = range(4)  # The generators use this many databases.
LISTPACK_ENTRIES_MAX, LISTPACK_BYTES_MAX = 128, 64

Mismatch = collections.namedtuple("Mismatch", "index command oracle moon why")


class Died(Exception):
    """The server under test closed the connection or hung."""


def name_of(command):
    return encode_one(command[0]).decode("latin-1").upper()


class Pair:
    """Runs commands on two servers (moonlib.server): the reference `oracle`, and the `subject` under test. `start_subject` replaces a
    subject that died."""

    def __init__(self, oracle, subject, resp, start_subject=None, timeout=60.0, batch=64):
        self.oracle, self.subject, self.resp, self.timeout = oracle, subject, resp, timeout
        self.start_subject, self.batch = start_subject, batch
        self.last_words = ""
        self.connect()

    def connect(self):
        self.o = self.oracle.client(resp=self.resp, timeout=self.timeout)
        self.m = self.subject.client(resp=self.resp, timeout=self.timeout)

    def close(self):
        self.o.close()
        self.m.close()

    def revive(self):
        """Restarts a subject that died, and keeps the end of its log for the report."""
        self.close()
        if self.died_soon():
            self.last_words = self.subject.log_tail()
            self.subject.stop()
            if self.start_subject is None:
                raise Died(self.last_words)
            self.subject = self.start_subject()
        self.connect()

    def died_soon(self):
        """Returns whether the subject exits shortly. Its connections close a moment before the process is gone."""
        deadline = time.monotonic() + DEATH_SECONDS_MAX
        while self.subject.is_alive() and time.monotonic() < deadline:
            try:
                self.subject.client(timeout=1.0).call("PING")
                return False
            except (OSError, Disconnected):
                time.sleep(0.01)
        return not self.subject.is_alive()

    def reset(self):
        try:
            self.empty()
        except Disconnected:  # The connection ended in an earlier run, which shows only now.
            self.revive()
            self.empty()

    def empty(self):
        for client in (self.o, self.m):
            assert client.pipeline([["FLUSHALL"], ["SELECT", 0]]) == [b"OK"] * 2
        compare.Lag.seconds = 0.0

    # ---- running

    def both(self, commands):
        """Sends the commands to both servers concurrently, and returns their raw replies."""
        data = b"".join(map(encode, commands))
        with compare.Lag.measured():
            self.o.send(data)
            try:
                self.m.send(data)
                moon = [self.m.read_raw() for _ in commands]
            except (Disconnected, ValueError) as error:  # The server is gone, silent, or does not speak RESP.
                raise Died(str(error)) from error
            return [self.o.read_raw() for _ in commands], moon

    def run(self, commands):
        """Runs the commands and returns the first Mismatch, or None. After a mismatch the servers hold different data, so call reset()."""
        batch = []
        for index, command in enumerate(commands):
            alone = families.mapping("ALONE").get(name_of(command))
            if alone is None:
                batch.append(command)
                if len(batch) < self.batch:
                    continue
            found = self.run_batch(batch, index + (alone is None))
            batch = []
            if found is None and alone is not None:
                found = self.run_alone(alone, command, index)
            if found is not None:
                return found
        return self.run_batch(batch, len(commands))

    def run_batch(self, batch, end):
        """Runs a batch. `end` is the index after its last command."""
        if not batch:
            return None
        try:
            oracle, moon = self.both(batch)
        except Died as died:
            self.revive()
            return Mismatch(end - 1, batch[-1], b"", b"", f"died, or hung: {died}")
        for i, command in enumerate(batch):
            if not compare.same_reply(name_of(command), oracle[i], moon[i], command):
                return Mismatch(end - len(batch) + i, command, oracle[i], moon[i], "replies differ")
        return None

    def run_alone(self, check, command, index):
        try:
            (oracle,), (moon,) = self.both([command])
            why = check(self, command, oracle, moon)
        except (Died, Disconnected) as died:
            self.revive()
            return Mismatch(index, command, b"", b"", f"died, or hung: {died}")
        return Mismatch(index, command, oracle, moon, why) if why else None

    # ---- Comparison of all stored data

    def compare_data(self):
        """Describes how the stored data differs, or returns None."""
        try:
            return self.compare_databases()
        except (Disconnected, ValueError) as error:
            self.revive()
            return f"db ? key ?: died, or hung: {error}"

    def compare_databases(self):
        with compare.Lag.measured():
            oracle, moon = dump(self.o), dump(self.m)
        for db, key in sorted(set(oracle) | set(moon)):
            why = compare_key(oracle.get((db, key)), moon.get((db, key)))
            if why:
                return f"db {db} key {key!r}: {why}"
        return None


# ---- Commands that run alone. check(pair, command, oracle_raw, moon_raw) returns the reason for a mismatch, or None.

def shapes_differ(oracle, moon):
    """Returns why two replies of a command with a random result cannot both be right, or None."""
    if oracle.kind != moon.kind:
        return "replies are of different types"
    if oracle.is_error:
        return None if oracle == moon else "errors differ"
    if (oracle.held is None) != (moon.held is None):
        return "one is null"
    if oracle.is_aggregate and len(oracle.held) != len(moon.held):
        return f"{len(oracle.held)} and {len(moon.held)} elements"
    return None


def elements(node):
    return node.held if node.is_aggregate else [node]


def drawn_from(moon, population, distinct):
    """Returns why the list `moon` is not a valid random sample of the list `population`, or None."""
    strange = [item for item in moon if item not in population]
    if strange:
        return f"drew what is not there: {strange[:3]!r}"
    if distinct and len(set(moon)) != len(moon):
        return "drew the same twice"
    return None


def is_positive(command, at):
    """Returns whether the count of a RANDMEMBER command is positive, in which case all members returned must be distinct."""
    return len(command) <= at or not encode_one(command[at]).startswith(b"-")


def pairs_drawn(node):
    """Returns [(first, second), …] from a flat RESP2 or a nested RESP3 reply."""
    if node.held and node.held[0].is_aggregate:
        return [tuple(item.held) for item in node.held]
    return in_flat_pairs(node)


def in_flat_pairs(node):
    return list(zip(node.held[::2], node.held[1::2]))


def scan_all(client, command, first, cursor_at):
    """Continues the scan that began with the reply `first`, and returns all its elements."""
    items, reply = [], first
    for _ in range(SCAN_CALLS_MAX):
        cursor = reply.held[0].held
        items += reply.held[1].held
        if cursor == b"0":
            return items
        reply = client.call_node(*command[:cursor_at], cursor, *command[cursor_at + 1:])
        if reply.is_error:
            raise Disconnected(f"the cursor {cursor!r} that it gave was refused: {reply.held!r}")
    raise Disconnected(f"a scan did not end in {SCAN_CALLS_MAX} calls")


def cursor_fact(command, cursor_at):
    cursor = encode_one(command[cursor_at]) if len(command) > cursor_at else b"none"
    return "lax cursor" if cursor == b"" or cursor[:1] == b"-" else "cursor"


def scan_of(kind):
    cursor_at = 1 if kind == "keys" else 2

    def check(pair, command, oracle_raw, moon_raw):
        oracle, moon = parse(oracle_raw), parse(moon_raw)
        why = shapes_differ(oracle, moon)
        if why and compare.known(cursor_fact(command, cursor_at), oracle, moon):
            return None
        if why or oracle.is_error:
            return why
        if encode_one(command[cursor_at]) != b"0":
            return None  # For a cursor that no server returned, any subset of the elements is correct.
        found_o = scan_all(pair.o, command, oracle, cursor_at)
        found_m = scan_all(pair.m, command, moon, cursor_at)
        if kind == "pairs":
            found_o, found_m = (set(zip(f[::2], f[1::2])) for f in (found_o, found_m))
        if kind == "scores":
            found_o, found_m = ({(m.held, float(s.held)) for m, s in zip(f[::2], f[1::2])} for f in (found_o, found_m))
        missing, extra = set(found_o) - set(found_m), set(found_m) - set(found_o)
        return f"missing {sorted(missing, key=repr)[:3]!r}, extra {sorted(extra, key=repr)[:3]!r}" if missing or extra else None
    return check


# ---- the whole data set

CONTENTS = {
    b"string": ("GET",), b"hash": ("HGETALL",), b"list": ("LRANGE", 0, -1), b"set": ("SMEMBERS",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"), b"stream": ("XRANGE", "-", "+"),
}
ORDERED_ENCODINGS = {(b"hash", b"listpack"), (b"set", b"intset")}  # These are ordered, by insertion or by value.

Stored = collections.namedtuple("Stored", "type encoding pttl content")


def dump(client):
    """Returns all data as {(database, key): Stored}, with each content in its raw reply form. Leaves database 0 selected."""
    found = {}
    listed = client.pipeline([words for db in DATABASES for words in (("SELECT", db), ("KEYS", "*"))])
    for db, keys in zip(DATABASES, listed[1::2]):
        if not keys:
            continue
        asked = [(*head, key) for key in keys for head in (("TYPE",), ("OBJECT", "ENCODING"), ("PTTL",))]
        facts = [parse(raw) for raw in client.pipeline_raw([("SELECT", db), *asked])[1:]]
        kinds = [node.held for node in facts[::3]]
        contents = client.pipeline_raw([(CONTENTS[kind][0], key, *CONTENTS[kind][1:]) for key, kind in zip(keys, kinds)])
        for key, kind, encoding, pttl, content in zip(keys, kinds, facts[1::3], facts[2::3], contents):
            found[db, key] = Stored(kind, encoding.held, pttl, content)
    client.call("SELECT", 0)
    return found


def compare_key(oracle, moon):
    if oracle is None or moon is None:
        return "only Moon has it" if oracle is None else "Moon lacks it"
    if oracle.type != moon.type:
        return f"type {oracle.type!r}, Moon {moon.type!r}"
    if not compare.same_encoding(oracle.type.decode(), oracle.encoding, moon.encoding):
        return f"encoding {oracle.encoding!r}, Moon {moon.encoding!r}"
    if not compare.same_time(compare.TIME_SLACK_MS, 1000)(oracle.pttl, moon.pttl):
        return f"PTTL {oracle.pttl!r}, Moon {moon.pttl!r}"
    if oracle.content == moon.content:
        return None
    theirs, ours = parse(oracle.content), parse(moon.content)
    ordered = oracle.encoding == moon.encoding and (oracle.type, oracle.encoding) in ORDERED_ENCODINGS
    if oracle.type == b"zset":
        same = compare.same_reply("ZRANGE", oracle.content, moon.content, ["WITHSCORES"])
    elif ordered or oracle.type not in (b"hash", b"set"):
        same = compare.same_tree(theirs, ours)
    else:
        same = (compare.same_pairs if oracle.type == b"hash" else compare.same_bag)(theirs, ours)
    return None if same else f"content {str(theirs)[:300]}, Moon {str(ours)[:300]}"
