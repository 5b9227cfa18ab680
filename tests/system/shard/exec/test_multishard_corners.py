"""Tests corner cases of transactions over several shards. Each guards against a bug that was fixed."""
import socket
import struct
import threading

import pytest

from moonlib.pair import DEBUG, NAP, Pair, has_reply, shard_of_conn
from moonlib.resp import encode, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL, IOS, crossing, usually
from moonlib.slots import key_on
from moonlib.together import let_pass, until, until_at_rest
from moonlib.watch import Stopwatch, real_cpu_seconds, used_memory

SHARDS = 4


def ask(c, *command):
    """Sends a command without reading its reply, so that whatever is sent next comes after it."""
    c.send(encode(command))
    until_at_rest(c.pid)


def test_who_leaves_while_its_exec_waits_watches_no_longer(pair):
    """A client that disconnects while its EXEC waits must stop watching. Otherwise its keys would stay watched for ever, and be checked on
    every write."""
    name = "{%s}" % pair.a2 + "x" * 60_000
    other = pair.on(0)
    leaving = [pair.on(0) for _ in range(40)]
    other.call("MSET", pair.a, "v", pair.b, "v")
    before = used_memory(other)
    for i, c in enumerate(leaving):
        assert c.call("WATCH", f"{name}{i}") == b"OK"
        c.pipeline([["MULTI"], ["GET", pair.a]])
    nap = pair.stop(1)
    ask(other, "MSET", pair.a, "new", pair.b, "new")
    for c in leaving:
        c.send(encode(["EXEC"]))
    until_at_rest(other.pid)
    for c in leaving:
        c.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        c.close()
    assert other.read_raw() == b"+OK\r\n"
    nap.read_raw()
    until(lambda: used_memory(other) < before + 10 * len(name))


def by_home(node):
    conns = [node.client() for _ in range(SHARDS + 2)]  # Connections are assigned in turn, so the last but one shares the first one's shard.
    first = shard_of_conn(conns[0], [*conns[1:SHARDS], conns[-1]], SHARDS)
    return {(first + i) % SHARDS: c for i, c in enumerate(conns[:SHARDS])}


def second_of_home(node, homes):
    """Returns a second connection for each shard. by_home() must have been the last to connect."""
    order = [*homes] * 2  # Two more connections were made, and they are assigned in turn.
    return {home: node.client() for home in order[2:SHARDS + 2]}


@pytest.fixture(name="homes")
def fixture_homes():
    """Returns connections to a node of four shards, indexed by the shard that serves them. A client waits for a script however long
    a busy machine makes it run, instead of getting BUSY after five seconds."""
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no", "--busy-reply-threshold", 600_000)) as node:
        yield by_home(node)


def run(keys, name, *args):
    """Runs one command on a dict, and returns its reply as call() would."""
    if name in ("SET", "MSET"):
        keys.update(zip(args[::2], args[1::2]))
        return b"OK"
    if name == "MSETNX":
        free = not any(key in keys for key in args[::2])
        keys.update(zip(args[::2], args[1::2]) if free else ())
        return int(free)
    if name == "RENAME":
        keys[args[1]] = keys.pop(args[0])
        return b"OK"
    if name == "APPEND":
        keys[args[0]] = keys.get(args[0], "") + args[1]
        return len(keys[args[0]])
    values = [keys.pop(key, None) if name in ("GETDEL", "DEL") else keys.get(key) for key in args]
    if name in ("GET", "GETDEL", "MGET"):
        values = [value and value.encode() for value in values]
        return values if name == "MGET" else values[0]
    return len(keys) if name == "DBSIZE" else sum(value is not None for value in values)


# Each pair is a command that waits and one that follows it, on shards that are otherwise idle.
WAITING = [(("SET", "a", "1"), ("MGET", "a", "c")), (("GET", "a"), ("MSET", "a", "2", "c", "2")), (("GETDEL", "a"), ("EXISTS", "a", "c")),
           (("APPEND", "a", "1"), ("DEL", "a", "c")), (("GETDEL", "a"), ("MSETNX", "a", "3", "c", "3")), (("GETDEL", "a"), ("DBSIZE",)),
           (("SET", "a", "4"), ("RENAME", "a", "c"))]


