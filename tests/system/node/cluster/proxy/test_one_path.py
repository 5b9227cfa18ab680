"""A forwarded request is the same request: its rights, logs, invalidations, messages and limits are those of one node, and so are closing
and stopping (docs/operating/proxy.md)."""
import hashlib
import itertools
import signal
import socket
import struct
import time

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.group_replication import STEADY
from moonlib.groups import hand_over, in_sync
from moonlib.resp import Disconnected, encode, value_of
from moonlib.server import free_port, start_moon
from moonlib.together import let_pass, together, until_at_rest
from moonlib.workspaces import Workspace

PROXY = ["--cluster-mode", "proxy", *STEADY]
NEAR, FAR = "{b}", "{a}"  # These tags belong to the first and the second primary.
MULTI, EXEC = ("MULTI",), ("EXEC",)


@pytest.fixture(scope="module", name="shared")
def fixture_shared():
    with start_cluster(primaries=2, shards=2, args=PROXY) as cluster, start_moon() as alone:
        in_sync([cluster.nodes[0], cluster.add(cluster.nodes[0])])
        cluster.settle()
        cluster.wait_ok()
        yield cluster.nodes, alone


@pytest.fixture(name="nodes")
def fixture_nodes(shared):
    """The two primaries, and a replica of the first."""
    for node in (shared[0][0], shared[1]):
        node.client().pipeline([("FLUSHALL",), ("ACL", "DELUSER", "app")])
    return shared[0]


@pytest.fixture(name="same")
def fixture_same(shared, nodes):
    """Runs a scenario on one node, and through each of two members. It gets the node, and returns what it has seen."""
    def run(scenario):
        wanted = scenario(shared[1])
        for node in (nodes[0], nodes[2]):
            node.client().pipeline([("FLUSHALL",), ("ACL", "DELUSER", "app")])
            assert scenario(node) == wanted
        return wanted
    return run


def user(node, *rules):
    node.client().call("ACL", "SETUSER", "app", "on", ">pw", *rules)
    client = node.client()
    client.call("AUTH", "app", "pw")
    return client


def wait_blocked(*nodes):
    soon(lambda: any(b"blocked_clients:0" not in node.client().call("INFO", "clients") for node in nodes))


def wait_unblocked(*nodes):
    soon(lambda: all(b"blocked_clients:0" in node.client().call("INFO", "clients") for node in nodes))


# ---- Rights


def test_rights_reach_the_keys_that_a_command_does_not_name(same):
    def scenario(node):
        source, target = f"app:{FAR}", f"other:{FAR}"
        node.client().pipeline([("TS.CREATE", source), ("TS.CREATE", target), ("TS.CREATERULE", source, target, "AGGREGATION", "sum", 10)])
        add = [("TS.ADD", source, 1, 1), MULTI, ("TS.ADD", source, 20, 1), EXEC, ("TS.MADD", source, 40, 1)]
        return user(node, "~app:*", "+@all").pipeline_raw(add), node.client().call("TS.RANGE", target, "-", "+")
    assert same(scenario)[1] == []


@pytest.mark.parametrize("change", [("resetkeys", "~kept*"), ("-multi",), ("off",), ("db=0",), (">next",)])
def test_exec_is_judged_by_the_rights_of_its_time(same, change):
    def scenario(node):
        app = user(node, "~*", "+@all", "db=0,1")
        app.pipeline([("SELECT", 1), MULTI, ("SET", f"kept{FAR}", 1), ("SET", FAR, 1), ("SELECT", 0), ("INCR", FAR)])
        node.client().call("ACL", "SETUSER", "app", *change)
        return app.pipeline_raw([EXEC, ("GET", f"kept{FAR}")])
    same(scenario)


def test_a_user_needs_only_the_commands_that_it_sends(same):
    def scenario(node):
        node.client().pipeline([("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC"), ("XGROUP", "CREATE", NEAR, "g", 0, "MKSTREAM"),
                                ("XGROUP", "CREATE", FAR, "g", 0, "MKSTREAM")])
        return user(node, "~*", "+ft.aggregate", "+brpop", "+xreadgroup", "+dbsize").pipeline_raw([
            ("FT.AGGREGATE", "ix", "*"), ("BRPOP", f"{NEAR}q", f"{FAR}q", 0.05), ("DBSIZE",),
            ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 50, "STREAMS", NEAR, FAR, ">", ">")])
    same(scenario)


