"""Transactions with an id: on any connection and member, when a client repeats requests, and through failovers."""
import contextlib
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import groups_of, in_sync, serving, set_mode
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_moon
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

PROXY = ["--cluster-mode", "proxy"]


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=3) as node:
        yield node


@pytest.fixture(name="clients")
def fixture_clients(node):
    with node.client() as a, node.client() as b, node.client(resp=3) as c:
        a.call("FLUSHALL")
        yield a, b, c


def begin(client):
    return client.call("TXN", "BEGIN", "WITHID").decode()


def code(client, *words):
    """Returns the first word of the reply, such as +OK or -NOTXN."""
    return client.call_raw(*words).split()[0].decode()


def test_any_connection_takes_part_and_stays_outside(clients):
    a, b, c = clients
    txn, large = begin(a), b"x" * 3_000_000
    assert a.pipeline([("TXN", "DO", txn, "HSET", "h", "f", 1), ("INCR", "visits"), ("TXN", "DO", txn, "SET", "large", large)]) == [1, 1, b"OK"]
    a.close()
    assert b.call("TXN", "DO", txn, "GET", "large") == large
    assert c.call_raw("TXN", "DO", txn, "HGETALL", "h").startswith(b"%1") and b.call_raw("TXN", "DO", txn, "HGETALL", "h").startswith(b"*2")
    assert b.pipeline([("EXISTS", "h", "visits"), ("TXN", "COMMIT", txn), ("EXISTS", "h", "visits")]) == [1, b"OK", 2]
    assert [code(c, "TXN", verb, txn, *rest) for verb, *rest in [("COMMIT",), ("DO", "DEL", "h"), ("ABORT",)]] == ["+OK", "-NOTXN", "-NOTXN"]
    assert b.call("EXISTS", "h") == 1


def test_an_unknown_id_changes_nothing(clients):
    a = clients[0]
    txn = begin(a)
    for wrong in "", "7", txn[:-1] + "01"[txn[-1] == "0"], "f" * len(txn), txn[:12] + "ff" + txn[14:], txn + "0":
        assert {code(a, "TXN", "DO", wrong, "SET", "k", 1), code(a, "TXN", "COMMIT", wrong), code(a, "TXN", "ABORT", wrong)} == {"-NOTXN"}
    assert a.pipeline([("TXN", "DO", txn, "SET", "k", 1), ("TXN", "ABORT", txn), ("TXN", "ABORT", txn)]) == [b"OK"] * 3
    assert code(a, "TXN", "COMMIT", txn) == "-EXECABORT" and a.call("DBSIZE") == 0


@pytest.mark.parametrize("command", [("INCR", "text"), ("NOTHING",), ("TXN", "COMMIT"), ("TXN.ABORT",), ("RESET",), ("MULTI",), ("HELLO", 3),
                                     ("CLIENT", "REPLY", "OFF"), ("SUBSCRIBE", "c"), ("BLPOP", "l", 0), ("QUIT",)], ids=lambda c: c[0])
def test_a_refused_command_keeps_the_pipeline_from_committing(clients, command):
    a = clients[0]
    txn = begin(a)
    replies = a.pipeline_raw([("TXN", "DO", txn, "SET", "text", "x"), ("TXN", "DO", txn, *command), ("TXN", "DO", txn, "SET", "k", 1), ("TXN", "COMMIT", txn)])
    assert replies[1].startswith(b"-") and replies[3].startswith(b"-EXECABORT") and a.call("DBSIZE") == 0


def test_a_step_that_never_reached_the_transaction_keeps_it_from_committing(clients):
    a = clients[0]
    txn = begin(a)
    assert a.pipeline_raw([("TXN", "DO", txn, "SET", "k", 1), ("TXN", "DO", txn), ("TXN", "COMMIT", txn)])[2].startswith(b"-TXNCONFLICT")
    txn = begin(a)
    assert a.pipeline_raw([("TXN", "DO", f"{txn}/1", "SET", "k", 1), ("TXN", "COMMIT", f"{txn}/3")])[1].startswith(b"-TXNCONFLICT")
    for first in 0, "x":
        txn = begin(a)
        replies = a.pipeline_raw([("TXN", "DO", f"{txn}/{first}", "DECR", "from"), ("TXN", "DO", f"{txn}/1", "INCR", "to"), ("TXN", "COMMIT", f"{txn}/2")])
        assert replies[2].startswith(b"-TXNCONFLICT")
    assert a.call("DBSIZE") == 0