def outcomes(others, first, second):
    """Yields the replies and resulting keys for each position at which the other client's command may run."""
    for order in ((others, first, second), (first, others, second), (first, second, others)):
        keys = {}
        replies = {command: run(keys, *command) for command in order}
        yield replies[first], replies[second], {key: value.encode() for key, value in keys.items()}


@pytest.mark.parametrize("home, commands", crossing([0, 2], WAITING), ids=lambda value: value if isinstance(value, int) else value[0][0])
def test_a_command_over_several_shards_comes_behind_one_that_waits_for_a_key_of_it(homes, home, commands):
    """The client is connected to the key's shard, or to another one from which both commands arrive as messages."""
    names = {"a": key_on(0, SHARDS, "a"), "b": key_on(1, SHARDS, "b"), "c": key_on(3, SHARDS, "c"), "x": key_on(0, SHARDS, "x")}
    others, (first, second) = ("MSET", "x", "T", "a", "T", "b", "T"), commands
    for _ in range(2 if FULL else 1):
        homes[0].call("FLUSHALL")
        ask(homes[1], "DEBUG", "SLEEP", str(NAP))
        ask(homes[3], *[names.get(word, word) for word in others])  # This gets its lock on the shard of a, but not on that of b.
        homes[home].send(b"".join(encode([names.get(word, word) for word in command]) for command in (first, second)))
        replies = [to_python(parse(homes[home].read_raw())) for _ in range(2)]
        assert homes[3].read_raw() == b"+OK\r\n" and homes[1].read_raw() == b"+OK\r\n"
        found = dict(zip(names, homes[0].call("MGET", *names.values())))
        found = {key: value for key, value in found.items() if value is not None}
        assert (*replies, found) in list(outcomes(others, first, second))


@pytest.mark.parametrize("home", [0, 2])
def test_and_behind_one_that_waits_for_its_own_connection_alone(homes, home):
    """SET waits behind GET, which waits for an unrelated transaction."""
    a, b, c, d = key_on(0, SHARDS, "a"), key_on(1, SHARDS, "b"), key_on(3, SHARDS, "c"), key_on(0, SHARDS, "d")
    ask(homes[1], "DEBUG", "SLEEP", str(NAP))
    ask(homes[3], "MSET", a, "T", b, "T")
    homes[home].send(encode(["GET", a]) + encode(["SET", d, "1"]) + encode(["MGET", d, c]))
    assert [homes[home].read_raw() for _ in range(3)][1:] == [b"+OK\r\n", b"*2\r\n$1\r\n1\r\n$-1\r\n"]


def test_many_requests_that_wait_for_a_shard_are_all_answered():
    """More requests than a mailbox holds wait for a paused shard, and their other keys are on a running one."""
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        writers = [node.client() for _ in range(10 * SHARDS)]
        pairs = [(key_on(1, SHARDS, f"{n}-"), key_on(2, SHARDS, f"{n}-")) for n in range(200)]
        for c in writers:
            for pair in pairs[:5]:
                c.call("MGET", *pair)  # Small replies raise the number of requests that the connection may have in flight.
        ask(homes[2], "DEBUG", "SLEEP", "1.5")
        for c in writers:
            c.send(b"".join(encode(["MGET", *pair]) for pair in pairs))
        until_at_rest(node.pid)
        watch = Stopwatch(node.pid)
        for home in (0, 3):
            assert homes[home].call("SET", key_on(1, SHARDS, "beside"), "v") == b"OK"
        assert watch.seconds() < 0.6 and not has_reply(homes[2])
        for c in writers:
            assert [c.read_raw() for _ in pairs] == [b"*2\r\n$-1\r\n$-1\r\n"] * len(pairs)


