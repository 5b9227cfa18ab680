"""A world is what a storm runs on: a node with its replicas, or a cluster. It picks random settings, runs events, and compares its copies
of the data."""
import contextlib
import random
import re
import secrets
import subprocess
import sys
from pathlib import Path

from clients import LEDGER_DB, errors_in
from copies import DEBUG, Archive, Sink, moonctl
from digest import as_captured, as_redis_holds, at_rest, differences, digest, services, shared_horizons, within
from grammar import TAGS, Table
from moonlib import groups
from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.definitions import all_agree
from moonlib.group_replication import caught_up, replication
from moonlib.offload import ALL_COLD, limit_memory
from moonlib.psync import catch_up, follow, info, is_up
from moonlib.resp import Client, Disconnected
from moonlib.server import moonctl_binary, start_moon, start_oracle
from moonlib.setups import FULL
from moonlib.together import until
from recipes import HOUR_MS, SCHEMA

REFUSED = re.compile("was not applied|== CRITICAL ==")  # Matches what a Moon or Redis replica logs when a command from its primary fails.
SHARDS = (1, 2, 3, 4, 16)


class World(contextlib.ExitStack):
    """The base class of worlds. `chosen` fixes settings that are otherwise random."""

    def __init__(self, folder, seed, **chosen):
        super().__init__()
        self.folder, self.rng = folder, random.Random(seed)
        self.faults, self.ledger_was_flushed = [], False
        self.kills = 0  # This count is odd while a node is being killed, so that clients know why their connections end.
        draw = self.rng.choice
        self.settings = {"shards": draw(SHARDS), "io": draw(("epoll", None)), "fsync": draw(("always", "everysec", "no")),
                         "policy": draw((None, None, "noeviction", "volatile-lru", "allkeys-lru")), "offload": draw((False, False, True)),
                         "encrypted": draw((False, True)), "threads": ("shuffle", "load", "all")[seed % 3], **chosen}
        self.args = [*DEBUG, "--appendfsync", self.settings["fsync"], "--shard-threads", self.settings["threads"],
                     *(ALL_COLD if self.settings["offload"] else [])]
        if seed % 2:  # Half of the seeds defragment aggressively, so that memory blocks move all the time.
            self.args += ["--active-defrag-ignore-bytes", 1, "--active-defrag-threshold-lower", 0, "--active-defrag-cycle-min", 10]
        self.key_file = ["--key-file", folder / "key"] if self.settings["encrypted"] else []
        if self.key_file:
            (folder / "key").write_text(secrets.token_hex(32))
            self.args += ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", folder / "key"]

    @contextlib.contextmanager
    def killing(self):
        self.kills += 1
        yield
        self.kills += 1

    def expect(self, wanted, found, where):
        self.faults += list(differences(wanted, found, where))[:5]

    def define(self, client):
        """Creates the definitions that the storm needs, and returns the id of its workspace."""
        client.call("FT.CREATE", "hashes", "PREFIX", 1, "h:", *SCHEMA)
        client.call("TEMPORAL.RETAIN", "s:", HOUR_MS)
        return client.call("WS", "CREATE", "tenant", self.rng.choice(("TAGGED", "SPREAD")))

    def describe_clients(self):
        lines = []
        for port in self.ports():
            with contextlib.suppress(OSError, Disconnected), Client(port, timeout=5) as client:
                listed, queries = client.pipeline([("CLIENT", "LIST"), ("QUERY", "LIST")])
                lines += [f"port {port}, queries {queries}:", listed.decode(errors="replace") if isinstance(listed, bytes) else str(listed)]
        return "\n".join(lines)

    def start_copies(self, port):
        continuous = FULL and self.rng.random() < 0.6
        self.settings["continuous copies"] = continuous
        self.archive, self.sink = Archive(self, port, continuous), Sink(self, port, continuous and self.rng.random() < 0.6)

    def compare_copies(self, wanted, databases):
        self.expect(as_captured(wanted), as_captured(contents(self.sink.finished(), databases)), "in the copy by CDC:")
        with self.archive.restored(self.rng.choice(SHARDS)) as target:
            found = digest(target.client(), databases)
        self.expect(wanted, {name: found[name] for name in found if name in wanted or not name.startswith("services/")}, "after a restore:")

    def keeps_ledger(self):
        return self.settings["policy"] != "allkeys-lru" and not self.ledger_was_flushed


