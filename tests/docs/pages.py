"""Reads a page of the manual into steps: its code blocks and its markers, in order. README.md describes both."""
import dataclasses
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
RUN = ("moon", "sh", "console", "python", "output", "cypher", "conf")
SHOWN = ("text", "mermaid", "json", "yaml", "ini")
MARKER = re.compile(r"\s*<!-- (not run|varies|until|background|setup|node|full)(?::\s*(.*?))? ?-->\s*$")
FENCE = re.compile(r"( *)```(\S*)\s*$")
LIST_ITEM = re.compile(r" *(?:[-*]|\d+\.) +")


class Mistake(Exception):
    """A page of the manual has an error at this line."""

    def __init__(self, line, why):
        super().__init__(f"{line}: {why}")


@dataclasses.dataclass
class Step:
    line: int
    kind: str  # the language of a block, or the name of a marker
    text: str
    until: bool = False
    background: bool = False


def all_pages():
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    return sorted(p for p in pages if "formats" not in p.relative_to(ROOT).parts)


def blocks_and_markers(text):
    lines = enumerate(text.splitlines(), 1)
    margin, after_blank = 0, True  # The margin is the column where the text of the current list item begins.
    for number, line in lines:
        indent = len(line) - len(line.lstrip(" "))
        if fence := FENCE.match(line):
            body = []
            for _, inner in lines:
                if inner.strip() == "```":
                    break
                body.append(inner[len(fence[1]):])
            else:
                raise Mistake(number, "the block has no end")
            yield Step(number, fence[2], "\n".join(body)), True
        elif marker := MARKER.match(line):
            yield Step(number, marker[1], marker[2] or ""), False
        elif line.strip() and after_blank and indent >= margin + 4:
            raise Mistake(number, "an indented block: fence it and name its language")
        elif item := LIST_ITEM.match(line):
            margin = item.end()
        elif line.strip() and after_blank:
            margin = min(margin, indent)
        after_blank = not line.strip() or bool(MARKER.match(line))


def steps_of(text):
    """Parses a page into steps. A marker that applies to the next block becomes a field of that block. Blocks that are not run are
    dropped."""
    steps, pending = [], {}
    for step, is_block in blocks_and_markers(text):
        if not is_block:
            if step.kind == "not run" and not step.text:
                raise Mistake(step.line, "say why the block is not run")
            if step.kind in ("not run", "until", "background"):
                pending[step.kind] = step.line
            else:
                steps.append(step)
            continue
        if "not run" not in pending and step.kind not in SHOWN:
            if step.kind not in RUN:
                raise Mistake(step.line, f"no test runs a block of the language {step.kind!r}: see tests/docs/README.md")
            steps.append(dataclasses.replace(step, until="until" in pending, background="background" in pending))
        pending = {}
    for kind, line in pending.items():
        raise Mistake(line, f"no block follows the marker {kind!r}")
    return steps


def sessions_of(text, usual):
    """Splits a page's steps into sessions that share one node, each beginning with the marker `node`. `usual` leaves out the steps for
    `test full`."""
    sessions, variables = [[Step(0, "node", "")]], []
    for step in steps_of(text):
        if usual and (step.kind == "full" or (step.kind, step.text) == ("node", "cluster")):
            break
        if step.kind == "node":
            sessions.append([step, *variables])
        elif step.kind != "full":
            sessions[-1].append(step)
        if step.kind == "varies":
            variables.append(step)
    return [steps for steps in sessions if any(step.kind in (*RUN, "setup") for step in steps)]


def exchanges(step, prompt):
    """Splits a transcript into (line, match of the prompt, command, the lines shown below it)."""
    lines, found = step.text.split("\n"), []
    for i, line in enumerate(lines):
        if found and found[-1][2].endswith("\\"):
            found[-1][2] = found[-1][2][:-1] + line
        elif match := re.match(prompt, line):
            found.append([step.line + 1 + i, match, line[match.end():], []])
        elif line.startswith("# ") and re.match(prompt, next((x for x in lines[i:] if not x.startswith("# ")), "")):
            continue
        elif found:
            found[-1][3].append(line)
        else:
            raise Mistake(step.line + 1 + i, "a transcript begins with a prompt")
    return [(line, match, command, "\n".join(shown).strip()) for line, match, command, shown in found]
