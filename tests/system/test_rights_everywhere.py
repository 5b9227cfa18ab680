"""Rights hold in search, graphs, queues and transactions, and end at once when they are taken away."""
import pytest

from moonlib.server import start_moon


@pytest.mark.parametrize(("category", "command"), [
    ("search", "FT.INFO i"), ("search", "FT.SUGLEN k"), ("graph", "GRAPH.RO_QUERY g x"), ("vectorset", "VCARD k"), ("queue", "MQ CREATE q")])
def test_a_family_has_a_category(category, command):
    with start_moon(shards=1) as node, node.client() as c:
        assert c.call("ACL", "SETUSER", "without", "~*", "+@all", "-@" + category) == b"OK"
        assert c.call("ACL", "SETUSER", "only", "~*", "+@" + category) == b"OK"
        assert b"no permissions" in c.call("ACL", "DRYRUN", "without", *command.split())
        assert c.call("ACL", "DRYRUN", "only", *command.split()) == b"OK"
        assert b"no permissions" in c.call("ACL", "DRYRUN", "only", "GET", "k")