class NodeWorld(World):
    """A node, and two replicas by REPLICAOF: a Moon and a redis-server."""
    is_cluster = False
    forbidden_errors = (b"MISCONF",)
    EVENTS = ("kill", "checkpoint", "full_sync", "break_links", "limit_memory", "fail_over", "large_transaction")

    def start(self):
        (self.folder / "node").mkdir()
        self.node = self.start_node(self.settings["shards"], "node")
        self.callback(lambda: self.node.__exit__(*sys.exc_info()))
        self.replica = self.enter_context(start_moon(shards=self.rng.choice(SHARDS[:4]), args=DEBUG))
        self.redis = self.enter_context(start_oracle())
        self.push(self.print_replica_logs)
        for replica in (self.replica, self.redis):
            follow(replica.client(), self.node.port)
        self.table = Table(self.node.client(resp=3))
        self.workspace = self.define(self.node.client())
        if self.rng.random() < 0.3:  # Once change capture is in use, RENAME is logged in another way.
            self.node.client().call("CDC.SLOT", "CREATE", "storm")
        self.start_copies(self.node.port)

    def print_replica_logs(self, failure, *_):
        for replica in (self.replica, self.redis) if failure else ():
            print(f"the log of the replica {replica.argv[0]} ends:\n{replica.log_tail()}")

    def start_node(self, shards, name, port=None):
        return start_moon(shards=shards, io=self.settings["io"], appendonly="yes", folder=str(self.folder / name), port=port,
                          args=[*self.args, "--repl-send-module-types", "no"])  # Debian's redis-server has no modules.

    def ports(self):
        return [self.node.port]

    def connect(self, _):
        return Client(self.node.port, pid=self.node.pid)

    def kill(self):
        with self.killing():
            self.node.kill()
            self.node.stop()
            self.node = self.start_node(self.rng.choice(SHARDS), "node", self.node.port)

    def checkpoint(self):
        self.node.client().pipeline([("BGREWRITEAOF",)])

    def full_sync(self):
        self.rng.choice((self.replica, self.redis)).client().pipeline(
            [("REPLICAOF", "NO", "ONE"), ("SET", "stray", 1), ("REPLICAOF", "127.0.0.1", self.node.port)])

    def break_links(self):
        self.node.client().call("CLIENT", "KILL", "TYPE", "replica")

    def fail_over(self):
        """Fails over to the replica that is a Moon, and back."""
        for old, new in ((self.node, self.replica), (self.replica, self.node)):
            with self.killing(), old.client() as primary, new.client() as replica:
                until(lambda primary=primary, new=new: primary.pipeline([("FAILOVER", "TO", "127.0.0.1", new.port)]) == [b"OK"], pause=0.05)
                until(lambda primary=primary, replica=replica: is_up(primary) and info(replica)["role"] == "master", pause=0.01)

    def large_transaction(self):
        """Runs a transaction that logs more than a shard buffers for its WAL, and that leaves no keys behind."""
        with self.node.client() as client:
            replies = client.pipeline([("MULTI",), *[("SETRANGE", "large", 0, b"x" * 1_000_000)] * 36, ("DEL", "large"), ("EXEC",)])
        assert not isinstance(replies[-1], list) or not errors_in(replies[-1]), f"a part of it was applied: {errors_in(replies[-1])[0]}"

    def limit_memory(self):
        if self.settings["policy"] is not None:
            with self.node.client() as client:
                client.call("CONFIG", "SET", "maxmemory-policy", self.settings["policy"])
                limit_memory(client, self.rng.randint(0, 300_000))

    def read(self, node):
        with node.client() as client:
            return digest(client, LEDGER_DB + 1)

    def compare(self, clients):
        primary = self.node.client()
        primary.call("CONFIG", "SET", "maxmemory", 0)
        catch_up(primary, self.replica.client(), self.redis.client())
        wanted = at_rest(lambda: self.read(self.node))
        if self.keeps_ledger():
            for client in clients:
                client.check_ledger(*(int(wanted.get(f"{LEDGER_DB}/{key}", {"value": 0})["value"]) for key in client.ledger))
        self.compare_replicas(wanted)
        assert primary.call("DEBUG", "CHECK") == self.replica.client().call("DEBUG", "CHECK")
        backup = moonctl("backup", "create", self.folder / "backups", "-p", self.node.port).split()[-1]
        self.compare_copies(wanted, LEDGER_DB + 1)
        self.kill()
        self.expect(wanted, self.read(self.node), "after a restart:")
        moonctl("backup", "restore", backup, self.folder / "restored", *self.key_file)
        with self.start_node(self.rng.choice(SHARDS), "restored") as restored:
            self.expect(wanted, self.read(restored), "in the backup:")

    def compare_replicas(self, wanted):
        offset = info(self.node.client())["master_repl_offset"]
        for replica in (self.replica.client(), self.redis.client()):
            until(lambda replica=replica: int(info(replica)["master_repl_offset"]) >= int(offset))
        for replica in (self.replica, self.redis):
            self.faults += [line for line in Path(replica.log_path).read_text(errors="replace").splitlines() if REFUSED.search(line)][:3]
        self.expect(wanted, self.read(self.replica), "on the replica:")
        self.expect(as_redis_holds(wanted), as_redis_holds(contents(self.redis.client(), LEDGER_DB + 1)), "on redis-server:")


