"""The agent places keys whose requests cross nodes, and an import proposes tag rules (docs/operating/tag-rules.md)."""
import contextlib
import itertools
import select
import shlex
import socket
import socketserver
import threading
import uuid

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import ctl, done
from moonlib.faulty import build_library
from moonlib.released import LEVEL_3, PREVIOUS, released_binary
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.together import let_pass
from system.node.cluster.placement.test_moving import await_rules, change, listed

DEBUG = ["--enable-debug-command", "yes"]
NUMBERS = itertools.count()
WINDOWS, WINDOW_MS, REQUESTS = 4, 100, 16


def transaction(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def sets(prefix, verb="SADD"):
    """Writes to enough keys that some are on each node."""
    return transaction(*((verb, f"{prefix}{name}", 1) for name in "abcdef"))


def entity(prefix):
    """Makes a new key, and adds it to some indexes."""
    return transaction(("HSET", f"{prefix}{next(NUMBERS)}", "a", 1), *sets(prefix)[1:-1])


def one_address(node):
    client = node.client()
    client.call("CLIENT", "CAPA", "proxy")
    return client


def events(node):
    return "\n".join(word.decode() for row in node.call("CLUSTER", "EVENTS") for word in row if isinstance(word, bytes))


def placed(node):
    return [{name.decode(): value for name, value in zip(flat[::2], flat[1::2])} for flat in listed(node)["placed"]]


def job(prefix, body=1):
    """Adds a job with a key of its own to a queue, and takes another."""
    return transaction(("HSET", f"{prefix}job:{next(NUMBERS)}", "body", body), *sets(prefix, "LPUSH")[1:-1], ("RPOP", f"{prefix}a"))


def crossings(cluster, requests):
    def commits():
        return sum(int(node.text("INFO", "txn").split("txn_across_commits:")[1].split()[0]) for node in cluster.nodes)

    before = commits()
    with one_address(cluster.nodes[0]) as client:
        replies = client.pipeline([*(words for _ in range(REQUESTS) for words in requests()), ("PING",)])
    assert not any(isinstance(reply, ReplyError) for reply in replies), replies
    return commits() - before


def await_together(cluster, requests):
    soon(lambda: all(e["state"] != b"being placed" for e in placed(cluster.nodes[0])) and crossings(cluster, requests) == 0)


def is_spread(cluster, prefix):
    with one_address(cluster.nodes[0]) as client:
        client.call("MSET", *(word for n in range(300) for word in (f"{prefix}{n}", 1)))
        assert client.call("EXISTS", *(f"{prefix}{n}" for n in range(300))) == 300  # It waits until each node has applied its part.
    counts = [len(node.call("KEYS", f"{prefix}*")) for node in cluster.nodes]
    return min(counts) > 60


def states(node):
    return {family[0].decode(): family[3].decode() for family in listed(node)["families"]}


def drive(node, requests, windows=WINDOWS):
    """Fills windows, which only the test ends. A request is counted after its reply, but before the next begins."""
    with one_address(node) as client:
        for _ in range(windows):
            client.pipeline([*(words for _ in range(REQUESTS) for words in requests()), ("PING",)])
            node.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)


@contextlib.contextmanager
def placing(primaries=3, *args):
    with start_cluster(primaries=primaries, shards=2, places_keys=True, args=[*DEBUG, *args]) as started:
        soon(lambda: all(listed(node)["agent"] == b"on" for node in started.nodes))
        for node in started.nodes:
            node.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
        yield started


@pytest.fixture(name="cluster")
def fixture_cluster():
    with placing() as started:
        yield started


def test_fixed_names_get_no_rule_and_a_later_request_adds_to_them(cluster):
    front, other, _ = cluster.nodes
    requests = [lambda: sets("shop:"), lambda: [("SUNION", *(f"seen:{name}" for name in "abcdef"))],
                lambda: transaction(("INCR", "shop:count"), ("SADD", "shop:a", 1), ("SADD", "seen:a", 1), ("INCR", "hits"))]
    drive(front, lambda: [*requests[0](), *requests[1]()], WINDOWS - 1)
    soon(lambda: states(front)["shop:"] == "the agent is watching it")
    assert placed(front) == []
    drive(front, lambda: [*requests[0](), *requests[1]()], 1)
    await_together(cluster, lambda: [*requests[0](), *requests[1]()])
    let_pass(0.1, "the pause after a decision")
    drive(other, requests[2])
    await_together(cluster, lambda: [words for request in requests for words in request()])
    (entry,) = placed(front)
    assert entry.items() >= {"state": b"placed", "slots": 14, "rules": b"", "crossed-per-minute": 9600}.items()
    assert listed(front)["rules"] == [] and is_spread(cluster, "shop:cache:")
    assert "the agent places keys such as shop:a, in 6 slots, because 9600 requests a minute cross nodes" in events(other)
    assert entry["node"].decode() in done("cluster", "tag-rules", "list", "-p", other.port)


