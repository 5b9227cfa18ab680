"""Provides keys and connections whose shard is known, on a node of two shards. The node must have DEBUG enabled."""
import select
import socket
import time

from moonlib.resp import encode
from moonlib.slots import key_on
from moonlib.together import until_at_rest

DEBUG = ("--enable-debug-command", "yes")
NAP = 0.6  # A paused shard sleeps for this many seconds.


def shard_of_conn(sleeper, askers, shards):
    """Returns the shard that serves the connection `sleeper`. It puts that shard to sleep, and sees which shard's key gets no reply. The
    askers, one for each shard, must be served by other shards. On a busy machine the result may be ambiguous, and it retries."""
    while True:
        sleeper.send(encode(["DEBUG", "SLEEP", "0.2"]))
        time.sleep(0.02)
        for shard, asker in enumerate(askers):
            asker.send(encode(["GET", key_on(shard, shards)]))
        silent = dict(enumerate(askers))
        while sleeper.socket not in (heard := select.select([sleeper.socket, *(c.socket for c in silent.values())], [], [])[0]):
            silent = {shard: c for shard, c in silent.items() if c.socket not in heard}
        for c in (sleeper, *askers):
            c.read_raw()
        if len(silent) == 1:
            return next(iter(silent))


class Pair:
    def __init__(self, node):
        self.node = node
        self.a, self.a2 = key_on(0, 2, "a"), key_on(0, 2, "other-a")
        self.b, self.b2 = key_on(1, 2, "b"), key_on(1, 2, "other-b")
        self.conns = [node.client() for _ in range(4)]  # Connections are assigned to the shards in turn.
        # After four connections, the next one goes to the same shard as the first.
        self.next_shard = shard_of_conn(self.conns[0], self.conns[1::2], 2)

    def on(self, shard):
        """Returns a new connection that this shard's worker serves."""
        while True:
            c, lives_on = self.node.client(), self.next_shard
            self.conns.append(c)
            self.next_shard = 1 - self.next_shard
            if lives_on == shard:
                return c

    def stop(self, shard):
        """Pauses the shard for NAP seconds. Until its thread has woken to run the sleep, other workers can still borrow the shard, so it is
        probed until it stops answering."""
        c, probe = self.on(shard), self.on(1 - shard)
        c.send(encode(["DEBUG", "SLEEP", str(NAP)]))
        while not has_reply(c):
            probe.send(encode(["GET", (self.a, self.b)[shard]]))
            until_at_rest(self.node.pid)
            if not has_reply(probe):
                return c
            probe.read_raw()
        return self.stop(shard)  # The test was held up and missed the pause.

    def close(self):
        for c in self.conns:
            c.close()


def has_reply(conn, seconds=0.0):
    try:
        conn.socket.settimeout(max(seconds, 0.001))
        return conn.at < len(conn.buffer) or bool(conn.socket.recv(1, socket.MSG_PEEK))
    except socket.timeout:
        return False