@pytest.mark.parametrize("keys", [[FAR], [NEAR, FAR]])
@pytest.mark.parametrize("change", ["~more:*", "-blpop"])
def test_a_blocked_client_is_refused_only_what_it_has_lost(same, nodes, shared, keys, change):
    def scenario(node):
        app = user(node, "~{*", "+@all")
        app.send(encode(["BLPOP", *keys, 0]))
        wait_blocked(nodes[1], shared[1])
        node.client().pipeline([("ACL", "SETUSER", "app", change), ("RPUSH", FAR, "job")])
        return app.read_raw(), app.call_raw("LLEN", FAR)
    same(scenario)


def test_a_tenant_keeps_its_workspace_whatever_its_connection_did_before(nodes):
    for _ in range(6):  # Each workspace gets a random slot.
        workspace = nodes[0].call("WS", "CREATE", "t")
        client = nodes[0].client(resp=3)
        client.pipeline([("WATCH", FAR), ("UNWATCH",), ("CLIENT", "TRACKING", "ON"), ("GET", FAR), ("CLIENT", "TRACKING", "OFF")])
        replies = client.pipeline([("WS", "AUTH", workspace), ("CLIENT", "TRACKING", "ON"), ("EVAL", "return redis.call('INCR', 'n')", 0), ("GET", "n")])
        assert replies[2:] == [1, b"1"]
        nodes[0].call("WS", "DROP", workspace)


# ---- Logs


def test_the_owners_logs_name_the_client(nodes):
    app, monitor = user(nodes[0], "~{a}", "+@all"), nodes[1].client()
    address = app.call("CLIENT", "INFO").split(b" addr=")[1].split()[0]
    nodes[1].connection.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", 0), ("ACL", "LOG", "RESET")])
    monitor.call("MONITOR")
    for name in (b"first", b"second"):
        app.pipeline([("CLIENT", "SETNAME", name), ("SCARD", FAR)])
        assert next(entry[4:] for entry in nodes[1].call("SLOWLOG", "GET", 20) if entry[3][0] == b"SCARD") == [address, name]
    nodes[1].call("CONFIG", "SET", "slowlog-log-slower-than", 10000)
    while b"SCARD" not in (line := monitor.read_raw()):
        continue
    assert address in line
    monitor.close()
    assert app.call_raw("EVAL", "return redis.call('GET', '{a}secret')", 1, FAR).startswith(b"-")
    soon(lambda: any(address in str(node.call("ACL", "LOG")).encode() for node in nodes))


# ---- Invalidations and messages


def invalidated(client):
    """Returns the keys that are invalidated before a last one, which the caller has read and changed on the far node."""
    keys = []
    while f"{FAR}last".encode() not in keys:
        keys += value_of(client.read_raw())[1]
    return keys


READS = {
    "plain": [("GET", f"{FAR}1"), ("GET", f"{FAR}2")],
    "across": [("MGET", f"{FAR}1", NEAR)],
    "exec": [MULTI, ("PTTL", f"{FAR}1"), ("GET", f"{FAR}2"), EXEC],
    "exec across": [MULTI, ("GET", NEAR), ("GET", f"{FAR}2"), EXEC],
    "script": [("EVAL", "return redis.call('GET', KEYS[1])", 1, f"{FAR}1")],
    "script across": [("EVAL", "return redis.call('MGET', KEYS[1], KEYS[2])", 2, f"{FAR}1", NEAR)],
}


@pytest.mark.parametrize("read", READS)
@pytest.mark.parametrize("mode, caching", [((), ()), (("OPTIN",), ("YES",)), (("OPTIN",), ()), (("OPTOUT",), ("NO",))])
def test_what_is_cached_is_invalidated_once(same, read, mode, caching):
    def scenario(node):
        with node.client(resp=3) as client:
            client.pipeline([("CLIENT", "TRACKING", "ON", *mode), *([("CLIENT", "CACHING", *caching)] if caching else []), *READS[read]])
            client.pipeline([("CLIENT", "CACHING", "YES")] * (mode == ("OPTIN",)) + [("GET", f"{FAR}last")])
            for key in (f"{FAR}1", f"{FAR}2", f"{FAR}last"):
                node.client().call("SET", key, 1)
            return invalidated(client)
    same(scenario)


def test_a_cached_miss_is_invalidated_while_its_slot_moves_key_by_key():
    """The key would be created on the target, and after the move is abandoned on the source."""
    with start_cluster(primaries=2, args=PROXY) as cluster:
        target, source = cluster.nodes
        cluster.wait_ok()
        slot = source.call("CLUSTER", "KEYSLOT", FAR)
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
        for step in (("MIGRATING", target.id), ("STABLE",)):
            assert [node.call("GET", FAR) for node in cluster.nodes] == [None, None]  # Both nodes then know of the last step.
            clients = [node.client(resp=3) for node in cluster.nodes]
            for client in clients:
                assert client.pipeline([("CLIENT", "TRACKING", "ON"), ("GET", FAR)])[1] is None
            source.call("CLUSTER", "SETSLOT", slot, *step)
            for client in clients:
                assert client.read_raw() == b">2\r\n$10\r\ninvalidate\r\n_\r\n"