@pytest.mark.parametrize("names, rules", [
    (["app:%s:meta", "app:%s:log"], ["app:{*}:meta", "app:{*}:log"]),
    (["app:session:%s", "app:session:%s:messages", "unread_%s"], ["app:session:{*}:messages", "app:session:{*}", "unread_{*}"]),
    (["app:customer_%s:wait", "app:customer_%s:17"], ["app:customer_{*}:"]),
    (["s_%s", "s_%s_log"], ["s_{*}_log", "s_{*}"]),
    (["%s", "app:inbox:%s", "x:{app:lock:%s}"], ["app:inbox:{*}", "app:lock:{*}"])])
def test_the_keys_of_each_entity_stay_together_and_the_entities_spread(cluster, names, rules):
    def turn():
        entity_id = f"4f-a{next(NUMBERS) % 50}"
        return transaction(*(("RPUSH", name % entity_id, 1) for name in names))

    drive(cluster.nodes[0], turn)
    await_rules(cluster, [rule.encode() for rule in rules])
    assert crossings(cluster, turn) == 0 and all(node.call("DBSIZE") > 10 for node in cluster.nodes) and is_spread(cluster, "app:cache:")


def test_a_key_that_is_only_watched_joins_those_that_are_written(cluster):
    def turn():
        session = f"session:{next(NUMBERS) % 50}"
        return [("WATCH", f"{session}:counter"), *transaction(("RPUSH", f"{session}:messages", 1))]

    drive(cluster.nodes[0], turn)
    await_together(cluster, turn)
    assert sorted(listed(cluster.nodes[0])["rules"]) == [b"session:{*}:counter", b"session:{*}:messages"]


def test_a_queue_gets_the_narrowest_rule_and_a_cache_or_a_data_set_none(cluster):
    front, other, _ = cluster.nodes

    def lock():
        return transaction(*(("EXISTS", f"app:{part}:{n}") for n in [next(NUMBERS)] for part in ("job", "lock")), ("SCARD", ""))

    def requests():
        return [*job("app:"), *lock(), *entity("user:"), *transaction(("SET", f"page:{next(NUMBERS)}", 1), *sets("page:")[1:-1]),
                *transaction(*entity("session:")[1:-1], ("ZREMRANGEBYSCORE", "session:ages", 0, 1))]

    with one_address(front) as client:
        client.call("MQ", "CREATE", "app:job:mq")
    drive(front, requests)
    await_rules(cluster, [b"app:job:", b"app:lock:"])
    await_together(cluster, lambda: [*job("app:"), *lock()])
    assert is_spread(cluster, "app:cache:") and len(placed(front)) == 1
    assert {states(front)[prefix] for prefix in ("user:", "page:", "session:")} == {"it has ever other keys, like a cache or a data set that grows"}
    change(other, "DEL", "app:job:")
    await_rules(cluster, [b"app:lock:"])
    drive(front, requests, 2 * WINDOWS)
    soon(lambda: states(front)["app:"] == "an operator has lifted such a rule")
    assert listed(front)["wanted"] == [b"app:lock:"] and "are on several nodes, which took" in ctl("doctor", "-o", "json", "-p", front.port)[1]


def test_records_that_recur_join_their_index_unless_they_expire(cluster):
    def score(prefix, *more):
        key = f"{prefix}player:{next(NUMBERS) % 47}"
        return transaction(("HINCRBY", key, "games", 1), ("ZINCRBY", f"{prefix}board", 1, key), *((verb, key, 600) for verb in more))

    drive(cluster.nodes[0], lambda: [*score("game:"), *score("visit:", "EXPIRE")], 2 * WINDOWS)
    await_together(cluster, lambda: score("game:"))
    assert listed(cluster.nodes[0])["rules"] == [b"game:player:"] and len(placed(cluster.nodes[0])) == 1