@pytest.mark.parametrize("waits", [[["MSET", "a", 1, "b", 1]], [["WATCH", "a", "b"]], [["MULTI"], ["INCR", "a"], ["INCR", "b"], ["EXEC"]],
                                   [["EVAL", "return redis.call('incr', KEYS[2])", 2, "a", "b"]], [["BLMOVE", "a", "b", "LEFT", "LEFT", 0.01]]],
                         ids=lambda waits: waits[0][0])
def test_a_thread_serves_others_while_a_request_waits_for_a_shard(waits):
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        beside = second_of_home(node, homes)[0]
        names = {"a": key_on(1, SHARDS), "b": key_on(2, SHARDS)}
        ask(homes[2], "DEBUG", "SLEEP", NAP)
        homes[0].send(b"".join(encode([names.get(word, word) for word in command]) for command in waits))
        until_at_rest(node.pid)
        assert beside.call("SET", key_on(1, SHARDS, "beside"), "v") == b"OK" and not has_reply(homes[2])
        assert not [reply for _ in waits if (reply := homes[0].read_raw()).startswith(b"-")]


@pytest.mark.parametrize("held", ["of none", "long"])
@pytest.mark.parametrize("command", ["MGET", "RENAME"])
def test_a_key_without_a_name_is_not_taken_for_the_one_behind_it(homes, command, held):
    """An empty key takes no space in a message, so it starts where the next key does. A write to one of them waits meanwhile."""
    key, other = key_on(0, SHARDS, "long-name"), key_on(1, SHARDS)
    values = {"of none": b"1", "long": b"2"}
    homes[0].call("MSET", "", values["of none"], key, values["long"])
    ask(homes[1], "DEBUG", "SLEEP", str(NAP))
    homes[0].send(encode(["PING"]) + encode(["MSET", key if held == "long" else "", "new", other, "new"]))
    assert homes[0].read_raw() == b"+PONG\r\n"  # The connection's shard has now read both requests.
    until_at_rest(homes[0].pid)
    reply = homes[2].call(command, "", key)
    assert homes[0].read_raw() == b"+OK\r\n"
    if command == "MGET":
        assert reply in (list(values.values()), list({**values, held: b"new"}.values()))
        endings = [{**values, held: b"new"}]
    else:
        assert reply == b"OK"
        endings = [{"of none": None, "long": b"1", held: b"new"}, {"of none": None, "long": {**values, held: b"new"}["of none"]}]
    assert homes[1].read_raw() == b"+OK\r\n"
    for c in homes.values():
        assert [c.call("GET", ""), c.call("GET", key)] in [list(ending.values()) for ending in endings]


@pytest.mark.parametrize("home", [2, 3])
def test_a_watched_key_that_changes_while_exec_waits_for_another_script(homes, home):
    """The EXEC contains a script that must wait for another script. That one runs on another shard, and then takes the shard of the watched
    key."""
    watched, own = key_on(2, SHARDS, "watched"), key_on(2, SHARDS, "own")
    # The first write gives this script the right to take more shards. The script in the EXEC needs that right too, because its key is in
    # ARGV.
    script = "redis.call('incr', KEYS[1]) for i = 1, 30000000 do end redis.call('set', ARGV[1], 'changed') return redis.call('del', ARGV[2])"
    shown, wanted = 0, 2 if FULL else 1
    for late in range(20):
        homes[home].call("WATCH", watched)
        homes[home].pipeline([["MULTI"], ["EVAL", "return redis.call('incr', ARGV[1])", 1, own, own]])
        homes[0].send(encode(["EVAL", script, 1, key_on(0, SHARDS), watched, own]))
        let_pass(0.05 * (1 + late - shown), "the EXEC arrives while the script runs")
        replies = homes[home].call("EXEC"), homes[0].read_raw()
        assert replies in ((None, b":0\r\n"), ([1], b":1\r\n"))  # In the second case the script ran late, and saw the result of EXEC.
        assert homes[home].call("GET", own) is None
        shown += replies[0] is None
        if shown == wanted:
            break
    assert shown == wanted, "EXEC comes first: the test says nothing"