PUBLISHERS = {
    "exec": lambda key, text: [MULTI, ("SET", key, 1), ("PUBLISH", "news", text), EXEC],
    "script": lambda key, text: [("EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'news', ARGV[1])", 1, key, text)],
    "script in exec": lambda key, text: [MULTI, ("INCR", key), ("EVAL", "return redis.call('PUBLISH', 'news', ARGV[1])", 1, key, text), ("PING",), EXEC],
    "script that leaves": lambda key, text: [("EVAL", "redis.call('PUBLISH', 'news', ARGV[1]) redis.call('SET', ARGV[2], 1)", 1, key, text, NEAR)],
    "txn": lambda key, text: [("TXN", "BEGIN"), ("SET", key, 1), ("PUBLISH", "news", text), ("TXN", "COMMIT")],
}
FIRST_MESSAGES = itertools.count(24, 24)


@pytest.mark.parametrize("way", PUBLISHERS)
def test_the_messages_of_one_publisher_keep_their_order(nodes, way):
    for heard_at in nodes[:2]:
        with heard_at.client() as listener:
            listener.call("SUBSCRIBE", "news")
            commands, first = [], next(FIRST_MESSAGES)
            for n in range(first, first + 24, 2):
                commands += [*PUBLISHERS[way]((FAR, FAR, NEAR)[n % 3], f"{n:<300000}"), ("PUBLISH", "news", n + 1)]
            nodes[0].client().pipeline(commands)
            # The last messages of the round before may still have been on their way to this node.
            heard = (n for n in iter(lambda: int(value_of(listener.read_raw())[2]), None) if n >= first)
            assert list(itertools.islice(heard, 24)) == list(range(first, first + 24))


@pytest.mark.parametrize("way", ["SUBSCRIBE", "PSUBSCRIBE", "in MULTI", "at the node"])
def test_a_new_subscriber_of_a_busy_channel_misses_nothing(nodes, way):
    """The messages of such a channel wait for the control thread's tick while nobody hears them."""
    with nodes[0].client() as publisher, nodes[1].client(resp=3) as listener:
        if way == "at the node":
            listener.call("CLIENT", "CAPA", "node")
        busy_until = time.monotonic() + 0.08
        while time.monotonic() < busy_until:
            publisher.call("PUBLISH", way, -1)
        listener.send(b"".join(map(encode, [MULTI, ("SUBSCRIBE", way), EXEC] if way == "in MULTI" else [("P" * (way[0] == "P") + "SUBSCRIBE", way)])))
        while b"subscribe" not in listener.read_raw():
            continue
        for n in range(30):
            publisher.call("PUBLISH", way, n)
        heard = (n for n in iter(lambda: int(listener.read_raw().split()[-1]), None) if n >= 0)
        assert list(itertools.islice(heard, 30)) == list(range(30))


def test_sharded_and_plain_messages_keep_their_order_at_a_replica():
    """Sharded messages stay in their group only while no client of the one address has subscriptions."""
    with start_cluster(primaries=1, replicas=1, shards=1, args=STEADY) as cluster:
        primary, replica = in_sync(cluster.nodes)
        with primary.client() as publisher, replica.client(resp=3) as listener:
            listener.pipeline_raw([("SUBSCRIBE", "plain"), ("SSUBSCRIBE", "sharded")])
            publisher.pipeline([("SPUBLISH", "sharded", n) if n % 3 else ("PUBLISH", "plain", n) for n in range(300)])
            assert [int(listener.read_raw().split()[-1]) for _ in range(300)] == list(range(300))


def test_an_exec_runs_its_other_commands_at_the_clients_node(same):
    text, deep = "return redis.call('INCR', KEYS[1])", "local t = {} for i = 1, 100 do t = {t} end return {t, {ok = string.rep('x', 100000)}}"
    sha = hashlib.sha1(text.encode()).hexdigest()
    same(lambda node: node.client().pipeline_raw([
        MULTI, ("CLIENT", "SETNAME", "me"), ("SELECT", 2), ("SET", FAR, 1), ("PING",), ("CLIENT", "GETNAME"), ("SELECT", 99), ("UNWATCH",), EXEC,
        ("GET", FAR), MULTI, ("EVAL", "return redis.call('EXISTS', KEYS[1])", 1, FAR), ("ECHO", 1), EXEC, ("SCRIPT", "FLUSH"),
        MULTI, ("SCRIPT", "LOAD", text), ("EVALSHA", sha, 1, FAR), EXEC, ("EVALSHA", sha, 1, NEAR),
        MULTI, ("SCRIPT", "LOAD", text), ("EVALSHA", sha, 1, FAR), ("EVALSHA", sha, 1, NEAR), ("SCRIPT", "EXISTS", sha), EXEC,
        MULTI, ("EVAL", deep, 1, FAR), ("PING",), EXEC]))


