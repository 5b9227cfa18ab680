"""Generators for the sorted-set commands."""
import copy
import re

from compare import Change, KnownDifference, known, same_tree
from draw import scan_cursor, scan_options, timeout
from moonlib.reference import reference_has_fault
from moonlib.resp import parse
from pair import drawn_from, elements, is_positive, pairs_drawn, scan_of, shapes_differ


def zadd_options(d):
    return d.some(["NX"], ["XX"], ["GT"], ["LT"], ["CH"], probability=0.12)


def many_scored(d):
    return [word for member in d.many_different(lambda: f"m{d.below(400)}", 300) for word in (d.below(50), member)]


def score_bound(d):
    if d.chance(0.03):
        return [d.one("(abc", "((1", "(", "")]
    return d.maybe(0.3, "(") + [d.one("-inf", "+inf", d.score(), d.below(20), d.below(20) - 10)]


def bound(d):
    text = "".join(str(part) for part in score_bound(d))
    return text.replace(" 1", "1") if reference_has_fault("indented-bound") else text


def lex_key(d, tagged=False):
    """Draws the key of a set whose members all have the score 0, since a range by name is undefined for other sets. Only these keys have
    the letter y, and no command that sets scores draws them. Sometimes it draws a string key with the letter i, because keys with other
    letters can come to hold any type through copies and renames."""
    return d.exactly("y" if d.chance(0.9) else "i", tagged)


def lex_bound(d):
    word = d.member()
    if isinstance(word, bytes):
        word = "c"
    return d.one("-", "+", "[" + word, "(" + word, "[", "(") if d.chance(0.95) else d.one("", "abc", "++", word)


def limit(d, probability=0.35):
    return d.maybe(probability, "LIMIT", (lambda: str(d.index()).lstrip("-")) if reference_has_fault("negative-offset") else d.index, d.index)


def zrange_body(d):
    form = d.below(3)
    if form == 0:
        return [d.index(), d.index(), *d.some(["REV"], ["WITHSCORES"], probability=0.4), *limit(d, 0.05)]
    if form == 1:
        return [bound(d), bound(d), "BYSCORE", *d.some(["REV"], ["WITHSCORES"], probability=0.4), *limit(d)]
    return d.one([0, -1], ["-inf", "+inf", "BYSCORE"], ["+inf", "-inf", "BYSCORE", "REV"])


def lex_body(d):
    if d.chance(0.2):
        return d.one(["-", "+", "BYLEX"], ["+", "-", "REV", "BYLEX"])
    return [lex_bound(d), lex_bound(d), "BYLEX", *d.some(["REV"], ["WITHSCORES"]), *limit(d)]


def combine_options(d, keys, store=False):
    words = []
    if d.chance(0.4):
        words += ["WEIGHTS", *[d.score() for _ in range(len(keys) - 1 + (d.below(3) - 1 if d.chance(0.1) else 0))]]
    if d.chance(0.4):
        words += ["AGGREGATE", d.one("SUM", "MIN", "MAX", "min", "AVG")]
    if not store or d.chance(0.03):
        words += d.maybe(0.4, "WITHSCORES")
    return words


def combine(d, store=False):
    keys = d.counted_keys(d.one("z", "z", "zt", "t"), most=4)
    return [*d.maybe(1.0 if store else 0.0, lambda: d.key("z")), *keys, *combine_options(d, keys, store)]


