"""Tests that a restore warns where an archive of moonctl 0.2.0 may be wrong, and nowhere else."""
import glob
import os
import signal

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import call, ctl, now
from moonlib.groups import groups_of, hand_over, in_sync, serving
from moonlib.released import LEVEL_3, released_binary
from moonlib.server import start_moon
from system.cli.backup.test_archive import running
from system.cli.backup.test_joins import PATIENT, await_rounds, fail_over, write
from system.cli.backup.test_restore import await_archive
from system.node.data.cdc.test_cdc_cluster import checkpoint

pytestmark = pytest.mark.full


def running_old(tmp_path, node):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MOONCTL_BIN", os.path.join(os.path.dirname(released_binary(LEVEL_3)), "moonctl"))
        return running(tmp_path, node, "--prove-every", 0)


def restore_and_warning(url, target, *more):
    code, out, err = ctl("restore", url, "--replace", "--yes", *more, "-p", target.port)
    assert code == 0, err
    return call(target, "GET", "k"), "".join(line for line in (out + err).splitlines() if "WARNING" in line)


@pytest.mark.parametrize("leads_again", [False, True])
def test_a_moment_at_which_a_restarted_node_was_a_replica_has_a_warning(leads_again, tmp_path):
    url = tmp_path / "b"
    with start_cluster(1, 2, binary=released_binary(LEVEL_3), **PATIENT) as cluster, start_moon() as target:
        first, *others = in_sync(cluster.nodes)
        with running_old(tmp_path, others[0]) as run:
            await_rounds(url)
            sure = write([first], "archived")
            await_rounds(url)
            assert run.stop() == 0
        fail_over(cluster.nodes)
        in_sync(cluster.nodes)
        first.signal(signal.SIGSTOP)
        second = serving(others)
        missed = write([second], "missed")
        first.signal(signal.SIGCONT)
        with second.client() as client:
            client.pipeline([("SET", "k", "later"), ("WAIT", 2, 0)])
        checkpoint(second)
        if leads_again:
            hand_over(first)
            write([serving([first])], "of the first again")
            for node in others:
                node.stop()
        first.stop()
        for node in cluster.nodes:
            if not node.is_alive():
                node.start()
        primary = in_sync(cluster.nodes)[0]
        after = write([primary], "after the restart")
        with running_old(tmp_path, primary) as run:
            await_rounds(url)
            assert run.stop() == 0
        value, warning = restore_and_warning(url, target, "--at", missed)
        assert value == b"archived" and "16384 slots may lack writes" in warning and f":{first.port} " in warning
        assert restore_and_warning(url, target, "--at", sure) == (b"archived", "")
        assert [restore_and_warning(url, target, *more) for more in (("--at", after), ())] == [(b"after the restart", "")] * 2


def test_a_handover_that_the_archive_has_seen_has_no_warning(tmp_path):
    url = tmp_path / "b"
    with start_cluster(2, 1, binary=released_binary(LEVEL_3), **PATIENT) as cluster, start_moon() as target:
        group, other = map(in_sync, groups_of(cluster))
        with running_old(tmp_path, other[0]) as run:
            await_rounds(url)
            assert run.stop() == 0
        moment = write(group, "before")
        fail_over(group)
        with running_old(tmp_path, other[0]) as run:
            await_archive(url, now())
            assert run.stop() == 0
        assert restore_and_warning(url, target, "--at", moment) == (b"before", "")


@pytest.mark.parametrize("is_old", [True, False])
def test_uneven_ends_have_a_warning_if_the_old_moonctl_wrote_them(is_old, tmp_path):
    """The other moonctl makes the backup, so only the pieces tell."""
    def has_arrived():
        return any(b"in one group only" in (url / name).read_bytes() for name in glob.glob("*/archive/*[0-9]", root_dir=url))

    url, (begins, ends) = tmp_path / "b", (running, running_old) if is_old else (running_old, running)
    with start_cluster(2, binary=released_binary(LEVEL_3), **PATIENT) as cluster, start_moon() as target:
        first, second = cluster.nodes
        for node in (cluster.add(), first):
            node.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
        cluster.settle()
        with begins(tmp_path, first) as run:
            await_rounds(url)
            assert run.stop() == 0
        with ends(tmp_path, first):
            moment = write([first], "in all groups")
            await_rounds(url)
            second.kill()
            write([first], "in one group only")
            soon(has_arrived)
        value, warning = restore_and_warning(url, target)
        assert value == b"in one group only" and ("moving key by key may be missing" in warning if is_old else not warning)
        assert restore_and_warning(url, target, "--at", moment) == (b"in all groups", "")