# ---- What one Redis does


def client_in(node, mode):
    """Returns a client in a new workspace of that mode, beside keys of the same names outside it."""
    if mode is None:
        return node.client()
    node.client().pipeline([("SET", f"page:{n}", 1) for n in range(9)])
    return user(node, "~*", "+@all", f"workspace={node.client().call('WS', 'CREATE', 'app', mode).decode()}")


@pytest.mark.parametrize("mode", [None, "SPREAD", "TAGGED"])
@pytest.mark.parametrize("pattern", ["page:*", "{b}page:*"])
def test_multi_can_scan_and_shares_its_cursors(same, mode, pattern):
    def scenario(node):
        client, cursor, found = client_in(node, mode), b"0", set()
        client.pipeline([("SET", f"{prefix}{n}", 1) for prefix in ("page:", "{b}page:", "other") for n in range(40)])
        for turn in range(1000):
            scan = ("SCAN", cursor, "MATCH", pattern, "COUNT", 7)
            cursor, keys = client.call(*scan) if turn % 3 == 1 else client.pipeline([MULTI, ("INCR", "turns"), scan, EXEC])[-1][1]
            found.update(keys)
            if cursor == b"0":
                break
        return cursor, sorted(found)
    cursor, found = same(scenario)
    assert (cursor, len(found)) == (b"0", 40)


@pytest.mark.parametrize("mode", [None, "SPREAD", "TAGGED"])
@pytest.mark.parametrize("declared", [(0,), (1, FAR)])
@pytest.mark.parametrize("pattern", ["page:*", "{b}page:*"])
def test_a_script_can_scan(same, mode, declared, pattern):
    script = """redis.call('SET', string.sub(ARGV[1], 1, -2) .. 'new', 1)
                local at, gone = '0', 0
                repeat local page = redis.call('SCAN', at, 'MATCH', ARGV[1], 'COUNT', 7)
                       at = page[1] for _, key in ipairs(page[2]) do gone = gone + redis.call('DEL', key) end
                until at == '0' return gone"""
    def scenario(node):
        client = client_in(node, mode)
        client.pipeline([("SET", f"{prefix}{n}", 1) for prefix in ("page:", "{b}page:", "other") for n in range(40)])
        return client.call("EVAL", script, *declared, pattern), client.call("DBSIZE")
    assert same(scenario) == (41, 80)


def test_a_tagged_workspace_has_commands_about_all_keys_in_multi(same):
    def scenario(node):
        client = client_in(node, "TAGGED")
        client.pipeline([("SET", "old", 1), ("GRAPH.CREATE", "g")])
        replies = [client.pipeline([MULTI, *commands, EXEC])[-1] for commands in (
            [("GRAPH.LIST",)], [("GRAPH.LIST",), ("FLUSHDB",), ("GRAPH.LIST",), ("RANDOMKEY",), ("SET", "new", 1), ("RANDOMKEY",), ("KEYS", "*")],
            [("DBSIZE",), ("FLUSHALL",)])]
        return replies, client.call("DBSIZE"), node.client().call("DBSIZE")
    assert same(scenario) == ([[[b"g"]], [[b"g"], b"OK", [], None, b"OK", b"new", [b"new"]], [1, b"OK"]], 0, 9)


def test_any_member_reads_a_cursor(nodes):
    nodes[0].connection.pipeline([("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC"), *(("HSET", f"item:{n}", "n", n, "m", n) for n in range(30))])
    page, cursor = nodes[2].call("FT.AGGREGATE", "ix", "*", "LOAD", 2, "@n", "@m", "SORTBY", 2, "@n", "ASC", "MAX", 99, "WITHCURSOR", "COUNT", 7)
    rows = page[1:]
    while cursor:
        page, cursor = nodes[len(rows) % 3].call("FT.CURSOR", "READ", "ix", cursor)
        rows += page[1:]
    assert [int(row[3]) for row in rows] == list(range(30))


def test_a_failed_read_of_streams_leaves_no_consumer(same):
    def scenario(node):
        read = ("XREADGROUP", "GROUP", "g", "c", "STREAMS", NEAR, FAR)
        return node.client().pipeline_raw([
            ("XGROUP", "CREATE", NEAR, "g", 0, "MKSTREAM"), (*read, ">", ">"), ("XGROUP", "CREATE", FAR, "g", 0, "MKSTREAM"), (*read, ">", "$"),
            MULTI, (*read, "0", "x"), EXEC, ("XINFO", "CONSUMERS", NEAR, "g")])
    assert same(scenario)[-1] == b"*0\r\n"


