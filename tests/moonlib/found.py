"""A model of a search index and its queries, which computes the expected results by looking at every document.

A query is a tree: ("word", w), ("prefix", w), ("tag", t), ("range", lo, hi), ("and", a, b …), ("or", a, b …), ("not", a), ("all",).
`text_of` writes it in the query language."""
import math
import re

WORDS = "kiwi plum fig lime pear nut corn rye oat hop".split()  # None of these is a stop word, and no two have the same stem.
TAGS = ["red", "green", "dark blue", "a-b", "x/y"]
K1, B = 1.2, 0.75


def text_of(q, top=True):
    kind, rest = q[0], q[1:]
    if kind == "all":
        return "*"
    if kind == "word":
        return rest[0]
    if kind == "prefix":
        return rest[0] + "*"
    if kind == "tag":
        return "@tag:{" + re.sub(r"([^a-z0-9])", r"\\\1", rest[0]) + "}"
    if kind == "range":
        return f"@num:[{rest[0]} {rest[1]}]"
    if kind == "not":
        return "-" + text_of(rest[0], False)
    text = (" " if kind == "and" else " | ").join(text_of(kid, False) for kid in rest)
    return text if top else f"({text})"


class Documents:
    """A model of hashes with the fields text, tag and num, as a search index sees them."""

    def __init__(self):
        self.fields = {}  # This maps each key to its fields.

    def indexed(self):
        """Returns the documents that are indexed. Those whose `num` is not a number are left out."""
        return {key: f for key, f in self.fields.items() if "num" not in f or re.fullmatch(r"-?[0-9.]+", f["num"])}

    def words(self, fields):
        return fields.get("text", "").split()

    def matches(self, fields, q):
        kind, rest = q[0], q[1:]
        if kind == "all":
            return True
        if kind == "word":
            return rest[0] in self.words(fields)
        if kind == "prefix":
            return any(w.startswith(rest[0]) for w in self.words(fields))
        if kind == "tag":
            return rest[0] in [t.strip() for t in fields.get("tag", "").split(",")]
        if kind == "range":
            return "num" in fields and rest[0] <= float(fields["num"]) <= rest[1]
        if kind == "not":
            return not self.matches(fields, rest[0])
        return (all if kind == "and" else any)(self.matches(fields, kid) for kid in rest)

    def find(self, q):
        return {key for key, fields in self.indexed().items() if self.matches(fields, q)}

    def score(self, key, words):
        """Returns a document's BM25 score for the words, which it need not all contain, with the statistics of all documents."""
        docs = {k: self.words(f) for k, f in self.indexed().items() if "text" in f}
        average = sum(map(len, docs.values())) / max(len(docs), 1)
        score = 0
        for word in words:
            n = sum(word in text for text in docs.values())
            tf = docs[key].count(word)
            idf = math.log(1 + (len(docs) - n + 0.5) / (n + 0.5))
            score += idf * tf * (K1 + 1) / (tf + K1 * (1 - B + B * len(docs[key]) / average))
        return score
