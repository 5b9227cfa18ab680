"""A cluster that stands in for one node: the front, a member that owns no keys, and three owners behind it.

The test talks to the front, which is in proxy mode and answers as a standalone Redis. The owners get the same settings. They stop, die and
restart with the front. A test also acts as the operator, whose commands concern only the node that gets them, so the front's clients
repeat those on the owners, as an operator would. Nothing else is changed on its way.
"""
import collections
import functools
import operator
import os
import re
import shutil
import tempfile
import threading

import pytest

from moonlib.cluster import KEYS_STAY, SLOTS
from moonlib.resp import HANG_SECONDS, Client, Disconnected, encode, value_of
from moonlib.server import Server, start_process
from moonlib.slots import shards_of
from moonlib.together import BEHIND, until

OWNERS = 3
# No member ever fails by itself here, so the long times keep a busy machine from looking like a failure.
MEMBER = ["--cluster-enabled", "yes", "--cluster-mode", "proxy", "--cluster-proxy-identity", "standalone", "--tls-cluster", "no",
          "--cluster-lease-time", "30000", "--cluster-node-timeout", "120000", *KEYS_STAY]
FRONT_ONLY = {"--admin-port", "--tls-port", "--unixsocket", "--logfile", "--pidfile"}
REPEATED = {("CONFIG", "SET"), ("CONFIG", "RESETSTAT"), ("FT.CONFIG", "SET"), ("GRAPH.CONFIG", "SET"), ("MEMORY", "PURGE"), ("SAVE",), ("BGSAVE",),
            ("BGREWRITEAOF",), *(("DEBUG", word) for word in ("CHECK", "RELOAD", "LOADAOF", "SET-ACTIVE-EXPIRE"))}
# A test that uses one of these would wait for something that cannot happen, so it fails at once.
REFUSED_SETTINGS = {"--replicaof", "--config"}
REFUSED_COMMANDS = re.compile(rb"\*\d\r\n\$\d\r\n(DEBUG\r\n\$\d\r\n(SLEEP|LOCK-KEY)|REPLICAOF|SLAVEOF|PSYNC|CDC\.READ)\r\n")
UNCOUNTED = re.compile(rb"^(\w+(?=:0\r)|acl_access_denied_\w+):(\d+)\r$", re.M)
PORTS = {}  # Maps a test's folder to the ports of the members that have their data in it.


class AboutOneNode(Exception):
    pass


def with_text(raw, change):
    """Changes the text of a bulk or verbatim string."""
    text = change(raw[raw.index(b"\n") + 1:-2])
    return b"%s%d\r\n%s\r\n" % (raw[:1], len(text), text)


def with_owners_denials(raw, others):
    """Adds to a reply of ACL LOG what the owners have refused in scripts that ran there, newest first."""
    def entries(reply):
        return re.split(rb"(?=[*%]\d+\r\n\$5\r\ncount\r\n)", reply)[1:]
    found = [entry for reply in others for entry in entries(reply) if b"\r\nlua\r\n" in entry]
    merged = sorted(entries(raw) + found, key=lambda entry: -int(re.search(rb"last-updated\r\n:(\d+)", entry)[1]))
    return b"*%d\r\n%s" % (len(merged), b"".join(merged)) if found else raw


class FrontClient(Client):
    def __init__(self, front, **options):
        self.front = front
        super().__init__(front.port, front.host, pid=front.pid, **options)

    def send(self, data):
        if found := REFUSED_COMMANDS.search(data, 0, 1000):
            raise AboutOneNode(b" ".join(found[1].split()[::2]).decode())
        super().send(data)

    def call_raw(self, *args):
        if args[:1] == ("CDC.READ",) and "BLOCK" not in args:  # A refusal for lack of rights is the same on every node.
            super().send(encode(args))
            if (raw := self.read_raw()).startswith(b"-NOPERM"):
                return raw
            raise AboutOneNode("CDC.READ")
        if args[:2] == ("DEBUG", "DIGEST-VALUE") and len(args) > 3:  # DEBUG takes the keys of one node.
            return b"*%d\r\n" % len(args[2:]) + b"".join(self.call_raw(*args[:2], key).removeprefix(b"*1\r\n") for key in args[2:])
        return self.for_all(args, super().call_raw(*args))

    def pipeline_raw(self, commands):
        return list(map(self.for_all, commands, super().pipeline_raw(commands)))

    def for_all(self, command, raw):
        """Takes the front's reply to a command, and returns it for all members if the command is an operator's."""
        name = tuple(word.upper() for word in command[:2] if isinstance(word, str))
        if raw.startswith((b"-", b"+QUEUED")):
            return raw
        if name in REPEATED or name[:1] in REPEATED:
            return next((reply for reply in self.front.ask_owners(command) if reply.startswith(b"-")), raw)
        if name == ("DEBUG", "DIGEST"):
            return b"+%040x\r\n" % functools.reduce(operator.xor, (int(value_of(reply), 16) for reply in self.front.ask_owners(command)))
        if name == ("ACL", "LOG"):
            return with_owners_denials(raw, self.front.ask_owners(command))
        if name == ("CLIENT", "LIST"):
            return with_text(raw, lambda text: re.sub(rb"id=.* name=stand-in .*\n", b"", text))
        if name[:1] == ("INFO",):
            return self.front.with_owners_counts(raw, b"".join(self.front.ask_owners(command)))
        return raw