def test_wait_counts_the_replicas_of_the_groups_that_were_written_to(nodes):
    for node in nodes:
        assert node.client().pipeline([("SET", NEAR, 1), ("GET", FAR), ("WAIT", 1, 0)])[-1] == 1
        for writes in ([("SET", FAR, 1), ("SET", NEAR, 1)], [("MSET", NEAR, 1, FAR, 1)], [("SET", NEAR, 1), MULTI, ("SET", FAR, 1), EXEC]):
            assert node.client().pipeline([*writes, ("WAIT", 1, 20)])[-1] == 0


@pytest.mark.parametrize("declared", [(0,), (1, NEAR)])
def test_wait_covers_the_writes_of_a_script_that_left_its_owner(nodes, declared):
    for node in nodes:
        assert node.client().pipeline([("EVAL", f"return redis.call('incr', '{FAR}')", *declared), ("WAIT", 1, 200)])[-1] == 0


def test_a_wait_that_cannot_block_confirms_no_write_of_another_group(nodes):
    for node in nodes:
        client = node.client()
        assert client.pipeline([("SET", NEAR, 1), ("WAIT", 1, 0), ("SET", FAR, 1)])[1] == 1
        assert client.pipeline([MULTI, ("WAIT", 1, 0), ("WAITAOF", 0, 1, 0), EXEC])[-1] == [0, [0, 0]]
        assert client.call("EVAL", "return redis.call('wait', 1, 0)", 1, NEAR) == 0


# ---- Credit


def test_replies_that_are_not_read_pile_up_nowhere(nodes):
    """The client writes its whole pipeline, which is larger than the sockets' buffers, before it reads."""
    def used():
        return sum(int(node.client().call("INFO", "memory").split(b"used_memory:")[1].split()[0]) for node in nodes[:2])
    value, count = b"x" * (3 << 20), 40
    for node in nodes[:2]:
        node.call("CONFIG", "SET", "maxmemory", "64mb")
    nodes[0].call("SET", FAR, value)
    before = used()
    with nodes[0].client() as stalled:
        stalled.send(encode(["GET", FAR]) * count + encode(["EXISTS", FAR + "k" * 100000]) * 100)
        for node in nodes[:2] * 2:
            until_at_rest(node.server.pid)
        assert used() - before < count * len(value) / 2
        assert nodes[0].call("STRLEN", FAR) == len(value)
        assert all(value_of(stalled.read_raw()) == value for _ in range(count))
        assert [stalled.read_raw() for _ in range(100)] == [b":0\r\n"] * 100
    for node in nodes[:2]:
        node.call("CONFIG", "SET", "maxmemory", 0)


def test_the_owner_stops_serving_a_client_that_does_not_read(nodes):
    """The client's node has little memory for replies. The owner has plenty, and must not use it."""
    value, count = b"x" * (3 << 20), 40
    nodes[0].call("CONFIG", "SET", "maxmemory", "64mb")
    nodes[0].call("SET", FAR, value)
    with nodes[0].client() as stalled:
        stalled.send(encode(["GET", FAR]) * count)
        for node in nodes[:2] * 2:
            until_at_rest(node.server.pid)
        listed = nodes[1].client().pipeline([("CLIENT", "CAPA", "node"), ("CLIENT", "LIST")])[1]
        unsent = [int(word[5:]) for word in listed.split() if word.startswith(b"omem=")]
        assert max(unsent) <= (1 << 20) + 2 * (len(value) + 100)  # One reply may be on its way from another shard.
        assert all(value_of(stalled.read_raw()) == value for _ in range(count))
    nodes[0].call("CONFIG", "SET", "maxmemory", 0)


def test_a_long_reply_keeps_its_place(same):
    def scenario(node):
        value = bytes(range(256)) * 10000
        return node.client(resp=3).pipeline_raw([
            ("SET", FAR, value), ("GET", FAR), ("PING",), MULTI, ("GET", FAR), ("INCR", FAR), ("MGET", FAR, FAR), EXEC, ("MGET", NEAR, FAR),
            MULTI, ("GET", FAR), ("PING",), EXEC, ("EVAL", "return {redis.call('GET', KEYS[1]), {err = 'x'}}", 1, FAR)])
    same(scenario)


# ---- Closing and stopping


