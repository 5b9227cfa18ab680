"""A node that does not know the caller's user yet runs no part of a transaction, because it could not apply the user's rights."""
from moonlib.across import PROXY, apart, is_idle
from moonlib.apart import apart_cluster
from moonlib.cluster import soon
from moonlib.resp import encode


def test_a_part_waits_for_its_user_or_is_refused():
    with apart_cluster(3, args=[*PROXY, "--cluster-node-timeout", "600000"]) as cluster:
        leader = cluster.leader()
        (front, near_key), (far, far_key) = (pair for pair in zip(cluster.primaries, apart(), strict=True) if pair[0] is not leader)
        cluster.cut(far, leader)
        with front.client() as admin, front.client() as c:
            admin.send(encode(["ACL", "SETUSER", "app", "on", ">pw", "~key*", "+@all"]))
            soon(lambda: c.call_raw("AUTH", "app", "pw") == b"+OK\r\n")
            reply = c.call_raw("MSET", near_key, 1, far_key, 1)
            assert b"app" not in far.call("ACL", "USERS")
            assert reply.startswith(b"-TRYAGAIN") and b"does not know your user" in reply
            assert front.call("MGET", near_key, far_key) == [None, None]
            c.send(encode(["MSET", near_key, 2, far_key, 2]))
            cluster.net.heal()
            assert c.read_raw() == b"+OK\r\n" or soon(lambda: c.call_raw("MSET", near_key, 2, far_key, 2) == b"+OK\r\n")
        soon(lambda: is_idle(cluster.nodes))
