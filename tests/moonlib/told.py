"""Plays a script of several clients on a server, and collects the pushes that each receives.

After each step every client sends a PING and reads up to its reply. That collects all its pushes, because a message arrives before the
reply to anything that is sent after the PUBLISH was answered."""
from moonlib.resp import encode, parse

PUSHED = (b"message", b"pmessage", b"smessage", b"invalidate", b"tracking-redir-broken")
MARK = b"is that all?"


def is_push(node):
    """In RESP2 a message is an ordinary array. Confirmations of subscriptions count as replies."""
    return node.kind in ">*" and bool(node.held) and node.held[0].held in PUSHED


def is_mark(node):
    return node.held == MARK or (node.kind == "*" and bool(node.held) and [n.held for n in node.held] == [b"pong", MARK])


class Stage:
    """Several named clients of one server. `protocols` maps each name to its RESP version, and the `setup` commands run before the clients
    connect."""

    def __init__(self, server, protocols, setup=()):
        self.control = server.client()
        for command in (("FLUSHALL",), *setup):
            self.control.call(*command)
        self.clients = {name: server.client(resp=resp) for name, resp in protocols.items()}
        self.ids = {name: client.call("CLIENT", "ID") for name, client in self.clients.items()}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in (self.control, *self.clients.values()):
            client.close()

    def step(self, name, *commands):
        """Sends one client's commands in one packet, with "@name" replaced by that client's id. Returns each client's replies and
        pushes."""
        words = [[str(self.ids[word[1:]]) if isinstance(word, str) and word[:1] == "@" else word for word in c] for c in commands]
        self.clients[name].send(b"".join(encode(c) for c in words))
        heard = {name: self.heard(name)}
        # Poll twice: a shard replies before it sends its pushes, and another shard receives those only in its next iteration.
        for _ in range(2):
            self.control.call("DBSIZE")
        for other in [*self.clients] * 2:
            replies, told = self.heard(other)
            first = heard.setdefault(other, ([], []))
            first[0].extend(replies)
            first[1].extend(told)
        return heard

    def heard(self, name):
        client = self.clients[name]
        client.send(encode(["PING", MARK]))
        replies, told = [], []
        while not is_mark(node := parse(client.read_raw())):
            (told if is_push(node) else replies).append(node)
        return replies, told


def play(server, protocols, script, setup=()):
    """Plays a script whose steps are (client, command…) or (client, (command…), (command…)…)."""
    with Stage(server, protocols, setup) as stage:
        return [stage.step(step[0], *(step[1:] if isinstance(step[1], tuple) else (step[1:],))) for step in script]