@pytest.mark.parametrize("resets", [False, True])
@pytest.mark.parametrize("commands", [
    [("INCR", FAR), ("GET", FAR), ("INCR", NEAR)], [MULTI, ("INCR", FAR), ("INCR", NEAR), EXEC],
    [("RPUSH", f"{FAR}q", 1), ("BLPOP", f"{FAR}q", 0), ("INCR", FAR), ("RPUSH", f"{FAR}q", 1), ("BLPOP", f"{NEAR}q", f"{FAR}q", 0), ("INCR", NEAR)]])
def test_what_has_arrived_runs(nodes, commands, resets):
    with socket.create_connection(("127.0.0.1", nodes[0].port)) as sender:
        sender.sendall(b"".join(map(encode, commands)) * 30)
        if resets:
            sender.recv(1)
            sender.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    soon(lambda: nodes[1].call("MGET", NEAR, FAR) == [b"30", b"30"])


@pytest.mark.parametrize("command", [("BLPOP", FAR, 0), ("BLPOP", NEAR, FAR, 0), ("FT.SEARCH", "i", "*")], ids=["pop", "pop of two nodes", "search"])
def test_what_has_arrived_runs_however_long_the_pipeline_takes(nodes, command):
    c, far = nodes[0].client(), nodes[1].client()
    c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("RPUSH", FAR, *range(150))])
    c.send((encode(command) + encode(["INCR", f"{NEAR}n"])) * 150)
    c.socket.shutdown(socket.SHUT_WR)
    slow_until = time.monotonic() + 2.2  # Timeouts are checked once a second.
    while time.monotonic() < slow_until:
        far.pipeline([("EVAL", "for i = 1, 4000000 do end", 1, FAR)] * 2)
    assert [reply for reply in (c.read_raw() for _ in range(300)) if reply.startswith(b"-")] == []


@pytest.mark.parametrize("keys", [[FAR], [NEAR, FAR]])
def test_a_closed_client_gets_its_pop_from_a_late_owner(nodes, keys):
    c, far = nodes[0].client(), nodes[1].client()
    c.call("RPUSH", FAR, "job")
    nodes[1].signal(signal.SIGSTOP)
    try:
        c.send(encode(["BLPOP", *keys, 0]))
        c.socket.shutdown(socket.SHUT_WR)
        let_pass(2.5, "a command that ran so long would be cancelled by now")
    finally:
        nodes[1].signal(signal.SIGCONT)
    assert (c.read_all(), far.call("LLEN", FAR)) == (encode([FAR, "job"]), 0)


def test_a_closed_client_gets_its_search_from_a_late_node(nodes):
    c = nodes[0].client()
    c.pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("HSET", FAR, "t", "x"), ("FT.SEARCH", "i", "*")])
    nodes[1].signal(signal.SIGSTOP)
    try:
        c.send(encode(["FT.SEARCH", "i", "*", "NOCONTENT"]))
        c.socket.shutdown(socket.SHUT_WR)
        let_pass(2.5, "a search that ran so long would be cancelled by now")
    finally:
        nodes[1].signal(signal.SIGCONT)
    assert value_of(c.read_all()) == [1, FAR.encode()]


def test_the_pops_of_a_closed_client_try_the_keys_of_other_shards():
    with start_moon(shards=4, args=["--shard-threads", "all"]) as node:
        c, keys = node.client(), range(500)
        c.pipeline([("RPUSH", key, "x") for key in keys])
        busy = node.client()
        busy.send(b"".join(encode(["EVAL", "for i = 1, 100000 do end", 1, key]) for key in keys))
        c.send(b"".join(encode(["BLPOP", key, 0]) for key in keys))
        c.socket.shutdown(socket.SHUT_WR)
        assert [value_of(c.read_raw()) for _ in keys] == [[b"%d" % key, b"x"] for key in keys]


@pytest.mark.parametrize("keys", [[FAR], [NEAR, FAR]])
def test_a_client_that_has_left_ends_where_it_blocks(nodes, keys):
    with socket.create_connection(("127.0.0.1", nodes[0].port)) as sender:
        sender.sendall(encode(["INCR", "before"]) + encode(["BLPOP", *keys, 0]) + encode(["INCR", "after"]))
        sender.shutdown(socket.SHUT_WR)
        assert sender.makefile("rb").read() == b":1\r\n"
    wait_unblocked(*nodes)
    assert nodes[0].connection.pipeline([("RPUSH", FAR, 1), ("LLEN", FAR), ("GET", "after")]) == [1, 1, None]