GENERATORS = {
    "BZMPOP": [lambda d: [timeout(d), *d.counted_keys("z", tagged=True), d.one("MIN", "MAX", "MID"), *d.maybe(0.4, "COUNT", d.count)]],
    "BZPOPMAX": [lambda d: [*d.keys("z", tagged=True), timeout(d)]],
    "BZPOPMIN": [lambda d: [*d.keys("z", tagged=True), timeout(d)]],
    "ZADD": [lambda d: [d.key("z"), *zadd_options(d), *d.several(lambda: [d.score(), d.member()])],
             lambda d: [d.key("z"), *d.several(lambda: [d.score(), d.member()])],
             lambda d: [d.exactly("y"), *d.several(lambda: [0, d.member()], 2, 6)],
             lambda d: [d.key("z"), *zadd_options(d), "INCR", d.score(), d.member(), *d.maybe(0.1, "1", "x")],
             lambda d: [d.key("z"), *(many_scored(d) if d.chance(0.2) else [d.score(), d.member()])]],
    "ZCARD": [lambda d: [d.key("z")]],
    "ZCOUNT": [lambda d: [d.key("z"), bound(d), bound(d)]],
    "ZDIFF": [lambda d: [*d.counted_keys(d.one("z", "zt"), most=5), *d.maybe(0.4, "WITHSCORES")]],
    "ZDIFFSTORE": [lambda d: [d.key("z"), *d.counted_keys(d.one("z", "zt"), most=5), *d.maybe(0.03, "WITHSCORES")]],
    "ZINCRBY": [lambda d: [d.key("z"), d.score(), d.member()]],
    "ZINTER": [combine],
    "ZINTERCARD": [lambda d: [*d.counted_keys(d.one("z", "zt")), *d.maybe(0.4, "LIMIT", d.count), *d.maybe(0.03, "WITHSCORES")]],
    "ZINTERSTORE": [lambda d: combine(d, store=True)],
    "ZLEXCOUNT": [lambda d: [lex_key(d), lex_bound(d), lex_bound(d)]],
    "ZMPOP": [lambda d: [*d.counted_keys("z"), d.one("MIN", "MAX", "MID"), *d.maybe(0.4, "COUNT", d.count)]],
    "ZMSCORE": [lambda d: [d.key("z"), *d.several(d.member)]],
    "ZPOPMAX": [lambda d: [d.key("z"), *d.maybe(0.5, d.count)]],
    "ZPOPMIN": [lambda d: [d.key("z"), *d.maybe(0.5, d.count)]],
    "ZRANDMEMBER": [lambda d: [d.key("z"), *d.maybe(0.8, d.signed_count), *d.maybe(0.3, "WITHSCORES")]],
    "ZRANGE": [lambda d: [d.key("z"), *zrange_body(d)], lambda d: [d.key("z"), 0, -1, "WITHSCORES"],
               lambda d: [lex_key(d), *lex_body(d)]],
    "ZRANGEBYLEX": [lambda d: [lex_key(d), lex_bound(d), lex_bound(d), *limit(d)]],
    "ZRANGEBYSCORE": [lambda d: [d.key("z"), bound(d), bound(d), *d.maybe(0.4, "WITHSCORES"), *limit(d)]],
    "ZRANGESTORE": [lambda d: [d.key("z"), d.key("z"), *zrange_body(d)],
                    lambda d: [d.key("z"), lex_key(d), *lex_body(d)]],
    "ZRANK": [lambda d: [d.key("z"), d.member()]],
    "ZREM": [lambda d: [d.key("z"), *d.several(d.member, 1, 3)]],
    "ZREMRANGEBYLEX": [lambda d: [lex_key(d), lex_bound(d), lex_bound(d)]],
    "ZREMRANGEBYRANK": [lambda d: [d.key("z"), d.index(), d.index()]],
    "ZREMRANGEBYSCORE": [lambda d: [d.key("z"), bound(d), bound(d)]],
    "ZREVRANGE": [lambda d: [d.key("z"), d.index(), d.index(), *d.maybe(0.4, "WITHSCORES")]],
    "ZREVRANGEBYLEX": [lambda d: [lex_key(d), lex_bound(d), lex_bound(d), *limit(d)]],
    "ZREVRANGEBYSCORE": [lambda d: [d.key("z"), bound(d), bound(d), *d.maybe(0.4, "WITHSCORES"), *limit(d)]],
    "ZREVRANK": [lambda d: [d.key("z"), d.member()]],
    "ZSCAN": [lambda d: [d.key("z"), scan_cursor(d), *scan_options(d)]],
    "ZSCORE": [lambda d: [d.key("z"), d.member()]],
    "ZUNION": [combine],
    "ZUNIONSTORE": [lambda d: combine(d, store=True)],
}

WEIGHTS = {
    "ZADD": 14, "ZUNIONSTORE": 1.5, "ZRANGE": 3, "ZPOPMIN": 0.4, "ZPOPMAX": 0.4, "ZMPOP": 0.4, "ZREM": 0.6,
    "ZREMRANGEBYLEX": 0.3, "ZREMRANGEBYRANK": 0.3, "ZREMRANGEBYSCORE": 0.3, "ZDIFFSTORE": 0.4, "ZINTERSTORE": 0.4,
    "ZRANGESTORE": 0.6, "BZMPOP": 0.15, "BZPOPMAX": 0.15, "BZPOPMIN": 0.15,
}