def busy(client, key, seconds):
    """Returns commands on a list that take about `seconds` of CPU time on this machine and build."""
    client.call("RPUSH", key, *[1] * 50_000)
    before, count = real_cpu_seconds(client), 0
    while (took := real_cpu_seconds(client) - before) < 0.03:
        count += len(client.pipeline([["LPOS", key, "none"]] * 10))
    return [["LPOS", key, "none"]] * int(count * seconds / took)


@pytest.mark.parametrize("asks", ["EXEC", "WATCH", "SCAN"])
def test_what_was_seen_of_a_transaction_has_happened_on_all_its_shards(asks):
    """One of the transaction's shards is paused, and another client's long EXEC competes for the other. A client that has seen one of its
    keys must also see the other."""
    nap = NAP / 2
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        late = second_of_home(node, homes)[3]
        a, a2, b = key_on(0, SHARDS, "a"), key_on(0, SHARDS, "other"), key_on(1, SHARDS, "b")
        long = busy(homes[0], key_on(0, SHARDS, "items"), 3 * nap)
        homes[3].pipeline([["MULTI"], *long])
        if asks == "EXEC":
            late.pipeline([["WATCH", a], ["MULTI"], ["SET", a2, "set"]])
        ask(homes[1], "DEBUG", "SLEEP", nap)
        ask(homes[2], "MSET", a, "new", b, "new")
        homes[3].send(encode(["EXEC"]))
        assert homes[1].read_raw() == b"+OK\r\n"
        until(lambda: homes[1].call("GET", b) == b"new")
        if asks == "EXEC":
            assert late.call("EXEC") is None
        elif asks == "WATCH":
            assert late.pipeline([["WATCH", a], ["MULTI"], ["SET", a2, "set"], ["EXEC"]])[-1] == [b"OK"]
        else:
            assert a.encode() in late.call("SCAN", "0", "COUNT", "1000")[1]  # The scan begins with shard 0.
        assert homes[2].read_raw() == b"+OK\r\n" and len(parse(homes[3].read_raw()).held) == len(long)


@pytest.mark.parametrize("thief", ["LMOVE", "EXEC"])
def test_who_has_everything_to_himself_takes_nothing_from_who_waits(thief):
    """The transaction's first command fills a key on which a client is blocked, and its second command would empty it again."""
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        waiter = second_of_home(node, homes)[0]
        source, key, target = key_on(1, SHARDS, "source"), key_on(2, SHARDS, "key"), key_on(3, SHARDS, "target")
        homes[1].call("RPUSH", source, "item")
        waiter.send(encode(["BLPOP", key, 0]))
        until(lambda: b"blocked_clients:1\r" in homes[0].call("INFO", "clients"))
        ask(homes[1], "DEBUG", "SLEEP", str(NAP))
        ask(homes[3], "MSET", key_on(0, SHARDS, "x"), "1", key_on(1, SHARDS, "y"), "1")  # This gets its lock on shard 0.
        take = ["LMOVE", key, target, "LEFT", "LEFT"]
        second = [take] if thief == "LMOVE" else [["MULTI"], take, ["EXEC"]]
        homes[0].send(b"".join(encode(command) for command in [["LMOVE", source, key, "LEFT", "LEFT"], *second]))
        assert homes[0].read_raw() == b"$4\r\nitem\r\n"
        assert [homes[0].read_raw() for _ in second][-1] in (b"$-1\r\n", b"*1\r\n$-1\r\n")
        assert to_python(parse(waiter.read_raw())) == [key.encode(), b"item"]
        assert homes[1].read_raw() == b"+OK\r\n" and homes[3].read_raw() == b"+OK\r\n"