class ClusterWorld(World):
    """Two groups of two in the mode sync. Clients send anything to any node."""
    is_cluster = True
    forbidden_errors = ()
    EVENTS = ("kill", "hand_over", "move_slot", "move_slot", "checkpoint")

    def start(self):
        self.settings.update(policy=None, shards=min(self.settings["shards"], 3))
        self.cluster = self.enter_context(start_cluster(2, 1, shards=self.settings["shards"], io=self.settings["io"], appendonly="yes",
                                                        args=[*self.args, "--cluster-mode", "proxy", "--compare-nonstop", "yes"]))
        self.groups = groups.groups_of(self.cluster)
        for members in self.groups:
            groups.set_mode(members, "sync")
        self.cluster.wait_ok()
        self.table = Table(self.cluster.nodes[0].client(resp=3))
        self.workspace = self.define(groups.serving(self.groups[0]).client())
        self.start_copies(self.cluster.nodes[0].port)

    def ports(self):
        return [node.port for node in self.cluster.nodes]

    def connect(self, rng):
        return Client(rng.choice(self.ports()))

    def expect_no_difference(self):
        for node in self.cluster.nodes:
            assert replication(node)["compare_slots_found"] == 0, node.log()

    def kill(self):
        self.expect_no_difference()
        node = self.rng.choice(groups.in_sync(self.rng.choice(self.groups)))
        with self.killing():
            node.kill()
            node.start()

    def hand_over(self):
        with self.killing():
            members = self.rng.choice(self.groups)
            groups.hand_over(groups.in_sync(members)[1])
            groups.in_sync(members)

    def checkpoint(self):
        self.rng.choice(self.cluster.nodes).error("BGREWRITEAOF")

    def move_slot(self):
        target = groups.serving(self.rng.choice(self.groups))
        slot = target.call("CLUSTER", "KEYSLOT", self.rng.choice(TAGS))
        # The move fails if a group has not yet recovered from the last event, and the slot then stays where it is.
        subprocess.run([moonctl_binary(), "slots", "move", str(slot), "--to", f"127.0.0.1:{target.port}", "-p", str(target.port), "--yes"],
                       capture_output=True, check=False, timeout=300, stdin=subprocess.DEVNULL)

    def read(self, node):
        """Reads the node's own keys, which are all that a READONLY connection sees."""
        with node.client() as client:
            client.pipeline([("CLIENT", "CAPA", "node"), ("READONLY",)])
            return contents(client, 1)

    def read_services(self):
        with groups.in_sync(self.groups[0])[0].client() as client:
            return within(self.horizons, services(client, 0))

    def read_primaries(self):
        return [self.read(groups.in_sync(members)[0]) for members in self.groups]

    def compare(self, clients):
        held = at_rest(self.read_primaries)
        wanted = {**held[0], **held[1]}
        for client in clients if self.keeps_ledger() else ():
            client.check_ledger(*(int(wanted.get(f"0/{key}", {"value": 0})["value"]) for key in client.ledger))
        for members, own in zip(self.groups, held):
            primary, replica = groups.in_sync(members)
            caught_up(primary, replica)
            self.expect(own, self.read(replica), "on the replica:")
        all_agree(self.cluster.nodes)
        self.horizons = shared_horizons([groups.serving(members).client() for members in self.groups])
        served = self.read_services()
        self.compare_copies({**wanted, "services/0": served}, 1)
        for event in (self.move_slot, self.kill, self.hand_over):
            event()
        soon(self.cluster.is_settled)
        all_agree(self.cluster.nodes)
        first, second = self.read_primaries()
        self.expect_no_difference()
        self.expect(wanted, {**first, **second}, "after a move, a restart and a failover:")
        self.expect(served, self.read_services(), "after a move, a restart and a failover:")
