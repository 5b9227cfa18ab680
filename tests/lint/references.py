"""Finds the references in our prose (Markdown, comments, docstrings) and reports the broken ones."""
import collections
import fnmatch
import os
import re

C_LIKE = re.compile(r'(/\*.*?\*/|//[^\n]*)|"(?:\\.|[^"\\\n])*"|\'(?:\\.|[^\'\\\n])*\'', re.S)
PYTHON = re.compile(r'(#[^\n]*|^[ \t]*""".*?""")|""".*?"""|\'\'\'.*?\'\'\'|"(?:\\.|[^"\\\n])*"|\'(?:\\.|[^\'\\\n])*\'', re.S | re.M)
HASH_COMMENT = re.compile(r"((?:^|(?<=\s))# [^\n]*)", re.M)
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.S | re.M)
URL = re.compile(r"\w+://\S+|<[\w/.-]+\.h>")
LINK = re.compile(r'\]\(([^)\s]+)\)|\b(?:src|href)="([^"]+)"')
FILE_NAME = re.compile(r"(?<![\w/.*$@<>{}…-])((?:[\w.*-]+/)*[\w*-]*\w[\w*-]*\.(?:c|h|def|proto|md|py|tsx?|go|rs)(?:#[\w-]+)?)(?![\w(/]|\.\w)")


def blank(text):
    return re.sub(r"[^\n]", " ", text)


def prose_of(path, text):
    """Returns the text with everything but its prose blanked out, so that line numbers stay the same."""
    if path.endswith(".md"):
        return text
    is_python = path.endswith(".py") or "python" in text.partition("\n")[0]
    pattern = PYTHON if is_python else C_LIKE if path.endswith((".c", ".h", ".def", ".proto", ".ts", ".tsx", ".go", ".rs")) else HASH_COMMENT
    pieces, at = [], 0
    for match in pattern.finditer(text):
        if match[1]:
            pieces += ["\n" * text.count("\n", at, match.start()), " ", match[1]]
            at = match.end()
    return "".join(pieces)


def anchors_of(markdown):
    """Returns the anchors that GitHub makes from the headings."""
    seen = collections.Counter()
    for heading in re.findall(r"^#+ +(.*?) *$", CODE_BLOCK.sub("", markdown), re.M):
        anchor = re.sub(r"[^\w -]", "", re.sub(r"\]\([^)]*\)", "", heading).lower()).replace(" ", "-")
        yield f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor
        seen[anchor] += 1


def finds(pattern, text):
    for match in pattern.finditer(text):
        yield text.count("\n", 0, match.start()) + 1, match[match.lastindex]


class References:
    def __init__(self, tree):
        self.tree, self.anchors = tree, {}
        self.paths = set(tree.paths)
        for path in tree.paths:
            while path := os.path.dirname(path):
                self.paths.add(path)
        self.by_ending = collections.defaultdict(list)
        for path in self.paths:
            parts = path.split("/")
            for i in range(len(parts)):
                self.by_ending["/".join(parts[i:])].append(path)
        tops = "|".join(re.escape(p) for p in self.paths if "/" not in p and p not in tree.all_paths) or "(?!)"
        self.from_root = re.compile(rf"(?<![\w/.*$-])((?:{tops})/[\w/.*-]*[\w*])(?![\w/.*-]*[<{{\[…])")

    def lacks_anchor(self, path, anchor):
        if not anchor or not path.endswith(".md"):
            return False
        if path not in self.anchors:
            self.anchors[path] = set(anchors_of(self.tree.by_path[path].text))
        return anchor not in self.anchors[path]

    def links_of(self, source):
        """Yields (line, the link, the path that it leads to, its anchor)."""
        text = re.sub(r"`[^`\n]*`", lambda m: blank(m[0]), CODE_BLOCK.sub(lambda m: blank(m[0]), source.text))
        for line, link in finds(LINK, text):
            if not re.match(r"\w+:", link):
                target, _, anchor = link.partition("#")
                yield line, link, os.path.normpath(os.path.join(os.path.dirname(source.path), target)) if target else source.path, anchor

    def broken_links(self, source):
        for line, link, path, anchor in self.links_of(source):
            if path not in self.paths and path != ".":
                yield line, f"{link} does not exist"
            elif self.lacks_anchor(path, anchor):
                yield line, f"{link}: {path} has no such heading"

    def paths_named(self, name, folder):
        """A name may be relative to its file, or the end of any path. `shard/db/db` may stand for db.c and db.h."""
        relative = os.path.normpath(os.path.join(folder, name))
        if "*" in name:
            return fnmatch.filter(self.paths, "*" + name.lstrip("./"))
        return [relative] if relative in self.paths else self.by_ending.get(name) or self.by_ending.get(name + ".c", [])

    def broken_names(self, path, text):
        prose = prose_of(path, text)
        if path.endswith(".md"):
            prose = LINK.sub(lambda m: blank(m[0]), prose)
        prose = URL.sub(" ", prose)
        for line, name in {*finds(FILE_NAME, prose), *finds(self.from_root, prose)}:
            file, _, anchor = name.partition("#")
            found = self.paths_named(file, os.path.dirname(path))
            if not found and not file.startswith("build/"):
                yield line, f"{file} is not in the tree"
            elif found and all(self.lacks_anchor(page, anchor) for page in found):
                yield line, f"{name}: the page has no such heading"
