"""Files in formats that 0.3.0 has added. They are never made again, because they stand for data that users have."""
import shutil
from pathlib import Path

from moonlib.contents import pairs_of
from moonlib.server import ROOT, start_moon
from moonlib.together import until


def test_a_record_with_many_groups_of_synonyms(tmp_path):
    shutil.copy(Path(ROOT, "tests/fixtures/synonyms-v2/dump.rdb"), tmp_path)
    index = "n" * 20_000
    with start_moon(folder=str(tmp_path), shards=3, appendonly="no") as node, node.client() as c:
        assert pairs_of(c.call("FT.SYNDUMP", index)) == {f"{letter}{i}": [f"g{i}".encode()] for letter in "ab" for i in range(250)}
        until(lambda: c.call("FT.SEARCH", index, "b7", "NOCONTENT") == [1, b"doc"])
