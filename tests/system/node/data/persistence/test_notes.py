"""The file `notes` is written in the background, and a clean stop waits for that."""
import signal

import pytest

from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.together import let_pass


def stop_while_a_note_is_written(disk):
    disk.order.write_text("hang /notes.\n")
    with disk.node.client() as c:
        c.call("BACKUP.NOTE", 0, 0, "RESTORING", 7)
    disk.node.signal(signal.SIGTERM)


def test_a_note_just_before_a_stop_is_kept(faulty):
    disk = faulty(2, "everysec")
    stop_while_a_note_is_written(disk)
    let_pass(0.5, "a stop that does not wait is over")
    disk.heal()
    disk.node.stop()
    with disk.start() as node:
        assert b"backup_unfinished_restore:7\r" in node.client().call("INFO", "everything")


@pytest.mark.full
def test_a_hung_disk_does_not_prevent_the_stop(faulty):
    disk = faulty(2, "everysec")
    stop_while_a_note_is_written(disk)
    assert disk.node.process.wait(timeout=30) == 0
    assert "without the last change of `notes`" in disk.node.log_tail()
