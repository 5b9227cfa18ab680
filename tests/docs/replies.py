"""Commands and replies as redis-cli reads and prints them, and the comparison of a reply with what a page shows."""
import re

WORD = re.compile(r'''\s*([^\s"']*)(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)')?(?=\s|$)''')
ESCAPES = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"a": b"\a", b"b": b"\b"}
ESCAPED = {0x22: '\\"', 0x5C: "\\\\", **{byte[0]: "\\" + letter.decode() for letter, byte in ESCAPES.items()}}


def split(command):
    def unescape(match):
        return bytes.fromhex(match[1].decode()) if match[1] else ESCAPES.get(match[2], match[2])

    words, at, command = [], 0, command.strip()
    while at < len(command):
        word = WORD.match(command, at)
        if not word or word.end() == at:
            raise ValueError(f"redis-cli would not accept the quotes at {command[at:]!r}")
        quoted = re.sub(rb"\\(?:x([0-9a-fA-F]{2})|(.))", unescape, (word[2] or "").encode())
        words.append(word[1].encode() + quoted + (word[3] or "").replace("\\'", "'").encode())
        at = word.end()
    return words


def text_of(node):
    return node.held.decode(errors="backslashreplace") if isinstance(node.held, bytes) else str(node.held)


def as_redis_cli(node):
    if node.held is None or node.kind == "_":
        return "(nil)"
    if node.is_aggregate:
        items = [as_redis_cli(item) for item in node.held]
        if node.kind == "%":
            items = [f"{key} => {value}" for key, value in zip(items[::2], items[1::2])]
        sign = {"%": "#", "~": "~"}.get(node.kind, ")")
        lines = [f"{i}{sign} " + item.replace("\n", "\n" + " " * (len(str(i)) + 2)) for i, item in enumerate(items, 1)]
        return "\n".join(lines) or {"%": "(empty hash)", "~": "(empty set)"}.get(node.kind, "(empty array)")
    if node.kind == "$":
        return '"' + "".join(ESCAPED.get(b) or (chr(b) if 32 <= b < 127 else f"\\x{b:02x}") for b in node.held) + '"'
    if node.kind == "#":
        return "(true)" if text_of(node) == "t" else "(false)"
    return {":": "(integer) ", ",": "(double) ", "-": "(error) ", "!": "(error) "}.get(node.kind, "") + text_of(node)


def in_brackets(node):
    if node.held is None or not node.is_aggregate:
        return as_redis_cli(node) if node.held is None or node.is_error or node.kind == "_" else text_of(node)
    return "[" + ", ".join(map(in_brackets, node.held)) + "]"


def forms_of(node):
    """Returns the forms in which a page may show this reply. redis-cli prints the lines of INFO and similar commands without quotes."""
    is_text = node.kind == "$" and b"\n" in (node.held or b"")
    return [as_redis_cli(node), *([in_brackets(node)] if node.is_aggregate or is_text else [])]


class Variables:
    """The placeholders of a page: texts that stand for values which differ in each run."""

    def __init__(self):
        self.values = {}  # This maps a variable's text to its real value, or to None until a reply has shown it.

    def names(self):
        return "|".join(map(re.escape, sorted(self.values, key=len, reverse=True))) or "(?!)"

    def fill(self, command):
        return re.sub(self.names(), lambda m: self.values[m[0]] or m[0], command)

    def match(self, shown, actual):
        """Returns whether `actual` matches what the page shows. If so, the placeholders in it keep the matched values from now on."""
        pattern, groups = "", {}
        for i, piece in enumerate(re.split(rf"(\s*…[\s…]*|{self.names()})", " ".join(shown.split()))):
            if i % 2 == 0:
                pattern += re.escape(piece)
            elif piece not in self.values:
                pattern += ".*?"
            elif self.values[piece] is not None:
                pattern += re.escape(self.values[piece])
            elif piece in groups:
                pattern += f"(?P={groups[piece]})"
            else:
                groups[piece] = f"v{len(groups)}"
                pattern += rf"(?P<{groups[piece]}>[^\s\"]+?)"
        found = re.fullmatch(pattern, " ".join(actual.split()))
        if found:
            self.values.update({name: found[group] for name, group in groups.items()})
        return bool(found)