def test_a_rule_for_one_slot_replaces_those_for_entities_that_join_a_queue(cluster):
    def alone():
        return transaction(*(("HSET", f"mail:job:{n}:{part}", "f", 1) for n in [next(NUMBERS)] for part in ("state", "log")))

    drive(cluster.nodes[0], alone)
    await_rules(cluster, [b"mail:job:{*}:state", b"mail:job:{*}:log"])
    let_pass(0.1, "the pause after a decision")
    drive(cluster.nodes[1], lambda: transaction(*alone()[1:-1], ("RPOP", "mail:wait")))
    await_rules(cluster, [b"mail:job:"])
    await_together(cluster, lambda: transaction(*alone()[1:-1], ("RPOP", "mail:wait")))


def test_the_rule_of_a_first_customer_does_not_draw_in_the_later_ones(cluster):
    def turn():
        queue = f"app:{customers[next(NUMBERS) % len(customers)]}"
        return transaction(("HSET", f"{queue}:job:{uuid.uuid4()}", "body", 1), ("LPUSH", f"{queue}:wait", 1), ("RPOP", f"{queue}:active"))

    customers = ["acme"]
    drive(cluster.nodes[0], turn)
    await_together(cluster, turn)
    customers += ["globex", "initech", "umbrella", "hooli", "stark"]
    soon(lambda: let_pass(0.2, "paces the windows") or drive(cluster.nodes[0], turn, 1) or crossings(cluster, turn) == 0)
    assert b"app:{*}:wait" in listed(cluster.nodes[0])["rules"] and is_spread(cluster, "app:cache:")


def test_the_parcels_of_a_change_are_not_blamed_on_a_rule():
    """They lie in the slot of a small number, like the keys of the entity with that id."""
    def turn():
        return transaction(*(("RPUSH", f"chat:{n}:{part}", 1) for n in [next(NUMBERS) % 16] for part in ("log", "seen")))

    with placing(3, "--maxmemory", "24mb") as small, one_address(small.nodes[0]) as client, small.nodes[0].client() as operator:
        drive(small.nodes[0], turn)
        await_together(small, turn)
        client.pipeline([("SETRANGE", f"job:{n}", 40000, "x") for n in range(160)])
        for node in small.nodes:
            node.call("DEBUG", "HOLD-RULES", "preparing")
        operator.send(encode(["CLUSTER", "TAGRULES", "ADD", "job:"]))
        let_pass(3, "the nodes measure")
        problems = [node.text("INFO", "everything") for node in small.nodes]
        for node in small.nodes:
            node.call("DEBUG", "HOLD-RULES", "none")
        assert operator.read_raw() == b"+OK\r\n" and "tag_rule_crowded" not in str(problems)
        let_pass(1, "the agent could decide")
        assert "agent spreads" not in events(small.nodes[0])


def test_a_later_rule_goes_before_those_that_would_hide_it_also_in_steps(cluster):
    def turn(part):
        return lambda: transaction(*(("APPEND", name % n, 1) for n in [next(NUMBERS) % 50] for name in ("s:user-%d", f"s:user-%d:{part}")))

    def queued():
        return transaction(("APPEND", f"s:user-{next(NUMBERS)}:log", 1), *(("RPOP", f"q:{name}") for name in "abcdef"))

    with one_address(cluster.nodes[0]) as client:
        client.pipeline([("SETRANGE", f"s:user-{n}:photo", 400000, "x") for n in range(50)])
    for node, requests in zip(cluster.nodes, (turn("log"), turn("photo"), queued), strict=True):
        let_pass(0.3, "the pause after a decision")
        drive(node, requests)
        await_together(cluster, requests)
        soon(lambda: listed(cluster.nodes[0])["phase"] == b"none")
    assert listed(cluster.nodes[0])["rules"] == [b"s:user-", b"s:{*}:log", b"s:{*}:photo", b"s:{*}"]


def test_pipelines_count_as_a_tenth_of_a_request(cluster):
    front = cluster.nodes[0]
    with one_address(front) as client:
        for _ in range(WINDOWS):
            for words in [sets("push:")[1:-1], sets("page:", "SET")[1:-1]] * 40 + [sets("rare:")[1:-1]] * 10:
                client.pipeline(words)
            client.call("PING")
            front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
    soon(lambda: [(e["key"], e["state"]) for e in placed(front)] == [(b"push:a", b"placed")])
    assert "page:" not in states(front) and listed(front)["suggested"] == []


