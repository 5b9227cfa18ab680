"""No failure halves a transaction across nodes, or loses one that was acknowledged (docs/concepts/guarantees.md)."""
import concurrent.futures
import contextlib
import datetime
import itertools
import json
import pathlib
import random
import signal
import tarfile
import threading

import pytest

from moonlib.across import PROXY, apart, counter, is_idle, slot_of
from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.copies import ctl, done, move_slots
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, start_moon
from moonlib.setups import FULL
from moonlib.together import let_pass, until, until_at_rest
from system.node.cluster.migration.test_migration import begin, outcome
from system.node.data.cdc.test_cdc_cluster import checkpoint

KEYS = apart()
# The stages of the parts while the coordinator waits before each step.
STEPS = {"VOTE": "open open open", "DECIDE": "open prepared prepared", "APPLY": "decided prepared prepared", "END": "applied applied decided"}


def now_text():
    return datetime.datetime.now(datetime.timezone.utc).strftime("%FT%T.%f")[:-3] + "Z"


def stages(node):
    return [part[3].decode() for part in node.call("CLUSTER", "TRANSACTIONS")]


def hold_at(step, front, primaries, commands=tuple(("INCR", key) for key in KEYS)):
    """Sends a transaction, which by default increments all keys, and holds it before that step. Returns its client."""
    front.call("DEBUG", "HOLD-COMMITS", step)
    client = front.client()
    assert client.pipeline([("MULTI",), *commands])[-1] == b"QUEUED"
    client.send(encode(["EXEC"]))
    until(lambda: " ".join(sorted(stage for node in primaries for stage in stages(node))) == STEPS[step])
    return client


def count_of(node):
    """Returns the value that all keys have."""
    def values():
        with contextlib.suppress(ReplyError):
            return node.call("MGET", *KEYS)
    value, = set(soon(values))
    return int(value or 0)


def check_outcome(step, client, front, before):
    """The coordinator has survived, so the reply must tell the truth."""
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    reply = client.read_raw()
    assert not reply.startswith(b"-IOERR"), "a prepared part learns the outcome, and so can the coordinator"
    assert count_of(front) == before + reply.startswith(b"*") and (step in ("VOTE", "DECIDE") or reply.startswith(b"*")), reply


@pytest.fixture(scope="module", name="bare")
def fixture_bare():
    """Three primaries without replicas, and a node without slots that coordinates."""
    with start_cluster(primaries=3, shards=2, appendonly="yes", args=PROXY) as cluster:
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield cluster


@pytest.mark.parametrize("step, victims", [
    pytest.param(step, victims, marks=[] if (step, victims) in {("APPLY", (0, 1, 2)), ("DECIDE", (3,)), ("APPLY", (3,))} else [pytest.mark.full])
    for step in STEPS for victims in [(0,), (1,), (2,), (3,), (0, 1, 2)]])
def test_a_restart_at_any_step(bare, step, victims):
    *primaries, front = bare.nodes
    before = count_of(front)
    client = hold_at(step, front, primaries)
    for i in victims:
        bare.nodes[i].kill()
    for i in victims:
        bare.nodes[i].start()
    if victims == (3,):
        assert count_of(primaries[0]) == before + (step in ("APPLY", "END"))
    else:
        check_outcome(step, client, front, before)
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()


@pytest.mark.parametrize("stage", ["prepared", "decided"])
def test_a_part_that_is_rebuilt_keeps_its_time_in_history(bare, stage):
    *primaries, front = bare.nodes
    front.call("TEMPORAL.RETAIN", "key", 600000)
    before = count_of(front)
    client = hold_at("APPLY", front, primaries)
    victim = next(node for node in primaries if stages(node) == [stage])
    victim.kill()
    victim.start()
    check_outcome("APPLY", client, front, before)
    soon(lambda: is_idle(bare.nodes))
    assert len({front.call("TEMPORAL.HISTORY", key)[-1][0] for key in KEYS}) == 1
    front.call("TEMPORAL.RETAIN", "key", 0)


@pytest.mark.parametrize("step, victims", [
    pytest.param(step, victims, marks=[] if (step, victims) == ("APPLY", (0, 1, 2, 3)) else [pytest.mark.full])
    for step in STEPS for victims in [(3,), (0, 1, 2, 3)]])
