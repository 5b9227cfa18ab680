"""The pages about the messages between nodes list what the code has: every hidden command, and every number that travels."""
import re

import pytest

from pages import ROOT

PAGE = (ROOT / "docs/internals/messages.md").read_text("utf-8")
# These members only count the others.
COUNTS = {"BUS_CHANNELS", "COMMIT_VERBS", "ITEM_KINDS"}


@pytest.fixture(scope="module", name="code")
def fixture_code():
    """The C code of the node and the cluster, without its comments."""
    sources = [path.read_text("utf-8") for folder in ("node", "cluster") for path in (ROOT / folder).rglob("*.[ch]") if "node_modules" not in path.parts]
    return re.sub(r'/\*.*?\*/|("(?:\\.|[^"\\\n])*")', r"\1", "\n".join(sources), flags=re.S)


def numbers_of(code, member):
    """Returns the numbers of the enum that has this member, by name. A value may be a member of another enum."""
    body, = re.findall(rf"^enum \w+ {{([^}}]*?(?<!= )\b{member}\b[^}}]*)}}", code, re.M)
    numbers, number = {}, -1
    for name, value in re.findall(r"(\w+)(?:\s*=\s*(\w+))?", body):
        number = number + 1 if not value else int(value) if value.isdigit() else numbers_of(code, value)[value]
        numbers[name] = number
    return {name: number for name, number in numbers.items() if name not in COUNTS}


def test_every_hidden_command_has_a_row(code):
    assert sorted(re.findall(r"^\| `(@[A-Z]+)` \|", PAGE, re.M)) == sorted(set(re.findall(r'"(@[A-Z]+)"', code)))


@pytest.mark.parametrize("member", ["BUS_RAFT", "FRAME_TUNNEL", "COMMIT_VOTE", "ITEM_CLAIM", "STATUS_FINAL"])
def test_every_number_has_a_row(code, member):
    rows = re.findall(rf"^\| (\d+) \| `({member.split('_')[0]}_\w+)` \|", PAGE, re.M)
    assert {name: int(number) for number, name in rows} == numbers_of(code, member)


def test_every_type_of_the_meta_channel_has_a_row(code):
    table = (ROOT / "cluster/bus/FORMAT.md").read_text("utf-8").split("| type | body | means |")[1].split("\n\n")[0]
    listed = [int(number) for cell in re.findall(r"^\| ([\d, ]+) \|", table, re.M) for number in cell.split(", ")]
    assert sorted(listed) == sorted(numbers_of(code, "META_PROPOSE").values())