@pytest.mark.parametrize("has_keys", [True, False], ids=["rule", "slots"])
def test_what_fills_a_node_is_spread_again_and_costs_no_write(has_keys):
    """The jobs come in one burst. The lists grow more slowly, because nothing waits while slots move."""
    with placing(3, "--maxmemory", "24mb") as small, one_address(small.nodes[0]) as client:
        front, request = small.nodes[0], (lambda: job("q:")) if has_keys else (lambda: sets("q:", "LPUSH"))
        drive(front, request)
        await_together(small, request)
        let_pass(1.5, "the nodes begin to measure")
        for _ in range(1 if has_keys else 60):
            writes = [("SET", f"q:job:{next(NUMBERS)}", "x" * 60000) for _ in range(600)] if has_keys else [("LPUSH", f"q:{name}", "x" * 80000) for name in "abcdef"]
            assert not any(isinstance(reply, ReplyError) for reply in client.pipeline(writes))
            let_pass(0.05, "paces the load")
        assert "they take too much of one node" in events(front)
        drive(front, request)
        let_pass(2, "the pause after a setback")
        assert listed(front)["wanted"] == [] and crossings(small, request) > 0
        client.call("FLUSHALL")
        soon(lambda: let_pass(1, "paces the load") or drive(front, request, 1) or crossings(small, request) == 0)


def test_fixed_names_come_together_in_a_cache_that_is_full():
    with placing(3, "--maxmemory", "40mb", "--maxmemory-policy", "allkeys-lru") as full, one_address(full.nodes[0]) as client:
        for _ in range(24):
            client.pipeline([("SETRANGE", f"page:{next(NUMBERS)}", 20000, "x") for _ in range(300)])
        drive(full.nodes[0], lambda: sets("shop:"))
        await_together(full, lambda: sets("shop:"))