def test_an_element_is_kept_for_a_move_that_waits_for_its_target():
    """A DEL of the move's target waits for another shard. It must run entirely before or after the move."""
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        waiter = second_of_home(node, homes)[3]
        source, target = key_on(0, SHARDS, "source"), key_on(0, SHARDS, "target")
        waiter.send(encode(["BLMOVE", source, target, "LEFT", "LEFT", 0]))
        until(lambda: b"blocked_clients:1\r" in homes[0].call("INFO", "clients"))
        ask(homes[1], "DEBUG", "SLEEP", str(NAP))
        ask(homes[2], "DEL", target, key_on(1, SHARDS))
        homes[0].send(encode(["DEBUG", "SLEEP", str(2 * NAP)]) + encode(["RPUSH", source, "item"]) + encode(["LPOP", source]))
        assert [homes[0].read_raw() for _ in range(3)] == [b"+OK\r\n", b":1\r\n", b"$-1\r\n"]
        assert waiter.read_raw() == b"$4\r\nitem\r\n" and homes[1].read_raw() == b"+OK\r\n"
        assert (homes[2].read_raw(), homes[0].call("LRANGE", target, 0, -1)) in ((b":0\r\n", [b"item"]), (b":1\r\n", []))


def repeat(stop, c, commands):
    """Starts a thread that repeats the commands until `stop` is set."""
    def run():
        while not stop.is_set():
            c.pipeline(commands)

    thread = threading.Thread(target=run)
    thread.start()
    return thread


def calls(client, command):
    found = client.call("INFO", "commandstats").split(b"cmdstat_%s:calls=" % command)
    return int(found[1].split(b",")[0]) if len(found) > 1 else 0


def passed_while_he_waits(how):
    """Returns how many commands of other clients run while one client waits for exclusive access to all shards."""
    with start_moon(shards=2, args=(*DEBUG, "--shard-lending", "no")) as node:
        pair, stop, rounds = Pair(node), threading.Event(), 8 if FULL else 3
        watcher, items = pair.on(1), "{%s}" % pair.b
        watcher.call("RPUSH", items, *range(5000))
        askers = [pair.on(0) for _ in range(rounds)]
        for c in askers:
            if how == "EXEC":
                c.pipeline([["MULTI"], ["RENAME", pair.a2, pair.b2], ["RENAME", pair.b2, pair.a2]])
        watcher.call("SET", pair.a2, "v")
        readers = [pair.on(0) for _ in range(8)]
        threads = [repeat(stop, pair.on(1), [["MSET", pair.a, "1", pair.b, "1"]]) for _ in range(4)]
        threads += [repeat(stop, c, [["LPOS", items, "none"]] * 400) for c in readers]
        try:
            before = until(lambda: (count := calls(watcher, b"lpos")) > 400 and count)
            for n, c in enumerate(askers):
                c.send(encode(["EXEC"] if how == "EXEC" else ["RENAME", *((pair.a2, pair.b2), (pair.b2, pair.a2))[n % 2]]))
                assert c.read_raw().endswith(b"+OK\r\n")
            spent = calls(watcher, b"lpos") - before
        finally:
            stop.set()
            for thread in threads:
                thread.join(60)
        return spent / rounds


@pytest.mark.parametrize("how", ("RENAME", "EXEC"))
def test_who_has_everything_to_himself_needs_no_room(how):
    """The mailbox to the other shard is always full of commands that wait for this transaction, and some request is always in flight. A
    full mailbox holds about 1,600, and one round trip must be enough. More get through if the test sends its next command late."""
    assert any(passed_while_he_waits(how) < 3000 for _ in range(3))