def test_a_repeated_write_never_applies_twice(clients):
    a, b, c = clients
    txn = begin(a)
    assert a.pipeline([("TXN", "DO", txn, "INCR", "n")] * 2 + [("TXN", "DO", txn, "GET", "n")]) == [1, 2, b"2"]
    assert b.call("TXN", "DO", txn, "GET", "n") == b"2"
    assert [code(b, "TXN", "DO", txn, "INCR", "n"), code(a, "TXN", "COMMIT", txn)] == ["-TXNCONFLICT"] * 2
    txn = begin(a)
    assert [client.call("TXN", "DO", f"{txn}/{step}", "INCR", "n") for client, step in [(a, 1), (b, 1), (b, 2), (a, 2)]] == [1, 1, 2, 2]
    a.send(encode(("TXN", "COMMIT", f"{txn}/3")))
    a.close()
    assert [b.call("TXN", "COMMIT", f"{txn}/3"), c.call("TXN", "COMMIT", txn), b.call("GET", "n")] == [b"OK", b"OK", b"2"]


def test_only_its_user_and_workspace_can_use_an_id():
    with start_moon(shards=2) as node, node.client() as a, node.client() as narrow, Workspace(node).client() as tenant:
        a.call("ACL", "SETUSER", "narrow", "on", "nopass", "~mine", "+@all")
        narrow.call("AUTH", "narrow", "")
        txn = begin(tenant)
        assert {code(other, "TXN", verb, txn) for other in (a, narrow) for verb in ("COMMIT", "ABORT")} == {"-NOTXN"}
        assert tenant.pipeline([("TXN", "DO", txn, "SET", "k", 1), ("TXN", "COMMIT", txn), ("GET", "k")])[2] == b"1" and a.call("GET", "k") is None
        txn = begin(narrow)
        assert [code(a, "TXN", "DO", txn, "PING"), code(narrow, "TXN", "DO", txn, "SET", "k", 1)] == ["-NOTXN", "-NOPERM"]
        begin(a)  # The node must stop with it open.


def test_a_workspace_that_forgets_its_transactions_leaves_some_for_others():
    with start_moon(args=["--maxclients", "100"]) as node:
        careless, other = (Workspace(node).client() for _ in range(2))
        assert "too many open transactions" in str(careless.pipeline([("TXN", "BEGIN", "WITHID")] * 101)[-1])
        assert code(other, "TXN", "COMMIT", begin(other)) == "+OK"


def test_at_any_member_and_after_its_idle_time():
    with start_cluster(primaries=2, replicas=1, shards=2, args=[*PROXY, "--txn-idle-timeout", 5]) as cluster:
        # Shards hear of a new link a moment after CLUSTER NODES shows it, and until then a TXN fails at once.
        soon(lambda: not any(node.error("TXN", "ABORT", begin(first)) for first in cluster.nodes for node in cluster.nodes))
        for turn, first in enumerate(cluster.nodes):
            txn = begin(first)
            for i, node in enumerate(cluster.nodes):
                assert node.call("TXN", "DO", txn, "INCR", "abcd"[i]) == turn + 1
            with cluster.nodes[turn - 1].client(resp=3) as other:
                assert other.call_raw("TXN", "DO", txn, "GET", "nothing") == b"_\r\n"
                assert other.pipeline([("TXN", "COMMIT", txn), ("MGET", *"abcd"), ("WAIT", 1, 0)]) == [b"OK", [b"%d" % (turn + 1)] * 4, 1]
            assert first.call("TXN", "COMMIT", txn) == b"OK"
        first, second = cluster.primaries
        idle = begin(first)
        second.call("TXN", "DO", idle, "DEL", "a", "b")
        let_pass(9, "the transaction is idle")
        assert "idle" in second.error("TXN", "COMMIT", idle)
        soon(lambda: all("txn_open:0" in node.text("INFO", "txn") for node in cluster.nodes))
        lost = begin(first)
        first.kill()
        assert second.error("TXN", "DO", lost, "DEL", "a").startswith("TXNCONFLICT")
        assert second.error("TXN", "COMMIT", lost).startswith("IOERR")