def test_a_policy_that_finds_nothing_to_evict_does_not_count_as_room():
    with placing(3, "--maxmemory", "24mb", "--maxmemory-policy", "volatile-lru") as small, one_address(small.nodes[0]) as client:
        drive(small.nodes[0], lambda: job("q:"))
        await_together(small, lambda: job("q:"))
        tags = {client.call("CLUSTER", "KEYSLOT", n) * 3 // 16384: n for n in range(20)}
        client.pipeline([("SETRANGE", f"{{{tag}}}{n}", 60000, "x") for tag in tags.values() for n in range(310)])
        client.pipeline([("SETRANGE", f"q:job:{next(NUMBERS)}", 60000, "x") for _ in range(20)])
        await_rules(small, [])


@pytest.mark.full
def test_no_slot_moves_during_a_dump(tmp_path, monkeypatch):
    """The move would wait for it, while its target evicts nothing and both refuse a flush."""
    order = tmp_path / "order"
    monkeypatch.setenv("MOON_FAULT", str(order))
    monkeypatch.setenv("LD_PRELOAD", str(build_library("faulty_disk", tmp_path)))
    with placing(2) as slow:
        order.write_text("hang temp-\n")
        for node in slow.nodes:
            node.call("BGSAVE")
        drive(slow.nodes[0], lambda: sets("shop:"))
        soon(lambda: placed(slow.nodes[0]))
        let_pass(1, "the move could begin")
        moves = [node.info()["migrations_active"] for node in slow.nodes]
        order.unlink()
        assert moves == ["0", "0"]
        await_together(slow, lambda: sets("shop:"))


def test_the_agent_gives_up_a_rule_before_its_clients_do():
    with placing() as stuck, one_address(stuck.nodes[0]) as client:
        stuck.nodes[1].call("DEBUG", "HOLD-RULES", "preparing")
        drive(stuck.nodes[0], lambda: job("q:"))
        soon(lambda: listed(stuck.nodes[0])["phase"] == b"preparing")
        assert isinstance(client.pipeline(job("q:"))[-1], list)
        soon(lambda: "is not added: A node made no progress" in events(stuck.nodes[0]))


def test_a_rule_that_has_stopped_between_two_steps_is_completed_later(cluster):
    def turn():
        return transaction(*(("APPEND", f"s:{n}:{part}", 1) for n in [next(NUMBERS) % 50] for part in ("log", "photo")))

    front, slow, _ = cluster.nodes
    with one_address(front) as client:
        client.pipeline([("SETRANGE", f"s:{n}:photo", 400000, "x") for n in range(50)])
    slow.call("DEBUG", "HOLD-RULES", "settled")
    drive(front, turn)
    soon(lambda: listed(front)["phase"] == b"moving")
    slow.call("DEBUG", "HOLD-RULES", "preparing")
    soon(lambda: "now applies to some of its keys" in events(front))
    slow.call("DEBUG", "HOLD-RULES", "none")
    assert [e["state"] for e in placed(front)] == [b"refused or removed"]
    soon(lambda: let_pass(0.2, "paces the windows") or drive(front, turn, 1) or crossings(cluster, turn) == 0)


def test_a_large_key_stays_and_the_others_come_to_it():
    with placing(3, "--maxmemory", "64mb") as small, one_address(small.nodes[0]) as client:
        counts = [sum(client.call("CLUSTER", "KEYSLOT", f"big:{name}") * 3 // 16384 == n for name in "abcdef") for n in range(3)]
        index = min((n for n in range(3) if counts[n] > 0), key=counts.__getitem__)
        large = next(key for name in "abcdef" if client.call("CLUSTER", "KEYSLOT", key := f"big:{name}") * 3 // 16384 == index)
        client.call("SADD", large, *(f"{n}" * 100000 for n in range(30)))
        drive(small.nodes[0], lambda: sets("big:"))
        await_together(small, lambda: sets("big:"))
        assert small.nodes[index].call("DBSIZE") == 6


def test_the_agent_never_lifts_what_an_operator_has_added():
    with placing(3, "--maxmemory", "24mb") as small, one_address(small.nodes[0]) as client:
        drive(small.nodes[0], lambda: job("q:"))
        await_together(small, lambda: job("q:"))
        change(small.nodes[1], "ADD", "q:job:")
        client.pipeline([("SET", f"q:job:{next(NUMBERS)}", "x" * 60000) for _ in range(150)])
        soon(lambda: "remove --force -- 'q:job:'" in ctl("doctor", "-p", small.nodes[0].port)[1])
        assert listed(small.nodes[0])["wanted"] == [b"q:job:"]


def test_an_operators_rule_replaces_the_agents_for_the_same_keys(cluster):
    drive(cluster.nodes[0], lambda: job("q:"))
    await_together(cluster, lambda: job("q:"))
    change(cluster.nodes[1], "ADD", "q:")
    await_rules(cluster, [b"q:"])


@pytest.mark.parametrize("key, prefix, rule", [("it's;$(x)", ":", "{it's;$(x)}:"), ("--dash:", "", "--dash:"), ("byte", "\x06", r"{byte}\x06")])
def test_the_rules_that_moonctl_shows_can_be_pasted_into_a_shell(cluster, key, prefix, rule):
    front = cluster.nodes[0]
    drive(front, lambda: transaction(("SADD", key, 1), *sets(key + prefix)[1:-1]), 1)
    advised = [shlex.split(line) for line in ctl("doctor", "-p", front.port)[1].splitlines() if line.strip().startswith("moonctl cluster tag-rules")]
    words, = (words for words in advised if words[-1] == rule)
    assert rule in done(*words[1:4], "-p", front.port, *words[4:]).split()
    await_rules(cluster, [rule.encode()])
    soon(lambda: f"the tag rule {rule} is added" in done("cluster", "events", "-p", front.port))


def test_a_paused_agent_places_nothing(cluster):
    front = cluster.nodes[0]
    front.call("CLUSTER", "AGENT", "SHAPE", "REPLICAS", 0)
    front.call("CLUSTER", "AGENT", "PAUSE")
    soon(lambda: drive(front, lambda: job("paused:"), 1) or states(front)["paused:"] == "the agent is paused")
    drive(front, lambda: job("paused:"))
    assert placed(front) == []
    front.call("CLUSTER", "AGENT", "RESUME")
    await_rules(cluster, [b"paused:job:"])


@pytest.mark.full
def test_the_clock_ends_windows_by_default():
    with start_cluster(primaries=2, places_keys=True) as fresh, one_address(fresh.nodes[0]) as client:
        soon(lambda: client.pipeline(job("mail:")) and listed(fresh.nodes[0])["rules"] == [b"mail:job:"])


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_the_agent_is_off_in_an_upgraded_cluster_until_the_operator_says_so():
    with start_cluster(primaries=3, binary=released_binary(LEVEL_3), places_keys=True, appendonly="yes", args=DEBUG) as old:
        for node in old.nodes:
            node.stop()
        for node in old.nodes:
            node.start(binary=None)
        old.wait_ok()
        front = old.nodes[0]
        soon(lambda: not front.error("CLUSTER", "UPGRADE", "FINISH"))
        old.add(binary=None)
        soon(lambda: all(node.info()["feature_level"] == "5" for node in old.nodes))
        old.wait_ok()
        front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
        drive(front, lambda: job("mail:"), 2 * WINDOWS)
        assert [listed(node)["agent"] for node in old.nodes] == [b"off"] * 4
        assert states(front) == {"mail:": "the agent is off"} and listed(front)["wanted"] == []
        old.nodes[1].call("CONFIG", "SET", "cluster-tag-rules-agent", "yes")
        await_rules(old, [b"mail:job:"])


@pytest.mark.full
@pytest.mark.timeout(1800)
def test_an_upgrade_keeps_the_rules_of_an_operator_and_looks_again_at_those_of_the_agent():
    keys = [key for prefix in ("shop:", "own:", "late:") for n in range(20) for key in (f"{prefix}{n}", f"x:{{{prefix}{n}}}")]
    with start_cluster(primaries=3, binary=released_binary(PREVIOUS), places_keys=True, appendonly="yes", args=DEBUG) as old:
        front = old.nodes[0]

        def is_whole():
            slots = [node.connection.pipeline([("CLUSTER", "KEYSLOT", key) for key in keys]) for node in old.nodes]
            with one_address(front) as client:
                return slots == slots[:1] * 3 and client.call("EXISTS", *keys) == len(keys)

        soon(lambda: listed(front)["agent"] == b"on")
        change(front, "ADD", "own:")
        drive(front, lambda: sets("shop:"), 6)
        await_rules(old, [b"own:", b"shop:"])
        with one_address(front) as client:
            client.call("MSET", *(word for key in keys for word in (key, 1)))
        for node in old.nodes:
            node.stop()
            node.start(binary=None)
            old.wait_ok()
            if node is front:
                assert "needs release 0.4" in front.error("CLUSTER", "TAGRULES", "ADD", "a:{*}")
                change(front, "ADD", "late:")
                await_rules(old, [b"own:", b"shop:", b"late:"])
            assert is_whole()
        soon(lambda: not front.error("CLUSTER", "UPGRADE", "FINISH"))
        await_rules(old, [b"own:", b"late:"])
        assert is_whole() and listed(front)["stored"] == b"own: late:"
        soon(lambda: drive(front, lambda: sets("shop:"), 1) or crossings(old, lambda: sets("shop:")) == 0)
        assert is_spread(old, "shop:cache:")


@contextlib.contextmanager
def busy_under_monitor(source, commands):
    """Yields the port of a relay to the source. The lines of the commands come with the reply to MONITOR, so no sample can miss them."""
    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", source.port)) as far, contextlib.suppress(OSError):
                while data := (ready := select.select([self.request, far], [], [])[0][0]).recv(1 << 16):
                    (self.request if ready is far else far).sendall(data)
                    if ready is not far and b"MONITOR" in data:
                        lines = far.recv(1 << 16)
                        with source.client() as client:
                            client.pipeline([*commands, ("ECHO", "end")])
                        while not lines.endswith(b'"end"\r\n'):
                            lines += far.recv(1 << 16)
                        self.request.sendall(lines)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield relay.server_address[1]
        finally:
            relay.shutdown()


@pytest.mark.parametrize("value_bytes", [1, pytest.param(70000, marks=pytest.mark.full)])
def test_an_import_proposes_rules(cluster, value_bytes):
    traffic = [("SET", "page", "x" * value_bytes), *transaction(("SADD", "queues", "a"), ("LPUSH", "queue:a", 1)), ("BRPOP", "cel", "cel\x06\x163", 0.001),
               ("EVAL", "redis.call('hset', 'app:job:1', 1, 1) redis.call('lpush', 'app:wait', 1)", 0),
               *transaction(("SET", "cache:1", 1), ("SET", "cache:2", 1))]
    with start_moon() as source, source.client() as client, busy_under_monitor(source, traffic * 3) as port:
        client.pipeline([("RPUSH", "idle:q:wait", 1), ("ZADD", "idle:q:done", 1, 1), ("SET", "idle:q:id", 1),
                         *((verb, f"user:{n}:{verb}", 1) for n in range(100) for verb in ("RPUSH", "SADD"))])
        said = ctl("import", f"redis://127.0.0.1:{port}", "--dry-run", "--replace-live", "-p", cluster.nodes[0].port)[1]
    assert sorted(line.split("'")[1] for line in said.splitlines() if "tag-rules add" in line) == ["app:", "idle:q:", "queue", r"{cel}\x06"], said
