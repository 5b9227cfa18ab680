"""Imitates what a systemd service puts around a program: a fatal filter of system calls, and the notify socket."""
import ctypes
import os
import platform
import socket
import struct
import sys

# The system calls in systemd's sets @resources and @chown, which Debian's redis-server.service forbids.
FORBIDDEN = {
    "x86_64": {"sched_setaffinity": 203, "sched_setscheduler": 144, "sched_setparam": 142, "sched_setattr": 314,
               "setpriority": 141, "setrlimit": 160, "ioprio_set": 251, "mbind": 237, "set_mempolicy": 238,
               "migrate_pages": 256, "move_pages": 279, "chown": 92, "fchown": 93, "lchown": 94, "fchownat": 260},
    "aarch64": {"sched_setaffinity": 122, "sched_setscheduler": 119, "sched_setparam": 118, "sched_setattr": 274,
                "setpriority": 140, "setrlimit": 164, "ioprio_set": 30, "mbind": 235, "set_mempolicy": 237,
                "migrate_pages": 238, "move_pages": 239, "fchown": 55, "fchownat": 54},
}
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, SECCOMP_MODE_FILTER = 22, 38, 2
LOAD_NUMBER, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
KILL_PROCESS, ALLOW = 0x80000000, 0x7FFF0000


def forbid():
    """Installs a filter that kills this process for any call in FORBIDDEN, also after an exec."""
    numbers = FORBIDDEN[platform.machine()].values()
    steps = [struct.pack("HBBI", LOAD_NUMBER, 0, 0, 0)]
    steps += [struct.pack("HBBI", JUMP_IF_EQUAL, len(numbers) - i, 0, n) for i, n in enumerate(numbers)]
    steps += [struct.pack("HBBI", RETURN, 0, 0, ALLOW), struct.pack("HBBI", RETURN, 0, 0, KILL_PROCESS)]
    code = ctypes.create_string_buffer(b"".join(steps))
    program = ctypes.create_string_buffer(struct.pack("HxxxxxxP", len(steps), ctypes.addressof(code)))
    libc = ctypes.CDLL(None, use_errno=True)
    assert libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
    assert libc.prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, program, 0, 0) == 0, os.strerror(ctypes.get_errno())


def filtered(binary, folder, *args):
    """Creates a wrapper program that runs `binary` under the filter, with `args` before its own arguments."""
    path = folder / "filtered"
    path.write_text(f"#!/bin/sh\nexec {sys.executable} {os.path.abspath(__file__)} {binary} {' '.join(map(str, args))} \"$@\"\n")
    path.chmod(0o755)
    return str(path)


class Notified:
    """The service manager's end of NOTIFY_SOCKET. `name` is a path, or @name for an abstract socket."""

    def __init__(self, name):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind("\0" + name[1:] if name[0] == "@" else name)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def wait(self, line, seconds=60):
        """Returns the messages up to the one that contains `line`, each as a list of lines."""
        seen = []
        self.socket.settimeout(seconds)
        while not seen or line not in seen[-1]:
            seen.append(self.socket.recv(4096).decode().split("\n"))
        return seen


if __name__ == "__main__":
    forbid()
    os.execv(sys.argv[1], sys.argv[1:])
