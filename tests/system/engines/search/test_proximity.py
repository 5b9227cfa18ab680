"""SLOP, INORDER and INFIELDS apply to every kind of term. A model checks random queries by trying all positions."""
import itertools
import random

import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon

WORDS = ["red", "reed", "rest", "blue", "blur", "green"]
WIDE = [f"w{i}" for i in range(400)]  # These are more words than a pattern evaluates individually.


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client() as client:
        client.call("FLUSHALL")
        client.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "u", "TEXT", "g", "TAG", "n", "NUMERIC")
        yield client


def fill(c, *texts):
    c.pipeline([("HSET", i, "g", "x", "n", i, *itertools.chain(*zip("tu", text.split("/"), strict=False))) for i, text in enumerate(texts)])


def found(c, query, options=""):
    keys = sorted(map(int, c.call("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", 0, 20000, *options.split())[1:]))
    rows = c.call("FT.AGGREGATE", "i", query, *options.split(), "LOAD", 1, "@__key", "ADDSCORES")[1:]
    assert sorted(int(row[1]) for row in rows) == keys
    return keys


def draw_term(rng):
    """Returns a random term's text, and the sequences of words that it matches."""
    a, b, other = rng.sample(WORDS, 3)
    return rng.choice([(a, {(a,)}), ("re*", {("red",), ("reed",), ("rest",)}), ("*ed", {("red",), ("reed",)}), ("%blux%", {("blue",), ("blur",)}),
                       ("w*", {(w,) for w in WIDE}), (f"({a}|{b})", {(a,), (b,)}), (f'"{a} {b}"', {(a, b)}), (f'("{a} {b}"|"{b} {other}")', {(a, b), (b, other)})])


def fits(words, terms, slop, in_order):
    spans = [[(at, at + n) for n in (1, 2) for at in range(len(words) - n + 1) if tuple(words[at:at + n]) in term] for term in terms]
    for chosen in itertools.product(*spans):
        if in_order and any(a[1] > b[0] for a, b in itertools.pairwise(chosen)):
            continue
        if slop is None or max(end for _, end in chosen) - min(at for at, _ in chosen) - sum(end - at for at, end in chosen) <= slop:
            return True
    return False


def test_any_terms_are_as_near_as_the_model_says(c):
    rng = random.Random(165)
    docs = {i: [[rng.choice(WIDE if rng.random() < 0.3 else WORDS) for _ in range(rng.randrange(1, 9))] for _ in "tu"] for i in range(0, 9000, 30)}
    # With 9,000 documents, each shard's index has two windows of documents.
    fill(c, *("/".join(map(" ".join, docs.get(i, [["filler"]]))) for i in range(9000)))
    for _ in range(80):
        texts, terms = zip(*(draw_term(rng) for _ in range(rng.randrange(2, 4))), strict=True)
        slop, in_order = rng.choice([(0, False), (2, False), (0, True), (1, True), (3, True), (None, True)])
        field, query = rng.choice(["", "@t:"]), "(" + " ".join(texts) + ")"
        options = (f"SLOP {slop}" if slop is not None else "") + " INORDER" * in_order
        if rng.random() < 0.5:
            query, options = query + f"=>{{$slop: {-1 if slop is None else slop}; $inorder: {in_order}}}", ""
        query = field + query + rng.choice(["", " @g:{x}", " | @n:[-2 -1]"])
        expected = [i for i, fields in docs.items() if any(fits(words, terms, slop, in_order) for words in fields[:1 if field else 2])]
        assert found(c, query, options) == expected, (query, options)


def test_options_reach_every_group_and_attributes_go_first(c):
    fill(c, "red apples", "apples red", "red ripe sweet apples", "apples/red", "red apple")
    for query, options, expected in [("(red apples) | (blue plums)", "SLOP 0", [0, 1, 4]), ("-(red apples)", "SLOP 0", [2, 3, 4]),
                                     ("(red apples)=>{$slop: 2}", "SLOP 0", [0, 1, 2, 4]), ("(red apples)=>{$inorder: true}", "SLOP 0", [0, 4]),
                                     ("(red apples)=>{$slop: 0}", "INORDER", [0, 4]), ("red apples", "SLOP 0 VERBATIM", [0, 1]), ("red apples", "SLOP -1", [0, 1, 2, 3, 4]),
                                     ("@t:apples @u:red", "SLOP 0", [3]), ("(red | @n:[2 2]) apples", "SLOP 0", [0, 1, 2, 3, 4]),
                                     ("(re* | @t:x) app*", "SLOP 0", [0, 1, 4]), ("r* ~sweet -blue apples", "SLOP 0 INORDER", [0, 4]),
                                     ("((sweet @n:[0 1]) | red) apples", "SLOP 0", [0, 1, 4]), ("(red ripe)=>{$slop: 0} apples", "SLOP 1", [2])]:
        assert found(c, query, options) == expected, (query, options)
    c.call("FT.SYNUPDATE", "i", "colours", "red", "crimson")
    assert found(c, "crimson apples", "SLOP 0 INORDER") == found(c, "crimson app*", "SLOP 0 INORDER") == [0, 4]