class Front(Server):
    def __init__(self, server, owners, password):
        vars(self).update(vars(server))
        self.owners, self.running, self.password = owners, list(owners), password
        self.operators, self.asking = [], threading.Lock()
        BEHIND[self.pid] = [owner.pid for owner in owners]

    @property
    def members(self):
        return [*self.owners, self]

    def client(self, resp=2, timeout=HANG_SECONDS):
        self.clients.append(client := FrontClient(self, resp=resp, timeout=timeout))
        return client

    def log_in(self, member):
        client = Client(member.port, member.host)
        if self.password:
            client.call_raw("AUTH", self.password)
        client.call("CLIENT", "SETNAME", "stand-in")
        return client

    def ask_owners(self, command):
        """Keeps its connections, which stay logged in whatever the test does to passwords, unless the test kills them."""
        with self.asking:
            try:
                return [client.call_raw(*command) for client in self.operators]
            except Disconnected:
                self.operators = list(map(self.log_in, self.owners))
                return [client.call_raw(*command) for client in self.operators]

    def with_owners_counts(self, raw, owners):
        """Replaces each count of INFO that is 0 at the front, such as that of expired keys, with the sum of the owners' counts, and adds the
        calls of commands that only they have run, and their denials."""
        counts = collections.Counter()
        for name, count in re.findall(rb"^(\w+):(\d+)\r$", owners, re.M):
            counts[name] += int(count)
        if counts[b"blocked_clients"] > 1:  # Each owner counts a client that waits for keys of several.
            counts[b"blocked_clients"] = min(counts[b"blocked_clients"], self.ask_owners(["CLIENT", "LIST"])[0].count(b" flags=b"))
        calls = collections.Counter()
        for name, count in re.findall(rb"^(cmdstat_\w+:calls=)(\d+)", owners, re.M):
            calls[name] += int(count)
        more = b"".join(b"%s%d,\r\n" % line for line in calls.items() if line[0] not in raw)
        return with_text(raw, lambda text: UNCOUNTED.sub(lambda line: b"%s:%d\r" % (line[1], int(line[2]) + counts[line[1]]), text) + more)

    def form(self, is_new):
        clients = list(map(self.log_in, self.members))
        for i, client in enumerate(clients):
            client.call("CLIENT", "CAPA", "node")
            if is_new and i:
                clients[0].call("CLUSTER", "MEET", self.host, self.members[i].port)
            if is_new and i < OWNERS:
                until(functools.partial(takes_slots, client, i))
        for client in clients:
            with client:
                until(functools.partial(is_ready, client), pause=0.01)
        for _ in range(shards_of(self)):  # A worker that first learns who has the slots tells its caching clients to drop all.
            with self.log_in(self) as client:
                client.call("PUBSUB", "NUMPAT")
        self.operators = list(map(self.log_in, self.owners))

    def signal(self, number):
        super().signal(number)
        for owner in self.owners:
            owner.signal(number)

    def log_tail(self):
        return "".join(owner.log_tail() for owner in self.owners) + super().log_tail()

    def forget_folder(self):
        """Ends the owners once the front has ended, and before their folders go."""
        BEHIND.pop(self.pid, None)
        for client in self.operators:
            client.close()
        while self.running:
            self.running.pop().stop()
        super().forget_folder()

    def stop(self):
        for owner in self.running if self.own_folder else ():  # Nobody will read the data, and an orderly stop takes time.
            owner.kill()
        return super().stop()


def takes_slots(client, i):
    """A member that has just joined refuses this until it has caught up."""
    return client.call_raw("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // OWNERS, (i + 1) * SLOTS // OWNERS - 1) == b"+OK\r\n"


def is_ready(client):
    info = client.call_raw("CLUSTER", "INFO")
    waits = b"cluster_definitions:pending" in info or b"cluster_raft_awaits_vote:1" in info
    return b"cluster_state:ok" in info and not waits and b"cluster_known_nodes:%d" % (OWNERS + 1) in info


def start_front(shards=1, io=None, args=(), folder=None, port=None, default_admin_port=False, **options):
    """Works like start_process(). The owners keep their data in folders inside the front's."""
    args = list(map(str, args))
    if "--cluster-enabled" in args:
        pytest.skip("it starts a cluster of its own")
    if refused := REFUSED_SETTINGS.intersection(args):
        raise AboutOneNode(*refused)
    own_folder = folder is None
    folder = tempfile.mkdtemp(prefix="moon-front-") if own_folder else os.fspath(folder)
    if own_folder and options.get("appendonly", "no") == "no" and "--save" not in args:
        args += ["--save", ""]
    shared = [word for before, word in zip(["", *args], args) if not FRONT_ONLY & {before, word}]
    is_new = not os.path.exists(f"{folder}/owner-0")
    if is_new and os.path.exists(f"{folder}/log") or not is_new and folder not in PORTS:
        raise AboutOneNode("a copy of a node's folder")
    ports = [None] * (OWNERS + 1) if is_new else PORTS[folder]
    members = []
    try:
        for i in range(OWNERS):
            os.makedirs(where := f"{folder}/owner-{i}", exist_ok=True)
            members.append(start_process(shards, io, [*MEMBER, *shared], where, ports[i], **options))
        members.append(start_process(shards, io, [*MEMBER, *args], folder, port or ports[-1], default_admin_port=default_admin_port, **options))
        front = Front(members[-1], members[:-1], args[args.index("--requirepass") + 1] if "--requirepass" in args else None)
        front.own_folder, PORTS[folder] = own_folder, [member.port for member in members]
        front.form(is_new)
        return front
    except BaseException:
        for member in members:
            member.kill()
        if own_folder:
            shutil.rmtree(folder)
        raise
