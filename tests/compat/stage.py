"""Several clients of one server in a scripted order, some of them waiting in blocking commands.

A step sends one command, and then waits until every client that was sent a command has its reply or is counted as blocked by INFO. So
the same clients are blocked, in the same order, on every server. On Moon, a client that another shard is serving still counts as blocked
for a while. A step there is therefore given the number of replies that the reference sent, and waits for as many.
"""
import select
import time

from moonlib.resp import Disconnected, encode

SETTLE_SECONDS_MAX = 60.0


class Stage:
    def __init__(self, server, clients, resp=2):
        self.server, self.resp = server, resp
        self.control = server.client()
        self.control.call("FLUSHALL")
        self.clients = [server.client(resp=resp) for _ in range(clients)]
        self.ids = [client.call("CLIENT", "ID") for client in self.clients]
        self.owed = {}  # This counts the outstanding replies of each client. A client with any is blocked.

    @property
    def waits(self):
        return set(self.owed)

    def close(self):
        for client in [*self.clients, self.control]:
            client.close()

    def blocked(self):
        for line in self.control.call("INFO", "clients").split(b"\r\n"):
            if line.startswith(b"blocked_clients:"):
                return int(line.split(b":")[1])
        raise AssertionError("no blocked_clients in INFO")

    def step(self, index, *commands, until_all=False, least=0):
        """Sends the commands in one packet to a client that is not blocked. Returns what arrived, as [(index, raw)]. With until_all, no
        client stays blocked for long. `least` is the number of replies to wait for."""
        assert index not in self.waits, commands
        self.clients[index].send(b"".join(map(encode, commands)))
        self.owed[index] = len(commands)
        return self.settle(until_all, least)

    def let_go(self, index, *how, least=0):
        """Unblocks a client by CLIENT UNBLOCK on the control connection, whose reply is recorded as that of client -1."""
        done = self.control.call("CLIENT", "UNBLOCK", self.ids[index], *how)
        return [(-1, done), *self.settle(least=least - 1)]

    def settle(self, until_all=False, least=0):
        came, quiet = [], 0
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while time.monotonic() < deadline:
            for i in sorted(self.owed):
                while self.owed[i] and (raw := self.take(i)) is not None:
                    came.append((i, raw))
                    self.owed[i] -= 1
            self.owed = {i: n for i, n in self.owed.items() if n}
            more_comes = self.owed and (until_all or len(came) < least)
            quiet = quiet + 1 if not more_comes and self.at_rest() else 0
            # A client may block again before the replies to its earlier commands have been sent.
            if quiet > (2 if any(n > 1 for n in self.owed.values()) or (self.owed and len(came) > 2) else 0):
                return sorted(came, key=lambda reply: reply[0])
            select.select([self.clients[i].socket for i in self.owed], [], [], 1 if more_comes else 0.0005)
        raise AssertionError(f"no rest: owed {self.owed}, blocked {self.blocked()}, came {came}")

    def at_rest(self):
        """Waits until all blocked clients that can be served are served. Each shard does that before anything else, and DBSIZE asks all
        shards."""
        if len(self.owed) != self.blocked():
            return False
        if not self.owed:
            return True
        self.control.call("DBSIZE")
        return len(self.owed) == self.blocked()

    def take(self, index):
        """Returns the client's next reply if it has already arrived, or None."""
        try:
            return self.clients[index].read_raw(timeout=0.0)
        except Disconnected as error:
            if "no answer" not in str(error):
                raise AssertionError(f"client {index}: {error}") from error
            return None