def test_proximity_changes_no_score(c):
    fill(c, "red apples", "red red apples and more", "apples are not red")
    for query in ["red apples", "re* apples", "red=>{$weight: 3} apples"]:
        plain, near = (c.call("FT.SEARCH", "i", query, "NOCONTENT", "WITHSCORES", *more)[1:] for more in ([], ["INORDER"]))
        scores = dict(zip(plain[::2], map(float, plain[1::2]), strict=True))
        assert dict(zip(near[::2], map(float, near[1::2]), strict=True)) == pytest.approx({key: scores[key] for key in (b"0", b"1")})


def test_infields_also_limits_words_that_name_a_field(c):
    fill(c, "open/secret", "secret/open")
    for query, expected in [("secret", [1]), ("@u:secret", []), ("@t|u:secret", [1]), ("@u:sec* | open", [0]), ("-@u:secret", [0, 1]), ("@u:the open", [0])]:
        assert found(c, query, "INFIELDS 1 t") == found(c, query, "INFIELDS 1 @t") == expected, query


def test_a_group_of_stop_words_is_ignored_as_one_is(c):
    fill(c, "red", "blue")
    for query, options, expected in [("red (the|a)", "", [0]), ("red @t:(to be)", "", [0]), ("to be @n:[1 1]", "DIALECT 1", [1]), ("red -(to be)", "", [0]),
                                     ("(to be) | blue", "", [1]), ("to be", "", []), ("to be", "INKEYS 1 0", []), ("the", "INKEYS 1 0", []),
                                     ("red the", "NOSTOPWORDS", []), ("-(to be)", "", [0, 1])]:
        assert found(c, query, options) == expected, (query, options)


def test_a_window_with_many_positions_is_judged_whole_over_several_slices(c):
    rng = random.Random(166)
    texts = [["red" if rng.random() < 0.02 else rng.choice(WIDE) for _ in range(60)] + ["blue"] * (i % 2) for i in range(3000)]
    fill(c, *map(" ".join, texts))
    last = [i for i, words in enumerate(texts) if i % 2 and words[-3] == "red" != words[-2]]
    assert found(c, "red w* blue", "SLOP 0 INORDER") == last != []
    assert found(c, "((w* w*)=>{$slop: 0; $inorder: true} | green) blue", "SLOP 0") == [i for i, words in enumerate(texts) if i % 2 and words[-2] != "red"]


def test_long_documents_among_short_ones_are_compared_a_few_at_a_time(c):
    texts = ["red blue " * (6000 if i % 50 > 46 else 1) + ("rest green" if i % 3 else "green") for i in range(200)]
    fill(c, *texts)
    assert found(c, "(red|reed) bl* green", "SLOP 0 INORDER") == list(range(0, 200, 3))


def test_a_document_with_too_many_positions_is_refused(c):
    fill(c, "red blue " * 5000)
    assert found(c, "(red|blue) " * 25, "SLOP 0 INORDER") == [0]
    for query in ("(red|blue) " * 26, f"-({'(red|blue) ' * 300})"):
        with pytest.raises(ReplyError, match="too many positions"):
            found(c, query, "SLOP 0 INORDER")


def test_a_phrase_over_long_documents_stops_and_goes_on(c):
    fill(c, *["red blue " * 3000 + ("green" if i % 3 == 0 else "rest green") for i in range(60)])
    phrase, thirds = '"' + "red blue " * 10 + 'green"', list(range(0, 60, 3))
    assert found(c, phrase) == found(c, f"{phrase} | ({phrase} rest)") == found(c, f"{phrase} (gr* | blur)", "SLOP 9") == thirds
    assert found(c, f"-{phrase}") == [i for i in range(60) if i % 3]
    scores = c.call("FT.SEARCH", "i", phrase, "NOCONTENT", "WITHSCORES", "SCORER", "TFIDF", "LIMIT", 0, 60)[2::2]
    assert len(set(scores)) == 1 and float(scores[0]) > 0


def test_a_phrase_with_too_many_positions_is_refused(c):
    fill(c, "red " * 30000)
    with pytest.raises(ReplyError, match="too many positions"):
        found(c, '"' + "red " * 400 + '"')
