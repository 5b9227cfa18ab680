"""Kills the node while one WAL has its part of a transaction and another does not. The transaction and everything after it must be dropped,
no client may have seen any of it, and it must stay dropped however often the node is killed again."""
import contextlib
import select

import pytest

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.pair import DEBUG, Pair, has_reply
from moonlib.planted import fixture_plant  # noqa: F401 (fixture)
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.slots import key_on
from moonlib.together import let_pass, of_threads, until, until_at_rest

POLICIES = ("always", "everysec")
BY_MESSAGE = (*DEBUG, "--shard-lending", "no")
SOON = 0.2


def until_one_stands(node):
    """Waits until one of the node's threads is blocked in DEBUG SLEEP, or in a call that the faulty disk stalls."""
    until(lambda: any("nanosleep" in where for where, in of_threads(node.pid, "wchan").values()))


@contextlib.contextmanager
def started_again(f, shards):
    f.shards = shards
    node = f.start()
    try:
        with node.client() as c:
            yield c
    finally:
        node.kill()


def logs_with(f, word):
    """Returns the numbers of the WALs that contain `word` near the start of a file."""
    def holds(path):
        with path.open("rb") as file:
            return word in file.read(1 << 20)

    return [log for log in range(f.shards) if any(map(holds, f.folder.rglob(f"log-*-{log:02d}-*")))]


def until_logs_have(f, word, logs):
    until(lambda: logs_with(f, word) == logs, pause=0.01)


def leave_half(f, soon=SOON):
    """Leaves half a transaction in the WAL. It then sends a write and a read of that write, and returns for each whether a reply came
    within `soon`, although a crash could still drop the write."""
    pair = Pair(f.node)
    writer, behind, reader = pair.on(1), pair.on(0), pair.on(0)  # A thread writes its own shard's WAL last, so connect the writer to shard 1.
    assert writer.call("MSET", pair.a, "old", pair.b, "old") == b"OK"
    # Under `everysec` the shard's own thread makes the write calls, so "stall" blocks that thread too.
    f.tell("hang" if "always" in f.args else "stall", log=1)
    writer.send(encode(["MSET", pair.a, "new", pair.b, "new"]))
    until_logs_have(f, b"new", [0])
    behind.send(encode(["SET", pair.a2, "behind"]))
    reader.send(encode(["GET", pair.a]))
    told = has_reply(behind, soon), has_reply(reader, SOON)
    assert not has_reply(writer), "a transaction was acknowledged that lacks a part"
    f.node.kill()
    f.heal()
    pair.close()
    return pair, told


def half_is_dropped_for_good(f, soon=SOON):
    pair, (wrote, read) = leave_half(f, soon)
    with started_again(f, 2) as c:
        seen = c.call("MGET", pair.a, pair.b)
        assert seen[0] == seen[1], f"half a transaction: {seen}"
        assert not wrote or c.call("GET", pair.a2) == b"behind", "an acknowledged write is missing"
        assert not read or seen[0] == b"new", "a read showed what was dropped"
        assert seen[0] == b"old" and not wrote and not read, "nothing was half: the test says nothing"
        assert c.call("SET", pair.a2, "kept") == b"OK"
        assert c.call("MSET", pair.a, "1", pair.b, "1") == b"OK"
    for shards in (2, 3, 1):
        with started_again(f, shards) as c:
            seen = c.call("MGET", pair.a, pair.b, pair.a2)
            assert seen == [b"1", b"1", b"kept"], f"acknowledged between two crashes, and not there: {seen}"


@pytest.mark.parametrize("fsync", POLICIES)
def test_half_a_transaction_is_dropped_for_good(faulty, fsync):
    half_is_dropped_for_good(faulty(2, fsync, BY_MESSAGE))


@pytest.mark.parametrize("fsync", POLICIES)
def test_what_was_dropped_does_not_come_back(faulty, fsync):
    """Nothing is written between the crashes."""
    f = faulty(2, fsync, BY_MESSAGE)
    pair, _ = leave_half(f)
    for shards in (2, 2, 4, 2):
        with started_again(f, shards) as c:
            assert c.call("MGET", pair.a, pair.b, pair.a2) == [b"old", b"old", None]


@pytest.mark.parametrize("mistake, says, soon", [("own-wal-only", "an acknowledged write is missing", 60),
                                                 ("keep-halves", "half a transaction", SOON),
                                                 ("same-generation", "acknowledged between two crashes", SOON)])
def test_a_planted_mistake_is_found(plant, faulty, mistake, says, soon):
    plant(mistake)
    with pytest.raises(AssertionError, match=says):
        half_is_dropped_for_good(faulty(2, "always", BY_MESSAGE), soon)