def test_who_waits_for_everything_to_himself_is_not_forgotten_behind_others():
    """The transaction's shard has so many ready connections that each runs only once in several iterations, and some request is always in
    flight."""
    with start_moon(shards=2, args=(*DEBUG, "--shard-lending", "no")) as node:
        pair = Pair(node)
        renamer, writers, sleepers = pair.on(0), [pair.on(1) for _ in range(4)], [pair.on(0) for _ in range(6)]
        stop = threading.Event()
        renamer.call("SET", pair.a2, "v")
        naps = 1500
        for c in sleepers:
            c.socket.settimeout(60)
            c.send(encode(["DEBUG", "SLEEP", "0.001"]) * naps)
        threads = [repeat(stop, c, [["MSET", pair.a, "1", pair.b, "1"]]) for c in writers]
        let_pass(0.3, "the load runs")
        renamer.send(encode(["RENAME", pair.a2, pair.b2]))
        assert renamer.read_raw() == b"+OK\r\n"
        left = sum(not has_reply(c) or len(c.socket.recv(1 << 20, socket.MSG_PEEK)) < naps * 5 for c in sleepers)
        stop.set()
        assert left == len(sleepers), "when the others were through"
        for thread in threads:
            thread.join(60)


@pytest.mark.parametrize("io, fsync", usually(("epoll", "everysec"), of=crossing(IOS, ["everysec", "no"])))
def test_exec_on_one_shard_with_a_watched_key_of_another_outlives_a_kill(tmp_path, io, fsync):
    """The EXEC runs while the other shard is paused at the start of an iteration, which then takes a long time."""
    options = {"shards": 2, "io": io, "folder": str(tmp_path), "appendonly": "yes", "args": (*DEBUG, "--appendfsync", fsync)}
    with start_moon(**options) as node:
        pair = Pair(node)
        near, first, second = pair.on(0), pair.on(1), pair.on(1)
        near.call("WATCH", pair.a)
        near.pipeline([["MULTI"], ["SET", pair.b, "kept"]])
        ask(first, "DEBUG", "SLEEP", str(NAP))
        second.send(encode(["DEBUG", "SLEEP", "5"]))
        near.send(encode(["EXEC"]))
        assert near.read_raw() == b"*1\r\n+OK\r\n"
        node.kill()
    with start_moon(**options) as node, node.client() as c:
        assert c.call("GET", pair.b) == b"kept"


class LazyReaders:
    """Clients with about 300 KB of unread replies. Further replies are produced for them but not sent."""

    def __init__(self, node, keys, count):
        self.node, self.monitor, self.sockets = node, node.client(), []
        for key in keys:
            self.monitor.call("SET", "{%s}" % key, b"x" * 300_000)
        self.monitor.call("SET", "filling", b"x" * 100_000)
        for _ in range(count):
            self.sockets.append(self.one())

    def unsent(self, s):
        address = b" addr=127.0.0.1:%d " % s.getsockname()[1]
        for line in self.monitor.call("CLIENT", "LIST").split(b"\n"):
            if address in line:
                return int(line.split(b" omem=")[1].split(b" ")[0])
        return 0

    def one(self):
        s = socket.socket()
        s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        s.connect(("127.0.0.1", self.node.port))
        while self.unsent(s) < 290_000:
            s.sendall(encode(["GET", "filling"]))
            let_pass(0.003, "paces the load")
        return s

    def close(self):
        for s in self.sockets:
            s.close()


def until_all_go_on(counters):
    before = list(counters)
    until(lambda: all(b >= a + 3 for a, b in zip(before, counters)), pause=0.02)


@pytest.mark.parametrize("shards", usually(4, of=[2, 4]))
@pytest.mark.heavy
def test_readers_that_do_not_read_stop_no_transaction_of_others(shards):
    """Transactions that are often refused take turns. The turn of a client that reads no replies is not waited for, and a client that
    leaves before its turn does not advance the next one."""
    with start_moon(shards=shards) as node:
        keys = [key_on(s, shards) for s in range(shards)]
        mset = ["MSET", *[word for key in keys for word in (key, "v")]]
        lazy = LazyReaders(node, keys, 24)
        stopped, done = threading.Event(), [0] * 8

        def write(number):
            with node.client() as c:
                while not stopped.is_set():
                    c.pipeline([mset] * 8)
                    done[number] += 1

        writers = [threading.Thread(target=write, args=(n,)) for n in range(len(done))]
        for t in writers:
            t.start()
        try:
            until_all_go_on(done)
            for s in lazy.sockets:
                s.sendall(encode(mset) + b"".join(encode(["GET", "{%s}" % key]) * 20 for key in keys))
            let_pass(1 if FULL else 0.3, "the load runs")
            until_all_go_on(done)
            lazy.close()
            until_all_go_on(done)
        finally:
            stopped.set()
        for t in writers:
            t.join()


