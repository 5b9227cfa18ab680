"""Reads and runs scenarios of the openCypher TCK."""
import re
import textwrap
import zipfile
from collections import Counter, namedtuple

from moonlib.packages import ROOT, run
from moonlib.resp import ReplyError

VERSION = "1.0.0-M23"
Step = namedtuple("Step", "text query table")


def open_kit():
    folder = ROOT / "build/tck"
    jar = folder / f"tck-{VERSION}.jar"
    if not zipfile.is_zipfile(jar):
        run("mvn", "-q", "-B", "dependency:copy", f"-Dartifact=org.opencypher:tck:{VERSION}", f"-DoutputDirectory={folder}")
    return zipfile.ZipFile(jar)


# ---- Gherkin

def read_table(text):
    def unescaped(cell):
        return re.sub(r"\\([|\\n])", lambda m: m[1].replace("n", "\n"), cell.strip(" "))
    return [[unescaped(cell) for cell in re.findall(r"((?:\\.|[^|\\])*)\|", line)] for line in re.findall(r"^[ \t]*\|(.*)", text, re.M)]


def read_steps(text, example):
    def filled(part):
        return re.sub(r"<(\w+)>", lambda m: example.get(m[1], m[0]), part)
    found = re.findall(r'^[ \t]*(?:Given|When|Then|And) (.*)\n(?:\s*"""\n((?:.*\n)*?)[ \t]*"""|((?:\s*\|.*\n)*))', text, re.M)
    return [Step(filled(line.strip()), filled(textwrap.dedent(query).strip()), [[filled(cell) for cell in row] for row in read_table(table)])
            for line, query, table in found]


def scenarios(kit, folder):
    """Yields (name, text, example). "Match1:7#2" is the second example of scenario [7] in Match1.feature."""
    for path in sorted(kit.namelist()):
        if not path.startswith(f"features/{folder}/") or not path.endswith(".feature"):
            continue
        text = re.sub(r"^[ \t]*#.*\n", "", kit.read(path).decode().replace("\r\n", "\n") + "\n", flags=re.M)
        background, *blocks = re.split(r"^[ \t]*Scenario(?: Outline)?: *", text, flags=re.M)
        for block in blocks:
            name = path.rsplit("/")[-1].removesuffix(".feature") + ":" + re.match(r"\[(\d+)]", block)[1]
            steps, *tables = block.split("Examples:")
            examples = [dict(zip(table[0], row)) for table in map(read_table, tables) for row in table[1:]]
            for number, example in enumerate(examples or [{}], 1):
                yield f"{name}#{number}" if examples else name, background + steps, example


# ---- Values. The kit's notation is parsed into the shape of a reply, and both are compared as canonical text.

class Notation:
    WORDS = {"null": None, "true": True, "false": False}

    def __init__(self, text):
        self.tokens = re.findall(r"'(?:\\.|[^'\\])*'|`[^`]*`|-?[\d.]+(?:[eE][-+]?\d+)?\b|-?\w+|<-|->|\S", text, re.S)[::-1]

    def take(self, token):
        return self.tokens[-1] == token and self.tokens.pop()

    def until(self, end, read):
        items = []
        while not self.take(end):
            items.append(read())
            self.take(",")
        return items

    def entry(self):
        key = self.tokens.pop().strip("`")
        assert self.take(":")
        return key, self.value()

    def entity(self, end):
        names = []
        while self.take(":"):
            names.append(self.tokens.pop())
        return names, (self.until(end, self.value) or [{}])[0]

    def path(self):
        nodes, edges = [{**self.value(), "id": 0}], []
        while not self.take(">"):
            backward = self.tokens.pop() == "<-"
            edges.append({**self.value(), "src_node": len(edges) + backward})
            self.tokens.pop()
            nodes.append({**self.value(), "id": len(nodes)})
        return {"nodes": nodes, "edges": edges}

    def value(self):
        token = self.tokens.pop()
        if token == "(":
            labels, properties = self.entity(")")
            return {"id": None, "labels": labels, "properties": properties}
        if token == "[" and self.tokens[-1] == ":":
            (kind,), properties = self.entity("]")
            return {"id": None, "type": kind, "src_node": None, "dest_node": None, "properties": properties}
        if token == "[":
            return self.until("]", self.value)
        if token == "{":
            return dict(self.until("}", self.entry))
        if token == "<":
            return self.path()
        if token[0] == "'":
            return re.sub(r"""\\(['"\\nt])""", lambda m: {"n": "\n", "t": "\t"}.get(m[1], m[1]), token[1:-1])
        if token in self.WORDS:
            return self.WORDS[token]
        return int(token) if token.lstrip("-").isdigit() else float(token)