class Pool:
    """As unkind as a client library: it uses any member, hangs up on some requests, and repeats each until it has a reply."""

    def __init__(self, cluster, seed):
        self.cluster, self.rng, self.client = cluster, random.Random(seed), None

    def close(self):
        if self.client:
            self.client.close()
        self.client = None

    def call(self, *words):
        while True:
            try:
                self.client = self.client or self.rng.choice(self.cluster.alive()).client()
                if self.rng.random() > 0.02:
                    return self.client.call(*words)
                self.client.send(encode(words))
            except (Disconnected, OSError):
                let_pass(0.01, "the node is away")
            self.close()


@pytest.mark.parametrize(("jobs", "failovers"), [(400, 2), pytest.param(10_000, 10, marks=[pytest.mark.full, pytest.mark.timeout(1500)])])
def test_jobs_with_short_leases_are_done_once_through_failovers(jobs, failovers):
    """Each job also moves money between the groups. Workers sometimes outlast their lease."""
    with start_cluster(primaries=2, replicas=2, appendonly="yes", args=PROXY) as cluster:
        groups, counted, allowed = groups_of(cluster), [], [0]
        for members in groups:
            set_mode(members, "sync")
        with cluster.nodes[0].client() as c:
            c.pipeline([("MQ", "CREATE", "{a}jobs", "MAXDELIVERY", 0), *[("MQ", "PUSH", "{a}jobs", "n", n) for n in range(jobs)]])
        failed = threading.Event()

        def do_one(pool):
            for _, (_, job), receipt, _ in pool.call("MQ", "POP", "{a}jobs", "LEASE", 50, "WITHRECEIPTS"):
                txn = begin(pool)
                if pool.rng.random() < 0.03:
                    let_pass(0.08, "the lease runs out")
                for command in ("INCR", b"{b}" + job), ("DECR", b"{a}" + job), ("MQ", "ACK", "{a}jobs", receipt):
                    pool.call("TXN", "DO", txn, *command)
                pool.call("TXN", "COMMIT", txn)
                counted.append(job)
                return True
            let_pass(0.02, "the others hold all jobs")
            return pool.call("MQ", "LEN", "{a}jobs") > 0

        def work(seed):
            with contextlib.closing(Pool(cluster, seed)) as pool:
                while not failed.is_set():
                    until(lambda: len(counted) <= allowed[0] or failed.is_set(), pause=0.02)
                    try:
                        if not do_one(pool):
                            return
                    except ReplyError:
                        let_pass(0.02, "the cluster recovers")

        def fail_over():
            try:
                for turn in range(failovers):
                    members, share = in_sync(groups[turn % 2]), jobs // (failovers + 2)
                    allowed[0] = (turn + 1) * share + share // 2
                    until(lambda goal=(turn + 1) * share: len(counted) >= goal)
                    members[0].kill()
                    serving(members[1:])
                    members[0].start()
                allowed[0] = jobs
            except BaseException:
                failed.set()
                raise
        with ThreadPoolExecutor(4) as threads:
            workers = threads.map(work, range(4))
            fail_over()  # A node dies with the thread that has started it, so this must be the test's own.
            list(workers)
        reader = in_sync(groups[0])[0]
        assert [set(reader.call("MGET", *(f"{{{tag}}}{n}" for n in range(jobs)))) for tag in "ab"] == [{b"-1"}, {b"1"}]
        assert len(set(counted)) == len(counted)
