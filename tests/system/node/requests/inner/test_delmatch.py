"""DELMATCH deletes exactly the keys that match, with its user's rights, on one node and over a cluster."""
from moonlib.cluster import start_cluster
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace


def fill(client, count):
    client.pipeline([("MSET", *(word for i in range(at, min(at + 500, count)) for word in (f"cache:{i}\r\n", 1, f"keep:{i}", 1)))
                     for at in range(0, count, 500)])


def test_it_keeps_to_its_pattern_database_workspace_and_rights():
    with start_moon(shards=3) as node, node.client(resp=3) as c, Workspace(node).client() as tenant:
        fill(tenant, 1200)
        assert tenant.pipeline([("DELMATCH", "cache:*"), ("DBSIZE",), ("DELMATCH", "cache:*")]) == [1200, 1200, 0]
        fill(c, 1200)
        assert c.pipeline([("SELECT", 1), ("DELMATCH", "*"), ("SELECT", 0)])[1] == 0
        assert tenant.call("DELMATCH", "*") == 1200
        for begin, end in ("MULTI", "EXEC"), ("TXN.BEGIN", "TXN.COMMIT"):
            assert c.pipeline_raw([(begin,), ("DELMATCH", "*"), (end,)])[2].startswith(b"-EXECABORT")
        c.pipeline([("ACL", "SETUSER", "narrow", "on", "nopass", "~cache:*", "+@all"), ("AUTH", "narrow", "")])
        assert c.call_raw("DELMATCH", "keep:*").startswith(b"-NOPERM")
        assert c.pipeline([("DELMATCH", "cache:*"), ("DBSIZE",)]) == [1200, 1200]


def test_others_are_served_meanwhile_and_can_stop_it():
    with start_moon(shards=2) as node, node.client() as c, node.client() as other:
        fill(c, 3000)
        other.call("CLIENT", "PAUSE", 60_000, "WRITE")
        c.send(encode(("DELMATCH", "cache:*")))
        [line] = until(lambda: [line for line in other.call("CLIENT", "LIST").split(b"\n") if b"cmd=unlink" in line and b"laddr= " in line])
        other.pipeline([("CLIENT", "KILL", "ID", line.split()[0][3:]), ("CLIENT", "UNPAUSE")])
        assert b"can be sent again" in c.read_raw()
        c.send(encode(("DELMATCH", "*")))  # The node must stop with it under way.


def test_any_member_covers_the_cluster():
    with start_cluster(primaries=3, replicas=1) as cluster, cluster.nodes[0].client() as c:
        c.call("CLIENT", "CAPA", "proxy")
        for node in cluster.nodes[1], cluster.nodes[-1]:
            fill(c, 2000)
            assert (node.call("DELMATCH", "cache:*"), c.call("DBSIZE")) == (2000, 2000)
