"""Small programs that test_simulator.py runs in the simulator, as `drivers.py NAME`. Each asserts what it expects."""
import errno
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from moonlib import simulator  # noqa: E402


def error_of(function, *arguments):
    try:
        function(*arguments)
    except OSError as error:
        return error.errno
    return None


def far_connection():
    """Returns a connection to a process on host 1 that echoes, and that process. The process connects, so packets take time."""
    echo = "import socket\ns = socket.create_connection(('10.231.0.254', 7000))\nwhile data := s.recv(100): s.sendall(data)"
    with socket.create_server(("", 7000)) as listener:
        process = subprocess.Popen(["env", "SIM_HOST=1", sys.executable, "-ES", "-c", echo])
        return listener.accept()[0], process


def an_hour_passes_at_once():
    began = time.monotonic()
    assert not threading.Event().wait(3600)
    assert 3600 < time.monotonic() - began < 3601


def a_shell_runs_a_pipeline():
    """sed and wc read and write their pipes through stdio, and bash has a handler for SIGCHLD."""
    for shell in ("sh", "bash"):
        script = "sleep 100 & seq 100000 | sed s/1/22/ | wc -c; wait"
        assert subprocess.check_output([shell, "-c", script]) == b"629847\n"


def a_timer_rings():
    rung = []
    signal.signal(signal.SIGALRM, lambda *_: rung.append(time.monotonic()))
    began = time.monotonic()
    signal.setitimer(signal.ITIMER_REAL, 5)
    time.sleep(10)
    assert [round(moment - began) for moment in rung] == [5]


def a_child_dies_with_its_parent():
    with subprocess.Popen(["sh", "-c", "setpriv --pdeathsig KILL sleep 1000 & sleep 1"], stdout=subprocess.PIPE) as parent:
        assert parent.communicate(timeout=10)[0] == b""


def a_paused_process_shows_as_stopped():
    with subprocess.Popen(["sleep", "1000"]) as child:
        child.send_signal(signal.SIGSTOP)
        assert pathlib.Path(f"/proc/{child.pid}/stat").read_text().split()[1:3] == ["(sleep)", "T"]
        child.kill()


def closing_with_unread_data_resets():
    with socket.create_server(("127.0.0.1", 7000)) as listener, socket.create_connection(("127.0.0.1", 7000)) as near:
        near.sendall(b"unread")
        listener.accept()[0].close()
        assert error_of(near.recv, 1) == errno.ECONNRESET and error_of(near.send, b"x") == errno.EPIPE


def a_cut_holds_packets_until_it_heals():
    near, _ = far_connection()
    near.settimeout(60)
    simulator.cut(0, 1, True)
    began = time.monotonic()
    near.sendall(b"held")
    threading.Timer(5, simulator.cut, (0, 1, False)).start()
    assert near.recv(100) == b"held" and 5 < time.monotonic() - began < 11


def keepalive_notices_a_power_failure():
    near, process = far_connection()
    near.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    near.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 100)
    began = time.monotonic()
    simulator.fail_power(process.pid, tempfile.mkdtemp())
    assert error_of(near.recv, 1) == errno.ECONNRESET and time.monotonic() - began > 99


def a_power_failure_loses_only_what_was_not_synced():
    simulator.set_weather(keeps_undo=1)
    folder, old, new = pathlib.Path(tempfile.mkdtemp()), b"o" * 4096, b"n" * 8192
    for number in range(30):
        with open(folder / str(number), "wb", buffering=0) as file:
            file.write(old)
            sync = threading.Thread(target=os.fdatasync, args=[file.fileno()])
            sync.start()
            time.sleep(0.0001)
            file.write(new)  # The sync has begun, so it does not cover this.
            sync.join()
    simulator.fail_power(0, folder)
    contents = {path.read_bytes() for path in folder.iterdir()}
    assert old in contents and old + new not in contents and all(content.startswith(old) for content in contents)
    assert any(b"\0n" in content for content in contents), "no write is torn"


DRIVERS = [an_hour_passes_at_once, a_shell_runs_a_pipeline, a_timer_rings, a_child_dies_with_its_parent, a_paused_process_shows_as_stopped,
           closing_with_unread_data_resets, a_cut_holds_packets_until_it_heals, keepalive_notices_a_power_failure,
           a_power_failure_loses_only_what_was_not_synced]

if __name__ == "__main__":
    simulator.LIBRARY.sim_begin()
    globals()[sys.argv[1]]()
