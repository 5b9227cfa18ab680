"""Which nodes a search asks: one group for an index on one hash tag, and replicas too after READONLY."""
import contextlib
import struct

import pytest

from moonlib.cluster import SLOTS, Cluster, soon, start_cluster
from moonlib.group_replication import STEADY, BusProxy, add_replica
from moonlib.groups import groups_of, hand_over, in_sync

PROXY = ["--cluster-mode", "proxy"]
TAGS = ["{b}", "{c}", "{a}"]  # These tags belong to the first, second and third group.
SCHEMA = ["SCHEMA", "text", "TEXT", "n", "NUMERIC", "SORTABLE", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2"]
QUERIES = [("FT.SEARCH", "ix", "moon", "WITHSCORES", "SORTBY", "n"),
           ("FT.SEARCH", "ix", "*=>[KNN 3 @v $q AS d]", "PARAMS", 2, "q", struct.pack("2f", 7.1, 0), "SORTBY", "d", "DIALECT", 2),
           ("FT.AGGREGATE", "ix", "sun", "LOAD", 1, "@text", "SORTBY", 1, "@n")]


@pytest.fixture(scope="module")
def shared():
    with start_cluster(primaries=3, replicas=1, shards=2, args=[*PROXY, *STEADY]) as cluster:
        cluster.wait_ok()
        yield [in_sync(members) for members in groups_of(cluster)]


@pytest.fixture
def groups(shared):
    shared[0][0].call("FLUSHALL")
    return shared


def fill(node, prefixes, *options):
    node.call("FT.CREATE", "ix", "PREFIX", len(prefixes), *prefixes, *options, *SCHEMA)
    node.connection.pipeline([("HSET", f"{prefixes[i % len(prefixes)]}{i}", "text", "moon " * (i % 5) + "sun", "n", i, "v", struct.pack("2f", i, 1))
                              for i in range(30)])


def profile(client):
    """Returns the number of documents, and the entry of each node that was asked."""
    found, (_, (shard,), *_) = client.call("FT.PROFILE", "ix", "SEARCH", "QUERY", "sun")
    return found[0], [dict(zip(entry[::2], entry[1::2])) for entry in dict(zip(shard[::2], shard[1::2])).get(b"Nodes", [])]


def asked(client):
    return {entry[b"Node"].decode() for entry in profile(client)[1]}


def primaries(groups):
    return {members[0].id for members in groups}


def reader(node, *options):
    client = node.client()
    client.call("READONLY", *options)
    return client


def await_replicas(client, groups):
    """Returns once each replica has answered with all documents."""
    def has_answered(replica):
        count, nodes = profile(client)
        return count == 30 and replica.id.encode() in [entry[b"Node"] for entry in nodes]
    for members in groups:
        soon(lambda members=members: has_answered(members[1]))


def test_a_profile_has_the_time_of_each_node(groups):
    front = groups[0][0]
    fill(front, ["doc:"])
    count, nodes = profile(front)
    assert count == 30
    assert {(entry[b"Node"].decode(), entry[b"Address"].decode(), entry[b"Role"]) for entry in nodes} == {
        (members[0].id, f"{members[0].server.host}:{members[0].port}", b"master") for members in groups}
    assert all(float(entry[b"Time"]) > 0 and entry[b"Counter"] == 3 for entry in nodes)


def test_replicas_take_half_of_the_searches_after_readonly(groups):
    front = groups[0][0]
    fill(front, ["doc:"])
    client = reader(front)
    await_replicas(client, groups)
    expected = [front.call(*query) for query in QUERIES]
    assert all(client.pipeline(QUERIES) == expected for _ in range(20))
    # Each answer is a fair draw, so 900 of them miss these bounds by chance in two runs of a billion.
    roles = [entry[b"Role"] for _ in range(300) for entry in profile(client)[1]]
    assert len(roles) == 900 and 0.4 <= roles.count(b"replica") / len(roles) <= 0.6
    client.call("READWRITE")
    assert all(asked(client) == primaries(groups) for _ in range(10))


def test_searches_that_need_the_primaries_get_them(groups):
    front = groups[0][0]
    fill(front, ["doc:"])
    bounded = reader(front, "MAXLAG", 1000)
    assert all(asked(bounded) == primaries(groups) for _ in range(10))
    front.call("FLUSHALL")
    fill(front, [TAGS[2]], "TEMPORARY", 1000)
    client = reader(front)
    assert all(asked(client) == primaries(groups) for _ in range(10))


def test_an_error_after_readonly_is_the_primarys(groups):
    front = groups[0][0]
    fill(front, ["doc:"])
    client, wrong = reader(front), ("FT.SEARCH", "ix", "@nothing:[1 2]")
    assert {client.call_raw(*wrong) for _ in range(10)} == {front.connection.call_raw(*wrong)}


@pytest.mark.parametrize(("prefixes", "owners"), [
    (["{a}:"], [2]), (["x{c}", "{c}y"], [1]), (["{b}", "{f}"], [0]), (["{a}", "{b}"], [0, 1, 2]), (["{a}", "doc:"], [0, 1, 2]), (["{a"], [0, 1, 2])])
def test_an_index_in_one_group_asks_that_group(groups, prefixes, owners):
    front = groups[0][0]
    fill(front, prefixes)
    assert profile(front)[0] == 30
    assert asked(front) == {groups[i][0].id for i in owners}


@pytest.mark.full
def test_an_outdated_definition_hides_no_documents():
    """A replica learns definitions from its primary, so while its stream is cut it believes in the old prefix."""
    with Cluster(args=PROXY) as cluster, contextlib.closing(BusProxy(spares_requests=True)) as proxy:
        late, front, owner = cluster.add(args=[*PROXY, *proxy.args]), cluster.start_node(), cluster.start_node()
        for i, node in enumerate((late, front, owner)):
            if node is not late:
                node.call("CLUSTER", "MEET", "127.0.0.1", late.port, proxy.port)
                cluster.nodes.append(node)
                soon(lambda node=node: late.id in node.view())
            soon(lambda node=node, i=i: not node.error("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 3, (i + 1) * SLOTS // 3 - 1))
        replica = add_replica(cluster, late, proxy, args=[*PROXY, "--cluster-replica-no-failover", "yes"])
        in_sync([late, replica])
        cluster.wait_ok()
        fill(front, [TAGS[2]])
        soon(lambda: replica.error("FT.INFO", "ix") == "" and len(asked(replica)) == 1)
        with proxy.cut():
            front.call("FT.DROPINDEX", "ix", "DD")
            fill(front, ["doc:"])
            count, nodes = profile(replica)
        # The group of the old prefix was asked alone before each round, and declined.
        assert count == 30 and {entry[b"Node"].decode(): entry[b"Counter"] for entry in nodes} == {front.id: 3, late.id: 3, owner.id: 6}


@pytest.mark.parametrize("is_marked", [False, pytest.param(True, marks=pytest.mark.full)])
def test_an_index_in_one_group_works_while_another_is_down(is_marked):
    with start_cluster(primaries=3, args=PROXY) as cluster:
        front, other, _ = cluster.primaries
        cluster.wait_ok()
        fill(front, [TAGS[2]])
        expected = [front.call(*query) for query in QUERIES]
        other.kill()
        if is_marked:
            soon(lambda: "fail" in front.view()[other.id].flags)
        assert [front.call(*query) for query in QUERIES] == expected


@pytest.mark.full
def test_searches_after_readonly_outlive_a_replica_and_a_failover():
    with start_cluster(primaries=2, replicas=1, args=[*PROXY, *STEADY]) as cluster:
        cluster.wait_ok()
        near, far = [in_sync(members) for members in groups_of(cluster)]
        fill(near[0], ["doc:"])
        client = reader(near[0])
        await_replicas(client, [near, far])
        hand_over(far[1])
        assert all(profile(client)[0] == 30 for _ in range(100))
        in_sync(far)[1].kill()
        assert all(profile(client)[0] == 30 for _ in range(100))


def test_the_primary_of_the_only_group_shares_its_searches():
    with start_cluster(primaries=1, replicas=1, args=[*PROXY, *STEADY]) as cluster:
        members = in_sync(cluster.nodes)
        fill(members[0], ["doc:"])
        assert profile(members[0]) == (30, [])
        await_replicas(reader(members[0]), [members])