def canonical(value, arrange=list):
    if isinstance(value, list):
        return f"[{', '.join(arrange(canonical(item, arrange) for item in value))}]"
    if not isinstance(value, dict):
        return repr(value + 0.0 if isinstance(value, float) else value)  # Adding 0.0 turns -0.0 into 0.0.
    if set(value) == {"id", "labels", "properties"}:
        return f"({sorted(value['labels'])} {canonical(value['properties'], arrange)})"
    if "src_node" in value:
        return f"[:{value['type']} {canonical(value['properties'], arrange)}]"
    if set(value) == {"nodes", "edges"}:
        forward = [edge["src_node"] == node["id"] for node, edge in zip(value["nodes"], value["edges"])]
        return f"<{canonical([value['nodes'], value['edges'], forward])}>"
    return "{" + ", ".join(f"{key}: {canonical(value[key], arrange)}" for key in sorted(value)) + "}"


# ---- running

class Failed(Exception):
    pass


def expect(got, wanted):
    if got != wanted:
        raise Failed(f"got {str(got)[:300]}, wanted {str(wanted)[:300]}")


def facts(g):
    found = set()
    for entity, in g.rows("MATCH (x) RETURN x UNION ALL MATCH ()-[x]->() RETURN x"):
        who = ("nodes" if "labels" in entity else "relationships", entity["id"])
        found |= {who, *(("labels", label) for label in entity.get("labels", ()))}
        found |= {("properties", who, key, repr(value)) for key, value in entity["properties"].items()}
    return found


def check_result(step, result):
    if isinstance(result, ReplyError):
        raise result
    columns, rows = result
    if step.table:
        expect(sorted(columns), sorted(step.table[0]))
        rows = [[row[columns.index(name)] for name in step.table[0]] for row in rows]
    wanted = [[Notation(cell).value() for cell in row] for row in step.table[1:]]
    of_rows, of_lists = list if "in order" in step.text else sorted, sorted if "ignoring element order" in step.text else list
    expect(*(of_rows([canonical(cell, of_lists) for cell in row] for row in table) for table in (rows, wanted)))


def run_scenario(kit, g, steps):
    """Runs one scenario, and raises Failed or ReplyError if it does not pass."""
    parameters, result, before = {}, None, set()
    for step in steps:
        if step.text in ("an empty graph", "any graph"):
            g.clear()
        elif named := re.fullmatch(r"the (\S+) graph", step.text):
            g.clear()
            g.rows(kit.read(f"graphs/{named[1]}/{named[1]}.cypher").decode())
        elif step.text == "having executed:":
            g.rows(step.query)
        elif step.text == "parameters are:":
            parameters = {name: Notation(value).value() for name, value in step.table}
        elif step.text.startswith("executing"):
            before = before if "control" in step.text else facts(g)
            try:
                result = g.table(step.query, "--strict", **parameters)
            except ReplyError as error:
                result = error
        elif step.text.startswith("the result should be"):
            check_result(step, result)
        elif raised := re.match(r"an? (\w+) should be raised", step.text):
            if not isinstance(result, ReplyError) or raised[1] not in str(result):
                raise Failed(f"got {result}, but {step.text}")
            expect(facts(g), before)
        elif "side effects" in step.text:
            after = facts(g)
            changes = Counter(["+" + fact[0] for fact in after - before] + ["-" + fact[0] for fact in before - after])
            expect(dict(changes), {name: int(count) for name, count in step.table if count != "0"})
        else:
            raise Failed(f"cannot set up: {step.text}")