@pytest.mark.parametrize("io", ["epoll", "uring"])
def test_what_has_arrived_over_tls_runs_and_leaves_nothing_behind(tmp_path, io):
    certs, port = Certificates(tmp_path), free_port()
    pair = certs.make("node", "DNS:node")
    args = [*STEADY, *certs.args(pair), "--tls-cluster-name", "node"]
    with start_cluster(primaries=1, args=args) as cluster:
        far, door = cluster.nodes[0], cluster.add(io=io, args=[*args, "--cluster-proxy-tls-port", port])
        cluster.wait_ok()
        far.call("SET", "long", b"x" * (3 << 20))
        for turn in range(1, 4):
            with certs.context(pair).wrap_socket(socket.create_connection(("127.0.0.1", port))) as sender:
                sender.sendall(b"".join(map(encode, [("GET", "long"), MULTI, ("INCR", "n"), EXEC])) * 50)
                sender.recv(1)
            soon(lambda wanted=b"%d" % (50 * turn): far.call("GET", "n") == wanted)
        soon(lambda: all(len(node.call("CLIENT", "LIST", "TYPE", "normal").splitlines()) == 1 for node in (far, door)))


def test_an_owner_that_stops_in_order_leaves_no_outcome_unknown():
    with start_cluster(primaries=2, appendonly="yes", args=PROXY) as cluster:
        first, second = cluster.nodes
        waiter, counter = first.client(), first.client()
        waiter.send(encode(["BLPOP", f"{FAR}q", 0]))
        wait_blocked(second)
        counter.send(encode(["INCR", FAR]) * 20000)
        soon(lambda: second.call("GET", FAR))
        second.stop()
        second.start()
        replies = [counter.read_raw() for _ in range(20000)]
        assert not any(reply.startswith(b"-IOERR") for reply in replies)
        assert int(second.call("GET", FAR)) == sum(reply.startswith(b":") for reply in replies)
        second.call("RPUSH", f"{FAR}q", "job")
        assert not waiter.read_raw().startswith(b"-IOERR")


def test_a_planned_failover_spares_the_requests_that_run_on_other_nodes():
    """Each request has begun on the primary that hands over, and waits for the other primary."""
    with start_cluster(primaries=2, args=[*PROXY, "--enable-debug-command", "yes"]) as cluster:
        first, second = cluster.nodes
        replica = in_sync([first, cluster.add(first)])[1]
        cluster.settle()
        piped, direct, forwarded = first.client(), first.client(), second.client()
        piped.send(encode(["SET", NEAR, 1]) + encode(["BLMOVE", f"{FAR}q", f"{FAR}r", "LEFT", "LEFT", 0]))
        assert piped.read_raw() == b"+OK\r\n"
        for node in first, second:
            node.call("DEBUG", "HOLD-COMMITS", "DECIDE")
        for i, client in enumerate((direct, forwarded)):
            client.send(encode(["EVAL", f"return redis.call('incr', '{FAR}{i}')", 0 if i == 0 else 1, NEAR]))
        soon(lambda: len(second.call("CLUSTER", "TRANSACTIONS")) == 2)
        hand_over(replica)
        soon(lambda: first.call("ROLE")[0] == b"slave")
        for node in first, second:
            node.call("DEBUG", "HOLD-COMMITS", "NONE")
        second.call("RPUSH", f"{FAR}q", "job")
        assert [client.read_raw() for client in (piped, direct, forwarded)] == [b"$3\r\njob\r\n", b":1\r\n", b":1\r\n"]


@pytest.mark.parametrize("command", [["FT.SEARCH", "i", "x", "TIMEOUT", 0], ["TS.QUERYINDEX", "a=b"], ["TEMPORAL.SNAPSHOT_AT"]], ids=lambda words: words[0])
def test_planned_failovers_do_not_hold_the_shares_of_the_questions_that_they_wait_for(command):
    """Such a failover would hold all clients until its attempt has failed, which takes as long as a lease."""
    with start_cluster(primaries=2, args=PROXY) as cluster:
        groups = [in_sync([primary, cluster.add(primary)]) for primary in list(cluster.nodes)]
        cluster.settle()
        for words in ("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), ("HSET", NEAR, "t", "x"), ("HSET", FAR, "t", "x"):
            cluster.nodes[0].call(*words)
        clients = [primary.client() for primary, _ in groups for _ in range(4)]
        for client in clients:
            client.send(encode(command) * 100)
        began = time.monotonic()
        together(*(lambda replica=replica: hand_over(replica) for _, replica in groups))
        assert not [reply for client in clients for _ in range(100) if (reply := client.read_raw()).startswith(b"-")]
        assert time.monotonic() - began < 50


def test_a_node_that_stops_answers_no_errors():
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=PROXY) as cluster:
        first, second = cluster.nodes
        waiters = [first.client() for _ in range(3)]
        for waiter, command in zip(waiters, (["BLPOP", f"{FAR}q", 0], ["BLPOP", f"{NEAR}q", f"{FAR}q", 0], ["WAIT", 1, 0]), strict=True):
            waiter.call("SET", f"{FAR}x", 1)
            waiter.send(encode(command))
        soon(lambda: b"blocked_clients:3" in second.call("INFO", "clients"))
        workers = [first.client() for _ in range(4)]
        for worker in workers:
            worker.send(b"".join(map(encode, [MULTI, ("INCR", NEAR), ("INCR", FAR), EXEC, ("INCR", f"{FAR}n")])) * 1000)
        soon(lambda: second.call("GET", f"{FAR}n"))
        first.signal(signal.SIGTERM)
        assert [waiter.read_all() for waiter in waiters] == [b""] * 3
        heard = b"".join(worker.read_all() for worker in workers)
        assert b"\n-" not in heard
        with pytest.raises((Disconnected, OSError)):
            first.call("PING")
        first.stop()
        first.start()
        cluster.wait_ok()
        assert [int(n) for n in second.call("MGET", NEAR, FAR)] == [heard.count(b"*2\r\n")] * 2