def test_a_restart_within_a_flush(bare, step, victims):
    *primaries, front = bare.nodes
    front.call("MSET", *(word for key in KEYS for word in (key, 5)), "other", 1)
    soon(lambda: is_idle(bare.nodes))
    client = hold_at(step, front, primaries, [("FLUSHALL",), ("SET", KEYS[1], 1), ("FLUSHDB",), *(("INCR", key) for key in KEYS)])
    for i in victims:
        bare.nodes[i].kill()
    for i in victims:
        bare.nodes[i].start()
    client.close()
    assert (count_of(primaries[0]), primaries[0].call("EXISTS", "other")) == ((1, 0) if step in ("APPLY", "END") else (5, 1))
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()


def test_a_part_that_is_rebuilt_claims_its_keys_until_it_knows_the_outcome(bare):
    *primaries, front = bare.nodes
    before, on_all_shards = count_of(front), [f"spread{n}" for n in range(40)]
    client = hold_at("APPLY", front, primaries, [("INCR", key) for key in (*KEYS, *on_all_shards)])
    home = next(node for node in primaries if stages(node) == ["decided"])
    victim, key = next((node, key) for node, key in zip(primaries, KEYS, strict=True) if node is not home)
    victim.kill()
    home.kill()
    victim.start()
    soon(lambda: stages(victim) == ["prepared"] and victim.error("GET", f"{{{key}}}other") == "")
    reader = victim.client()
    reader.send(encode(["GET", key]))
    let_pass(0.3, "the read arrives")
    home.start()
    check_outcome("APPLY", client, front, before)
    assert reader.read_raw().split()[-1] == b"%d" % (before + 1) and front.call("DEL", *on_all_shards) == 40
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()