def test_select_inside_exec_needs_no_room_in_the_mailboxes_of_others():
    """EXEC waits on shard 1 for a transaction that shard 2 holds up. Meanwhile other requests fill the mailbox from shard 0 to shard 1."""
    gets = 4000  # This is more than twice what may be in flight.
    with start_moon(shards=SHARDS, args=(*DEBUG, "--shard-lending", "no")) as node:
        homes = by_home(node)
        asking = [node.client() for _ in range(2 * SHARDS)]  # Some of these connections are served by shard 0.
        key, held = key_on(1, SHARDS), key_on(2, SHARDS)
        homes[0].call("SET", held, "v")
        homes[0].pipeline([["MULTI"], ["SELECT", "3"], ["SET", key, "in 3"], ["CLIENT", "NO-TOUCH", "on"]])
        ask(homes[2], "DEBUG", "SLEEP", str(NAP / 2))
        ask(homes[1], "MSET", key, "v", held, "v")
        ask(homes[0], "EXEC")
        for c in asking:
            c.send(encode(["GET", held]) * gets)
        assert homes[0].read_raw() == b"*3\r\n" + b"+OK\r\n" * 3
        assert homes[0].call("GET", key) == b"in 3"
        for c in asking:
            assert [c.read_raw() for _ in range(gets)] == [b"$1\r\nv\r\n"] * gets


# ---- Commands that do not declare their keys

def test_a_script_that_names_no_key_comes_behind_all_that_its_connection_sent(pair):
    c = pair.on(0)
    c.call("CONFIG", "SET", "shard-lending", "no")
    get, set_ = (f"return redis.call('{what}', ARGV[1], unpack(ARGV, 2))" for what in ("get", "set"))
    pair.stop(1)
    assert c.pipeline([["SET", pair.b, "old"], ["EVAL", get, 0, pair.b]]) == [b"OK", b"old"]
    pair.stop(1)
    assert c.pipeline([["MGET", pair.a, pair.b], ["EVAL", set_, 0, pair.b, "new"], ["GET", pair.b]]) == [[None, b"old"], b"OK", b"new"]


def test_randomkey_knows_the_keys_that_its_connection_made(pair):
    c = pair.on(0)
    c.call("CONFIG", "SET", "shard-lending", "no")
    pair.stop(1)
    assert c.pipeline([["SET", pair.b, "v"], ["RANDOMKEY"]]) == [b"OK", pair.b.encode()]
    pair.stop(1)
    replies = c.pipeline([["DEL", pair.b], ["SET", pair.a, "v"], *[["RANDOMKEY"]] * 8])
    assert replies == [1, b"OK", *[pair.a.encode()] * 8]


def test_randomkey_looks_past_a_shard_whose_keys_have_expired(pair):
    c = pair.on(0)
    c.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    c.call("SET", pair.a, "v")
    for wrap in (lambda words: [words], lambda words: [["MULTI"], words, ["EXEC"]]):
        c.pipeline([["SET", f"{{{pair.b}}}{i}", "v", "PX", 1] for i in range(200)])
        let_pass(0.01, "the keys expire")
        assert c.pipeline(wrap(["RANDOMKEY"]))[-1] in (pair.a.encode(), [pair.a.encode()])
        assert c.call("DBSIZE") == 1
    c.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)


def test_randomkey_weighs_the_shards_by_their_keys(pair):
    c = pair.on(0)
    c.pipeline([["SET", pair.a, "v"], *[["SET", f"{{{pair.b}}}{i}", "v"] for i in range(9)]])
    assert 100 < c.pipeline([["RANDOMKEY"]] * 2000).count(pair.a.encode()) < 320