BLOCKING = {"BZMPOP", "BZPOPMAX", "BZPOPMIN"}


def check_zrandmember(pair, command, oracle_raw, moon_raw):
    oracle, moon = parse(oracle_raw), parse(moon_raw)
    why = shapes_differ(oracle, moon)
    if why or oracle.is_error or oracle.held is None:
        return why
    stored = scores(pair.o.call_node("ZRANGE", command[1], 0, -1, "WITHSCORES"))
    if len(command) < 4:
        return drawn_from([node.held for node in elements(moon)], stored, is_positive(command, 2))
    drawn = [(member.held, float(score.held)) for member, score in pairs_drawn(moon)]
    if any(stored.get(member) != score for member, score in drawn):
        return "a member with another score"
    return drawn_from([member for member, _ in drawn], stored, is_positive(command, 2))


def scores(node):
    return {member.held: float(score.held) for member, score in pairs_drawn(node)}


ALONE = {"ZRANDMEMBER": check_zrandmember, "ZSCAN": scan_of("scores")}

# In Redis 7.0 an extra argument is an arity error, which aborts a transaction. Since 7.2 that argument may be WITHSCORE.
NOT_NESTED = {"ZRANK", "ZREVRANK"}

NUMBER = re.compile(rb"-?(\d+(\.\d+)?(e[+-]?\d+)?|inf|nan)\Z")


def digits(number):
    """Returns the number of significant digits in a number's text."""
    return len(number.split(b"e")[0].replace(b".", b"").strip(b"-0"))


def is_score_text(oracle, moon):
    """Returns whether both texts are the same double. The reference prints 17 digits, while Moon prints the fewest possible, and integers
    in full."""
    if oracle.kind != moon.kind or oracle.kind not in "$,":
        return False
    if not isinstance(oracle.held, bytes) or not isinstance(moon.held, bytes):
        return False
    if not NUMBER.match(oracle.held) or not NUMBER.match(moon.held):
        return False
    value = float(oracle.held)
    in_full = abs(value) < 2**62 and value == int(value) and moon.held == b"%d" % int(value)
    return value == float(moon.held) and b"%.17g" % value == oracle.held and (in_full or digits(moon.held) <= digits(oracle.held))


def leaves(node):
    return [leaf for child in node.held for leaf in leaves(child)] if node.is_aggregate else [node]


def with_scores_at(places):
    """Returns a comparison for replies that have their scores in this slice of their leaves."""
    def same(oracle, moon):
        moon = copy.deepcopy(moon)
        for theirs, ours in zip(leaves(oracle)[places], leaves(moon)[places]):
            if known("score", theirs, ours):
                ours.held = theirs.held
        return same_tree(oracle, moon)
    return same


EVERY_LEAF, AFTER_EACH_MEMBER = slice(None), slice(None, 0, -2)  # Count from the end, because a key may come first.
RULES = {
    **dict.fromkeys(["ZADD", "ZINCRBY", "ZMSCORE", "ZSCORE"], with_scores_at(EVERY_LEAF)),
    **dict.fromkeys([*BLOCKING, "ZMPOP", "ZPOPMAX", "ZPOPMIN", "ZRANK", "ZREVRANK", *(f"{name} WITHSCORES" for name in GENERATORS)],
                    with_scores_at(AFTER_EACH_MEMBER)),
}

DIFFERENCES = [
    KnownDifference("sign-of-zero", "both keep a score of -0 only in a large set, and a result may have been small on its way",
                    lambda fact, oracle, moon: fact == "score" and oracle.kind == moon.kind and oracle.kind in "$," and
                    {oracle.held, moon.held} == {b"0", b"-0"}, is_new=True),
    Change("score-digits",
           lambda fact, oracle, moon: fact == "leaf" and is_score_text(oracle, moon)),
    Change("rank-withscore",
           lambda fact, oracle, moon: fact == "leaf" and moon.held == b"ERR syntax error" and
           oracle.held in (b"ERR wrong number of arguments for 'zrank' command", b"ERR wrong number of arguments for 'zrevrank' command")),
]
