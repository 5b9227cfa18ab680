"""Clients that send random commands: plain, in MULTI, in a script, in a TXN, and bound to a workspace."""
import random
import threading
import time

from grammar import TAGS, Draw
from moonlib.resp import HANG_SECONDS, Disconnected, ReplyError, encode, value_of
from moonlib.together import until
from recipes import HEARD

LEDGER_DB = 2  # The random commands use only databases 0 and 1, so they cannot touch the ledger.
SLOW_SECONDS = 3  # Slower requests are printed, which helps when a storm fails.
RUN_EACH = """local at = 1
while at <= #ARGV do redis.pcall(unpack(ARGV, at + 1, at + ARGV[at])) at = at + ARGV[at] + 1 end"""


def note_reply(draw, request, reply):
    for name in HEARD:
        if reply and reply != b"QUEUED" and not isinstance(reply, ReplyError) and request[:name.count(" ") + 1] == name.split():
            draw.heard[name] = request, reply


def errors_in(reply):
    if isinstance(reply, list):
        return [error for item in reply for error in errors_in(item)]
    return [reply] if isinstance(reply, ReplyError) else []


class StormClient(threading.Thread):
    """Each of this client's MULTIs begins and ends with an INCR of its own ledger key, which reveals a MULTI that was lost or half
    applied."""

    def __init__(self, world, number, seed, workspace=None):
        super().__init__(name=f"client {number}", daemon=True)
        self.world, self.workspace = world, workspace
        self.draw, self.rng = Draw(world.table, seed), random.Random(seed)
        self.ledger = [f"ledger:{number}:{end}" + (TAGS[number % len(TAGS)] if world.is_cluster else "") for end in ("first", "last")]
        self.confirmed = self.unknown = 0
        self.count = 0
        self.done, self.error, self.connection, self.last = False, None, None, None
        self.db = 0

    def run(self):
        try:
            while not self.done:
                self.serve_one_connection()
        except BaseException as error:
            self.error = error

    def serve_one_connection(self):
        kills = self.world.kills
        try:
            with self.world.connect(self.rng) as self.connection:
                self.db = 0
                if self.workspace is not None:
                    until(lambda: self.send([("WS", "AUTH", self.workspace)]) == [b"OK"])
                while not self.done:
                    self.draw.tag = self.rng.choice(TAGS) if self.world.is_cluster else None
                    self.rng.choice([self.plain, self.plain, self.multi, self.script, self.txn])()
        except (Disconnected, OSError) as error:
            assert kills % 2 or kills != self.world.kills, f"the node closed the connection after {self.last!r:.3000}: {error}"
            time.sleep(0.01)

    def exchange(self, requests):
        """Sends the requests and reads their replies. A hang is reported while the connection is still open, so that the nodes can show
        what it waits for."""
        replies, began = [], time.monotonic()
        try:
            self.connection.send(b"".join(map(encode, requests)))
            for _ in requests:
                replies.append(value_of(self.connection.read_raw()))
        except (Disconnected, OSError):
            assert time.monotonic() - began < HANG_SECONDS, \
                f"no answer to request {len(replies)} of {requests!r:.3000} after {replies!r:.3000}\n{self.world.describe_clients()}"
            raise
        return replies

    def send(self, requests):
        self.last, began = requests, time.monotonic()
        replies = self.exchange(requests)
        if time.monotonic() - began > SLOW_SECONDS:
            print(f"{time.strftime('%T')} {self.name} waited {time.monotonic() - began:.0f} s for {requests!r:.1500}: {replies!r:.700}")
        for request, reply in zip(requests, replies):
            note_reply(self.draw, request, reply)
            for error in errors_in(reply):
                assert not error.text.startswith(self.world.forbidden_errors), f"{request!r:.300} was answered {error}"
        return replies

    def some(self):
        commands = [self.draw.command() for _ in range(self.rng.randint(1, 8))]
        self.count += len(commands)
        if not self.world.is_cluster:
            return commands
        # A cluster's ledger is in database 0, so FLUSHDB deletes it too. SWAPDB would move it, and ends the cluster's CDC sink.
        if self.workspace is None and any(command[0] == "FLUSHDB" for command in commands):
            self.world.ledger_was_flushed = True
        return [command for command in commands if command[0] != "SWAPDB"]

    def plain(self):
        if not self.world.is_cluster and self.rng.random() < 0.05:
            db = self.rng.randint(0, 1)
            self.db = db if self.send([("SELECT", db)]) == [b"OK"] else self.db
        if self.rng.random() < 0.01:
            self.send([("DELMATCH", self.draw.key(self.rng.choice("shlz")))])
        self.send(self.some())

    def entry(self, key):
        return [("INCR", key)] if self.world.is_cluster else [("SELECT", LEDGER_DB), ("INCR", key), ("SELECT", self.db)]

    def multi(self):
        if self.workspace is not None:
            self.send([("MULTI",), *self.some(), ("EXEC",)])
            return
        self.draw.tag = self.draw.tag and self.ledger[0][-3:]
        first, last = map(self.entry, self.ledger)
        self.unknown += 1
        if self.send([("MULTI",)]) != [b"OK"]:
            return
        reply = self.send([*first, *self.some(), *last, ("EXEC",)])[-1]
        if isinstance(reply, list):
            self.unknown -= 1
            self.confirmed += not errors_in(reply[:len(first)])

    def script(self):
        words = [word for command in self.some() for word in (len(command), *command)]
        self.send([("EVAL", RUN_EACH, 1, self.draw.key("s"), *words)])

    def txn(self):
        if self.rng.random() < 0.3:
            for txn in self.send([("TXN", "BEGIN", "WITHID")]) or []:
                if isinstance(txn, bytes):
                    self.send([*(("TXN", "DO", txn, *command) for command in self.some()), ("TXN", "COMMIT", txn)])
        elif self.send([("TXN", "BEGIN")]) == [b"OK"]:
            publish = [("MQ", "PUBLISH", self.draw.key("q"), "f", 1)] if self.rng.random() < 0.1 else []
            self.send([*self.some(), *publish])
            self.send([("TXN", "COMMIT" if self.rng.random() < 0.9 else "ABORT")])

    def check_ledger(self, first, last):
        assert first == last, f"{self.name}: {first} transactions began, {last} ended"
        assert self.confirmed <= first <= self.confirmed + self.unknown, \
            f"{self.name}: {first} transactions were applied, {self.confirmed} confirmed, {self.unknown} uncertain"
