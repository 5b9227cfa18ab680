"""An emulated machine without a network, on which tests run shell scripts as root."""
import base64
import socket
import subprocess
import time

from moonlib.server import dying_with_us

CPU_MODEL = "Nehalem"  # This is the oldest CPU that Moon is built for (x86-64-v2).
# Fixed addresses let QEMU reuse its translation of a program, which then starts twice as fast.
# The other options of the second line turn off kernel hardening and self-tests, which are slow to emulate.
KERNEL_OPTIONS = ("root=/dev/vda rw console=ttyS0 quiet panic=1 tsc=reliable systemd.mask=getty.target "
                  "norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests")
# The guest's clock advances by a nanosecond per instruction, so that its timeouts do not depend on the speed or the load of the host.
# By the host's clock, four emulated nodes need longer for their TLS handshakes than the cluster bus allows.
# A guest with several CPUs uses the host's clock, because only then do its CPUs run in parallel.
OWN_CLOCK = ("-icount", "shift=0,sleep=on")
SILENT_SECONDS_MAX = 900


class Machine:
    """An emulated machine whose disk starts as a copy of the guest system's. The contents of the folder `files` appear under /mnt."""

    def __init__(self, system, files, folder):
        self.system, self.folder, self.process = system, folder, None
        subprocess.run(["cp", "--sparse=always", system / "disk", folder], check=True)
        subprocess.run(["mkfs.ext4", "-q", "-d", files, folder / "files", "256M"], check=True, capture_output=True)
        self.power_on()

    def power_on(self, cpus=1):
        self.port, far = socket.socketpair()
        with far:
            self.process = subprocess.Popen(dying_with_us([
                "qemu-system-x86_64", "-nodefaults", "-display", "none", "-nic", "none", "-no-reboot", "-accel", "tcg", "-cpu", CPU_MODEL,
                *(OWN_CLOCK if cpus == 1 else ()), "-smp", cpus, "-m", "3G",
                "-kernel", self.system / "kernel", "-initrd", self.system / "initrd", "-append", KERNEL_OPTIONS,
                "-drive", f"file={self.folder}/disk,format=raw,if=virtio", "-drive", f"file={self.folder}/files,format=raw,if=virtio,readonly=on",
                "-serial", f"file:{self.folder}/console.log", "-chardev", f"socket,id=tests,fd={far.fileno()}", "-serial", "chardev:tests",
            ]), stdin=subprocess.DEVNULL, pass_fds=[far.fileno()])
        self.port.settimeout(SILENT_SECONDS_MAX)
        self.lines = self.port.makefile(encoding="utf-8", errors="replace", newline="\n")
        self.finish()
        self.sh("mount -o ro /dev/vdb /mnt")

    def cut_power(self):
        """Cuts the power, and returns the running script's output that was not read yet."""
        self.process.kill()
        self.process.wait()
        with self.port, self.lines:
            return self.lines.read()

    def begin(self, script):
        self.port.sendall(base64.b64encode(script.encode()) + b"\n")

    def read_line(self):
        line = self.lines.readline()
        assert line, "the machine has stopped:\n" + (self.folder / "console.log").read_text(errors="replace")[-3000:]
        return line

    def finish(self):
        """Returns the status and the output of the script that has begun."""
        output = ""
        while not (line := self.read_line()).startswith("@status "):
            output += line
        return int(line.split()[1]), output.strip()

    def attempt(self, script):
        self.begin(script)
        return self.finish()

    def sh(self, script):
        status, output = self.attempt(script)
        assert status == 0, f"{script}\n{output[-6000:]}\n{self.attempt('journalctl -n 40 --no-pager')[1]}"
        return output

    def until(self, script, seconds=300):
        """Repeats the script until it succeeds."""
        end = time.monotonic() + seconds
        while (done := self.attempt(script))[0] != 0:
            if time.monotonic() > end:
                return self.sh(script)
            time.sleep(0.5)
        return done[1]
