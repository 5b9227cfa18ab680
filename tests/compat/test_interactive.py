"""Random commands of all families must reply the same inside TXN as outside, and the commit must leave the same data."""
from generators import FAMILIES, draw_sequence
from moonlib.contents import contents
from moonlib.psync import assert_same
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.setups import FULL

DATA = [name for family, names in FAMILIES.items() for name in names if family not in ("server", "pubsub", "search", "functions")]
BY_CHANCE = {"SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "RANDOMKEY", "SELECT"}
# The replies of these commands depend on the clock or on the order of a hash table.
NOT_COMPARED = {"TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "SCAN", "HSCAN", "SSCAN", "ZSCAN", "XINFO", "XPENDING", "OBJECT", "DUMP", "SORT", "SORT_RO"}


def plain(reply):
    return sorted(map(plain, reply), key=repr) if isinstance(reply, list) else repr(reply)


def timeless(client):
    return {name: entry["value"]["entries"] if entry["type"] == "stream" else None if str(entry["value"]).startswith("HYLL") else entry["value"]
            for name, entry in contents(client, 1).items() if isinstance(entry, dict)}


def test_inside_as_outside():
    with start_moon(shards=3) as one, start_moon() as other:
        inside, outside = one.client(), other.client()
        committed = 0
        for seed in range(20 if FULL else 1):
            drawn = [words for words in draw_sequence(seed, 900, DATA, BY_CHANCE) if not (words[0].upper() == "SORT" and len(words) > 3)]
            for at in range(0, len(drawn), 3):
                some = drawn[at:at + 3]
                _, *replies, outcome = inside.pipeline([("TXN", "BEGIN"), *some, ("TXN", "COMMIT")])
                if outcome != b"OK":
                    assert str(outcome).startswith("EXECABORT") and any(isinstance(reply, ReplyError) for reply in replies), (some, outcome)
                    continue
                committed += 1
                for words, got, wanted in zip(some, replies, outside.pipeline(some), strict=True):
                    assert words[0].upper() in NOT_COMPARED or plain(got) == plain(wanted), (seed, some)
            assert_same(timeless(outside), timeless(inside), f"seed {seed}")
        assert committed > 50