def tells_nothing_of_a_half(f, log, soon=SOON):
    """Checks that no read reveals half a transaction. Each read combines a key whose part is in the WAL with a key of an uninvolved shard,
    and comes from clients on every shard."""
    a, b, c = (key_on(shard, 3, prefix) for shard, prefix in enumerate("abc"))
    writer = f.node.client()
    assert writer.call("MSET", a, "old", b, "old", c, "quiet") == b"OK"
    f.tell("hang", log=log)
    writer.send(encode(["MSET", a, "new", b, "new"]))
    until_logs_have(f, b"new", [1 - log])
    reads = [(["MGET", a, c], [b"new", b"quiet"]), (["MGET", c, b], [b"quiet", b"new"]), (["EXISTS", a, b, c, "none"], 3)]
    readers = [(f.node.client(), *read) for read in reads for _ in range(3)]
    for reader, command, _ in readers:
        reader.send(encode(command))
    select.select([reader.socket for reader, _, _ in readers], [], [], soon)
    told = [command for reader, command, _ in readers if has_reply(reader)]
    f.heal()
    assert not told, f"told of a half: {told}"
    assert writer.read_raw() == b"+OK\r\n"
    for reader, command, reply in readers:
        assert to_python(parse(reader.read_raw())) == reply, command


@pytest.mark.parametrize("log", [0, 1])
def test_reads_over_several_shards_tell_nothing_of_a_half(faulty, log):
    tells_nothing_of_a_half(faulty(3, "always", BY_MESSAGE), log)


def test_a_planted_mistake_is_found_by_reads(plant, faulty):
    plant("own-wal-only")
    with pytest.raises(AssertionError, match="told of a half"):
        tells_nothing_of_a_half(faulty(3, "always", BY_MESSAGE), 1, soon=60)


# ---- One thread that runs and writes all parts while the other shards sleep

def stands_between(f, pair, writer, log, new):
    """Tries to block one thread between writing the two WALs of a transaction. Returns False if the other shard was awake and ran its own
    part."""
    assert writer.call("MSET", pair.a, "old", pair.b, "old") == b"OK"
    until_at_rest(f.node.pid)
    f.tell("stall", log=log)
    writer.send(encode(["MSET", pair.a, new, pair.b, new]))
    if log == 0:
        until_logs_have(f, new, [1])
    until_one_stands(f.node)
    let_pass(SOON, "the other WAL may get its half")
    if logs_with(f, new) == ([1] if log == 0 else []):
        return True
    f.heal()
    assert writer.read_raw() == b"+OK\r\n"
    return False


@pytest.mark.parametrize("log", [0, 1])
def test_a_thread_that_is_killed_between_two_logs(faulty, log):
    """The other shard's WAL is written first. No other thread can read the changes while this one holds that shard's token."""
    f = faulty(2, "everysec", DEBUG)
    pair = Pair(f.node)
    writer, readers = pair.on(0), [pair.on(0), pair.on(1)]
    assert any(stands_between(f, pair, writer, log, b"new%d" % i) for i in range(10)), "the other shard never sleeps"
    for reader, key in zip(readers, (pair.a, pair.b)):
        reader.send(encode(["GET", key]))
    let_pass(SOON, "no reply may come")
    assert not any(map(has_reply, [writer, *readers]))
    f.node.kill()
    f.heal()
    pair.close()
    for shards in (2, 1):
        with started_again(f, shards) as c:
            assert c.call("MGET", pair.a, pair.b) == [b"old", b"old"]


@pytest.mark.parametrize("log", [0, 1])
def test_one_of_two_logs_cannot_be_written(faulty, log):
    f = faulty(2, "everysec", DEBUG)
    pair = Pair(f.node)
    writer, reader = pair.on(0), pair.on(1)
    assert writer.call("MSET", pair.a, "old", pair.b, "old") == b"OK"
    assert writer.call("WAITAOF", 1, 0, 0) == [1, 0]  # Wait for the fsync, because a late one could hit the injected fault first.
    until_at_rest(f.node.pid)
    f.tell("fail", log=log)
    with pytest.raises(ReplyError, match="IOERR .* outcome is unknown"):
        writer.call("MSET", pair.a, "new", pair.b, "new")
    assert reader.call("MGET", pair.a, pair.b) == [b"new", b"new"]  # Memory is ahead of the disk.
    for c in (writer, reader):
        with pytest.raises(ReplyError, match="MISCONF"):
            c.call("MSET", pair.a, "newer", pair.b, "newer")
    f.node.kill()
    f.heal()
    pair.close()
    with started_again(f, 2) as c:
        assert c.call("MGET", pair.a, pair.b) == [b"old", b"old"]
        assert c.call("MSET", pair.a, "1", pair.b, "1") == b"OK"
