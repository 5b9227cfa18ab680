"""Finds the codes with which error replies can begin, such as WRONGTYPE, in the string literals of the node's sources."""
import re

LITERAL = re.compile(r'/\*.*?\*/|//[^\n]*|\'(?:\\.|[^\'\\\n])*\'|("(?:\\.|[^"\\\n])*"(?:\s*"(?:\\.|[^"\\\n])*")*)', re.S)
CAPITALS = r"[A-Z][A-Z_]{2,}"
# String literals begin with these words, but they are not error codes.
OTHER_WORDS = {"BUMPED", "EOF", "HTTP", "KNN", "POSIX", "POST", "RDB", "SELECT_LABELS", "SIGHUP", "SKIPPED", "STILL", "TLS", "UPDATE"}
BETWEEN_NODES = {"RESEND"}


def literals(source):
    """Yields (line, the code before it, its text), with adjacent literals joined."""
    for match in LITERAL.finditer(source.text):
        if match[1]:
            yield source.text.count("\n", 0, match.start()) + 1, source.text[max(0, match.start() - 80):match.start()], match[1][1:]


def error_codes(sources):
    """Maps each error code to (path, line). A text counts if it begins with a word in capitals that is not part of any command's syntax. A
    word of the syntax counts too if the text is replied as it stands, or if a whole sentence follows it."""
    texts = [(source.path, *found) for source in sources for found in literals(source)]
    keywords = {word for _, _, before, text in texts
                if re.search(r"\.(syntax|name) = $", before) or re.fullmatch(r'[A-Z_]+"|[^"]*\[.*', text)
                for word in re.findall(CAPITALS, text)}
    codes = {}
    for path, line, before, text in texts:
        first = re.match(rf"(-?)({CAPITALS}) ", text)
        if not first or first[2] in OTHER_WORDS | BETWEEN_NODES:
            continue
        is_sentence = re.match(r"[A-Z][a-z]* [a-z]", text[first.end():])
        if first[1] or is_sentence or re.search(r"reply_errorf?\([^,]*,\s*$", before) or first[2] not in keywords:
            codes.setdefault(first[2], (path, line))
    return codes