def test_a_conflict_names_its_key(same):
    def scenario(node):
        client = node.client()
        client.pipeline([("TXN", "BEGIN"), ("GET", FAR), ("SET", NEAR, 1)])
        node.client().call("SET", FAR, 1)
        return client.call_raw("TXN", "COMMIT")
    assert same(scenario).startswith(b"-TXNCONFLICT key '{a}' has changed")


def test_a_client_that_watches_enters_no_workspace(same):
    def scenario(node):
        client = node.client()
        workspace = client.call("WS", "CREATE", "tenant")
        replies = client.pipeline_raw([("WATCH", FAR), ("WS", "AUTH", workspace)])
        node.client().call("WS", "DROP", workspace)
        return replies
    assert b"Send RESET first" in same(scenario)[1]


@pytest.mark.parametrize("resp", [2, 3])
def test_streams_of_several_nodes_share_one_budget(same, resp):
    def scenario(node):
        client, streams = node.client(resp=resp), ("STREAMS", NEAR + "empty", FAR, NEAR)
        client.pipeline([*(("XADD", key, i, "f", "v" * 1000) for key in (NEAR, FAR) for i in range(1, 6)),
                         *(("XGROUP", "CREATE", key, "COUNT", 0, "MKSTREAM") for key in streams[1:])])
        budgets = [("COUNT", 3, "MAXCOUNT", 4), ("MAXCOUNT", 5), ("MAXSIZE", 1), ("MAXSIZE", 7500), ("MAXCOUNT", 0), ("COUNT", 2, "MAXCOUNT", 1)]
        return client.pipeline_raw([*(("XREAD", *budget, *streams, 0, 0, 0) for budget in budgets),
                                    *[("XREADGROUP", "GROUP", "COUNT", "7", "NOACK", "MAXCOUNT", 3, *streams, ">", ">", ">")] * 5])
    assert [reply.count(b"v" * 1000) for reply in same(scenario)] == [4, 5, 1, 8, 0, 0, 3, 3, 3, 1, 0]


def test_a_query_on_another_node_is_listed_and_killed(same):
    def scenario(node):
        client, admin = node.client(), node.client(resp=3)
        number = client.call("CLIENT", "ID")
        client.send(encode(["GRAPH.QUERY", FAR, "UNWIND range(1, 9999) AS a UNWIND range(1, 9999) AS b UNWIND range(1, 9999) AS c RETURN max(a + b + c)"]))
        query, = soon(lambda: admin.call("QUERY", "LIST"))
        return query[b"client"] == number, admin.call("QUERY", "KILL", number), b"QUERY KILL" in client.read_raw()
    assert same(scenario) == (True, 1, True)


def test_graphs_are_listed_in_order(same):
    def scenario(node):
        return node.client().pipeline([*(("GRAPH.CREATE", name) for name in "dcbaef"), ("GRAPH.LIST",)])[-1]
    assert same(scenario) == [name.encode() for name in "abcdef"]


@pytest.mark.parametrize("wait, feed", [("BLPOP", ("RPUSH", "k9", "x")), ("BZPOPMIN", ("ZADD", "k9", 1, "x"))])
def test_a_tenant_that_waits_for_keys_of_several_nodes_gets_the_element(nodes, wait, feed):
    tenant = Workspace(nodes[0], "SPREAD")
    waiter = tenant.client()
    waiter.send(encode([wait, *(f"k{i}" for i in range(40)), 0]))
    for node in nodes[:2]:
        wait_blocked(node)
    tenant.client().call(*feed)
    assert value_of(waiter.read_raw())[:2] == [b"k9", b"x"]
    tenant.admin.call("WS", "DROP", tenant.id)