def test_a_flush_that_is_rebuilt_takes_all_keys_but_no_later_write(bare):
    *primaries, front = bare.nodes
    keys = [f"spread{n}" for n in range(40)]
    front.call("MSET", *(word for key in keys for word in (key, 5)))
    soon(lambda: is_idle(bare.nodes))
    client = hold_at("APPLY", front, primaries, [("FLUSHALL",)])
    home = next(node for node in primaries if stages(node) == ["decided"])
    victim = next(node for node in primaries if node is not home)
    own = [key for key in keys if slot_of(key) * 3 // SLOTS == primaries.index(victim)]
    victim.kill()
    home.kill()
    victim.start()
    soon(lambda: stages(victim) == ["prepared"] and "serving" in victim.text("CLUSTER", "GROUP", "INFO"))
    writers = [victim.client() for _ in own]
    for writer, key in zip(writers, own, strict=True):
        writer.send(encode(["INCR", key]))
    let_pass(0.3, "the writes arrive")
    home.start()
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    assert client.read_raw().startswith(b"*") and {writer.read_raw() for writer in writers} == {b":1\r\n"}
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()
    assert front.call("DEL", *keys) == len(own)


def test_a_part_that_is_rebuilt_applies_each_effect_in_its_database(bare):
    *primaries, front = bare.nodes
    writes = ["SET {%s}s v PXAT 9999999999999", "HSET {%s}h f v", "RPUSH {%s}l a b", "DEL {%s}1 {%s}2", "RENAME {%s}3 {%s}4"]
    reads = ["PEXPIRETIME {%s}s", "HGET {%s}h f", "LLEN {%s}l", "EXISTS {%s}1 {%s}2 {%s}3", "GET {%s}4"]

    def on_all_nodes(db, lines):
        return [("SELECT", db), *(line.replace("%s", key).split() for key in KEYS for line in lines)]

    with front.client() as c:
        c.pipeline(on_all_nodes(3, ["MSET {%s}1 1 {%s}2 2 {%s}3 3"]))
        client = hold_at("APPLY", front, primaries, on_all_nodes(3, writes))
        for node in primaries:
            node.kill()
            node.start()
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert client.read_raw().startswith(b"*")
        soon(lambda: is_idle(bare.nodes))
        bare.wait_ok()
        count_of(front)
        assert c.pipeline(on_all_nodes(3, reads))[1:] == [9999999999999, b"v", 2, 0, b"3"] * 3
        assert c.call("FLUSHDB") == b"OK" and c.pipeline(on_all_nodes(0, reads))[1:] == [-2, None, 0, 0, None] * 3


def test_the_reply_is_certain_although_the_home_was_lost_in_its_decision(bare):
    *primaries, front = bare.nodes
    before = count_of(front)
    client = hold_at("DECIDE", front, primaries)
    home, = (node for node in primaries if stages(node) == ["open"])
    home.signal(signal.SIGSTOP)
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    until_at_rest(front.server.pid)  # The decision is sent.
    home.kill()
    home.start()
    check_outcome("DECIDE", client, front, before)
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()


def test_a_read_is_sent_again_after_its_node_was_lost(bare):
    _, owner, _, front = bare.nodes
    with front.client() as reader, front.client() as operator:
        operator.call("CLIENT", "CAPA", "node")
        reader.call("GET", KEYS[1])
        owner.signal(signal.SIGSTOP)
        reader.send(encode(["STRLEN", KEYS[1]]))
        until(lambda: b"cmd=strlen" in operator.call("CLIENT", "LIST"))
        owner.kill()
        owner.start()
        assert not reader.read_raw().startswith(b"-IOERR")
    bare.wait_ok()


def test_a_change_of_tag_rules_waits_for_prepared_parts(bare):
    *primaries, front = bare.nodes
    front.call("FLUSHALL")
    soon(lambda: is_idle(bare.nodes))
    keys = apart("ruled:")
    probe = hold_at("DECIDE", front, primaries, [("SET", key, 0) for key in keys])
    home, = (node for node in primaries if stages(node) == ["open"])
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    probe.read_raw()
    own = keys[primaries.index(home)]
    front.call("DEL", *(key for key in keys if key != own))
    soon(lambda: is_idle(bare.nodes))
    client = hold_at("APPLY", front, primaries, [("DEL" if key == own else "INCR", key) for key in keys])
    with home.client() as operator:
        operator.send(encode(["CLUSTER", "TAGRULES", "ADD", "ruled:"]))
        until(lambda: front.call("CLUSTER", "TAGRULES", "LIST")[3] == [b"ruled:"])
        let_pass(0.3, "the primaries would adopt the rule now if they did not wait")
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert operator.read_raw() == b"+OK\r\n" and client.read_raw() == b"*3\r\n:1\r\n:1\r\n:1\r\n"
    soon(lambda: not front.error("EXISTS", *keys))
    assert front.call("DEL", *keys) == 2 and front.call("CLUSTER", "TAGRULES", "DEL", "ruled:") == b"OK"


def test_a_node_that_once_followed_a_primary_keeps_its_records(bare):
    """Its start drops what a full sync may have left in the databases from 128 on."""
    *primaries, front = bare.nodes
    before = count_of(front)
    client = hold_at("APPLY", front, primaries)
    for node in primaries:
        pathlib.Path(node.folder, "REPLICA").touch()
    for _ in range(2):
        for node in primaries:
            node.kill()
        for node in primaries:
            node.start()
        for node in primaries:
            checkpoint(node)
    check_outcome("APPLY", client, front, before)
    soon(lambda: is_idle(bare.nodes))
    bare.wait_ok()


def test_a_slot_waits_for_its_transaction_and_records_stay_hidden(bare):
    *primaries, front = bare.nodes
    before, slot = count_of(front), slot_of(KEYS[1])
    cursors = [node.call("CDC.READ", "*", "$")[0] for node in primaries]
    client = hold_at("APPLY", front, primaries)
    primaries[1].call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", primaries[0].id)
    soon(lambda: b"switch" in str(primaries[1].call("CLUSTER", "MIGRATION", "STATUS", "ALL")).lower().encode()
         or b"pause" in str(primaries[1].call("CLUSTER", "GETSLOTMIGRATIONS")).lower().encode())
    check_outcome("APPLY", client, front, before)
    soon(lambda: primaries[0].call("CLUSTER", "COUNTKEYSINSLOT", slot) == 1 and front.info()["migrations_active"] == "0")
    move_slots(primaries[0], primaries[1], slot, slot)
    for node, cursor in zip(primaries, cursors, strict=True):
        changes = str(node.call("CDC.READ", "*", cursor, "FORMAT", "RESP"))
        assert "moon part" not in changes and "key" in changes


def test_no_slot_leaves_a_node_that_has_yet_to_flush():
    """The target owns no slots, so it has no part in the flush and would keep the keys."""
    with start_cluster(primaries=3, args=PROXY) as cluster:
        front = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        front.call("MSET", *(word for key in KEYS for word in (key, 5)))
        soon(lambda: is_idle(cluster.nodes))
        client = hold_at("APPLY", front, cluster.nodes[:3], [("FLUSHALL",)])
        source, key = next((node, key) for node, key in zip(cluster.nodes, KEYS, strict=False) if stages(node) == ["prepared"])
        begin(source, front, slot_of(key), slot_of(key))
        let_pass(0.5, "the slot would leave now")
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert client.read_raw() == b"*1\r\n+OK\r\n"
        outcome(source)
        assert count_of(front) == 0


@pytest.mark.full
def test_keys_in_doubt_are_refused_and_a_lost_group_can_be_replaced():
    with start_cluster(primaries=3, args=PROXY) as cluster:
        front = cluster.add()
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
        hold_at("DECIDE", front, cluster.primaries)
        home, = (node for node in cluster.primaries if stages(node) == ["open"])
        other = next(node for node in cluster.primaries if node is not home)
        key, first = KEYS[cluster.primaries.index(other)], cluster.primaries.index(home) * 16384 // 3
        last = (cluster.primaries.index(home) + 1) * 16384 // 3 - 1
        home.kill()
        front.kill()
        assert other.error("GET", key).startswith("TRYAGAIN") and counter(other, "in_doubt") == 1
        assert other.error("EVAL", "return 1", 1, key).startswith("TRYAGAIN")
        code, out, err = ctl("cluster", "transactions", "-p", other.port, "-o", "json")
        assert code == 10 and f"CLUSTER FORGET {home.id}" in err and f"{first}-{last}" in err
        assert [(part["stage"], part["waits_for"]) for part in json.loads(out)["parts"]] == [("prepared", f"127.0.0.1:{home.port} (down)")] * 2
        assert "in doubt" in "".join(ctl("health", "-p", other.port)[1:])
        soon(lambda: not other.error("CLUSTER", "FORGET", home.id))
        soon(lambda: not other.error("CLUSTER", "ADDSLOTSRANGE", first, last))
        soon(lambda: is_idle(cluster.nodes))
        assert count_of(other) == 0 and ctl("cluster", "transactions", "-p", other.port)[0] == 0


@pytest.fixture(scope="module", name="replicated", params=["async", "sync"])
def fixture_replicated(request):
    with start_cluster(primaries=3, replicas=1, shards=2, appendonly="yes", args=PROXY) as cluster:
        cluster.groups = groups_of(cluster)
        cluster.front = cluster.add()
        cluster.settle()
        for group in cluster.groups:
            set_mode(group, request.param)
        yield cluster


@pytest.mark.full
@pytest.mark.parametrize("step", STEPS)
@pytest.mark.parametrize("victim", range(3))
@pytest.mark.parametrize("replica_lags", [False, True])
def test_a_failover_at_any_step(replicated, step, victim, replica_lags):
    """If the replica lags, the step is sent, and the primary dies while its answer waits for that replica."""
    front = replicated.front
    members = [in_sync(group) for group in replicated.groups]
    primary, replica = members[victim]
    before = count_of(front)
    client = hold_at(step, front, [group[0] for group in members])
    if replica_lags:
        replica.signal(signal.SIGSTOP)
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        stages(primary)
    primary.kill()
    replica.signal(signal.SIGCONT)
    if not replica_lags:
        serving([replica])
    check_outcome(step, client, front, before)
    soon(lambda: is_idle(replicated.nodes))
    primary.start()


@pytest.mark.full
@pytest.mark.parametrize("step", ["DECIDE", "APPLY"])
@pytest.mark.parametrize("victim", range(3))
def test_a_failover_within_a_flush(replicated, step, victim):
    front = replicated.front
    members = [in_sync(group) for group in replicated.groups]
    front.call("MSET", *(word for key in KEYS for word in (key, 5)))
    soon(lambda: is_idle(replicated.nodes))
    client = hold_at(step, front, [group[0] for group in members], [("FLUSHALL",)])
    members[victim][0].kill()
    serving(members[victim][1:])
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    reply = client.read_raw()
    assert count_of(front) in ({0} if reply.startswith(b"*") else {0, 5}) and (step == "DECIDE" or reply.startswith(b"*"))
    soon(lambda: is_idle(replicated.nodes))
    members[victim][0].start()


def test_a_watch_begins_after_a_write_that_is_decided(bare):
    *primaries, front = bare.nodes
    front.call("MSET", *(word for key in KEYS for word in (key, 5)))
    soon(lambda: is_idle(bare.nodes))
    with hold_at("APPLY", front, primaries), contextlib.ExitStack() as stack:
        watchers = [stack.enter_context(node.client()) for node in primaries]
        for watcher, key in zip(watchers, KEYS, strict=True):
            watcher.send(encode(["WATCH", key]))
        for node in primaries:
            node.call("PING")
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        for watcher, key in zip(watchers, KEYS, strict=True):
            assert watcher.read_raw() == b"+OK\r\n"
            assert watcher.pipeline([("GET", key), ("MULTI",), ("GET", key), ("EXEC",)])[-1] == [b"6"]
    front.call("FLUSHALL")


class Bank:
    """Clients move money between accounts and jobs between lists, and check the totals as they go."""
    ACCOUNTS = tuple(f"account{i}" for i in range(12))
    MOVE = "redis.call('DECRBY', KEYS[1], 3) redis.call('INCRBY', ARGV[1], 3) redis.call('RPUSH', ARGV[2], ARGV[3])"

    def __init__(self, front):
        self.front, self.is_over, self.numbers = front, threading.Event(), itertools.count()
        self.acknowledged, self.refused = set(), set()
        front.call("FLUSHALL")
        front.call("MSET", *(word for account in self.ACCOUNTS for word in (account, 0)))

    def work(self):
        rng = random.Random()
        with self.front.client() as client:
            while not self.is_over.is_set():
                (source, target), number = rng.sample(self.ACCOUNTS, 2), next(self.numbers)
                # A key of each group takes part, so that no transfer is a write of one group, which async mode may lose.
                rest = [("INCR", key) for key in KEYS]
                move = rng.choice([[("DECR", source), ("INCR", target), ("RPUSH", "log", number)], [("EVAL", self.MOVE, 1, source, target, "log", number)]])
                reply = client.pipeline([("MULTI",), *move, *rest, ("EXEC",)])[-1]
                if not isinstance(reply, ReplyError):
                    self.acknowledged.add(number)
                elif not reply.text.startswith(b"IOERR"):
                    self.refused.add(number)
                with contextlib.suppress(ReplyError):
                    assert sum(map(int, client.call("MGET", *self.ACCOUNTS))) == 0

    def check(self, client):
        log = [int(number) for number in client.call("LRANGE", "log", 0, -1)]
        assert sum(map(int, client.call("MGET", *self.ACCOUNTS))) == 0 and len(log) == len(set(log))
        assert {int(count or 0) for count in client.call("MGET", *KEYS)} == {len(log)}
        return set(log)

    def run(self, faults):
        """The faults run on this thread, because a node ends with the thread that has started it."""
        with concurrent.futures.ThreadPoolExecutor() as pool:
            clients = [pool.submit(self.work) for _ in range(4)]
            try:
                faults()
            finally:
                self.is_over.set()
                for client in clients:  # A client that has failed explains why the bank did not go on.
                    client.result()
        count_of(self.front)
        log = self.check(self.front)
        assert self.acknowledged <= log and not self.refused & log and self.acknowledged

    def goes_on(self):
        count = len(self.acknowledged)
        until(lambda: len(self.acknowledged) > count + 20)


def test_backups_under_load_hold_whole_transactions(bare, tmp_path):
    bank = Bank(bare.nodes[3])
    stores = [tmp_path / str(i) for i in range(10 if FULL else 2)]

    def back_up():
        for store in stores:
            bank.goes_on()
            done("backup", "create", store, "-p", bare.nodes[0].port)

    bank.run(back_up)
    for store in stores:
        with start_moon(args=["--databases", 256]) as target, target.client() as client:
            done("restore", store, "-p", target.port, "--yes")
            assert bank.check(client) and b"db255" not in client.call("INFO", "keyspace")
    bare.nodes[3].call("FLUSHALL")


@pytest.mark.parametrize("step, flushes", [
    pytest.param(step, flushes, marks=[] if (step, flushes) == ("APPLY", False) else [pytest.mark.full]) for step in STEPS for flushes in (False, True)])
def test_a_restore_to_a_time_within_a_commit(bare, tmp_path, step, flushes):
    *primaries, front = bare.nodes
    front.call("MSET", *(word for key in KEYS for word in (key, 5)), *(word for key in apart("other") for word in (key, 1)))
    sizes = [front.call("DBSIZE")]
    soon(lambda: is_idle(bare.nodes))
    for node in primaries:  # A restore passes the keys of a checkpoint on without building them, unless it must change them.
        checkpoint(node)
    client = hold_at(step, front, primaries, [("FLUSHALL",)] * flushes + [("SET", key, 6) for key in KEYS])
    let_pass(0.1, "the moment differs from that of any write")
    moment = now_text()
    let_pass(0.1, "the moment differs from that of any write")
    check_outcome(step, client, front, 5)
    sizes.append(front.call("DBSIZE"))
    done("backup", "create", tmp_path / "store", "-p", primaries[0].port)
    for jobs in (1, 3):
        with start_moon() as target, target.client() as restored:
            done("restore", tmp_path / "store", "--at", moment, "--jobs", jobs, "-p", target.port, "--yes")
            assert (count_of(restored), restored.call("DBSIZE")) == ((5, sizes[0]) if step in ("VOTE", "DECIDE") else (6, sizes[1]))


def test_a_restore_to_any_time_under_load(bare, tmp_path):
    bank, moments = Bank(bare.nodes[3]), []

    def note_moments():
        for _ in range(20 if FULL else 2):
            bank.goes_on()
            moments.append(now_text())
        bank.goes_on()

    bank.run(note_moments)
    done("backup", "create", tmp_path / "store", "-p", bare.nodes[0].port)
    for i, moment in enumerate(moments):
        with start_moon() as target, target.client() as client:
            done("restore", tmp_path / "store", "--at", moment, "--jobs", 1 + i % 3, "-p", target.port, "--yes")
            assert bank.check(client)
    bare.nodes[3].call("FLUSHALL")


@pytest.mark.full
def test_a_bank_through_failovers_handovers_and_slot_moves(replicated):
    bank, rng = Bank(replicated.front), random.Random(1)

    def faults():
        for turn in range(18):
            bank.goes_on()
            (primary, replica), (target, _) = (in_sync(group) for group in rng.sample(replicated.groups, 2))
            slot = slot_of(rng.choice(bank.ACCOUNTS))
            if turn % 3 == 0:
                primary.kill()
                serving([replica])
                primary.start()
            elif turn % 3 == 1:
                hand_over(replica)
            else:
                owner = next(node[2] for first, last, node, *_ in target.call("CLUSTER", "SLOTS") if first <= slot <= last)
                source, = (node for node in replicated.nodes if node.id == owner.decode())
                if source is not target:
                    move_slots(source, target, slot, slot)

    bank.run(faults)
    soon(lambda: is_idle(replicated.nodes))


def test_the_records_of_version_1_are_read(tmp_path):
    """The fixture has the WALs of three primaries, killed once one had decided to raise KEYS from 5 to 6."""
    with tarfile.open(pathlib.Path(ROOT) / "tests/fixtures/parts-v1/primaries.tar.gz") as archive:
        archive.extractall(tmp_path)
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(start_moon(folder=str(tmp_path / str(i)), appendonly="yes")) for i in range(3)]
        clients = [stack.enter_context(node.client()) for node in nodes]
        decided, prepared = zip(*(client.call("BACKUP.FINISH", "") for client in clients), strict=True)
        assert sorted(prepared) == [0, 1, 1] and len(b"".join(decided)) == 16
        for client, key in zip(clients, KEYS, strict=True):
            assert client.call("BACKUP.FINISH", b"".join(decided))[1] == 0 and client.call("GET", key) == b"6"


@pytest.mark.parametrize("event", ["move", "handover", "restart"])
def test_a_watch_does_not_outlive_the_primary_of_its_key(event):
    """The key is changed at its new primary, where nobody watches it."""
    with start_cluster(primaries=3, appendonly="yes", args=PROXY) as cluster:
        front, other, owner = cluster.primaries
        group = [owner, cluster.add(owner)] if event == "handover" else [owner]
        cluster.settle()
        in_sync(group)
        watchers = [front.client() for _ in range(3)]
        for client, keys in zip(watchers, (KEYS, KEYS[1:], KEYS[2:]), strict=True):
            client.call("WATCH", *keys)
        if event == "move":
            move_slots(owner, other, slot_of(KEYS[2]), slot_of(KEYS[2]))
        elif event == "handover":
            hand_over(group[1])
        else:
            owner.kill()
            owner.start()
        soon(lambda: not front.error("SET", KEYS[2], "changed"))
        for client in watchers:
            assert client.pipeline([("MULTI",), ("SET", KEYS[0], 1), ("SET", KEYS[1], 1), ("EXEC",)])[-1] is None
