"""The servers that a client program needs: a standalone one with a plain and a TLS port, and a one-node cluster."""
import contextlib
import subprocess
import threading

from moonlib.server import dying_with_us, free_port, start_moon, start_oracle
from moonlib.together import until

SECONDS_MAX = 600


class Served:
    """A server for the clients. `kind` is `redis`, or the number of Moon's shards."""

    def __init__(self, kind, certs, folder):
        self.kind, self.certs, self.folder = kind, certs, folder
        self.port, self.tls_port = None, free_port()
        self.server = self.start()
        self.port = self.server.port
        # A one-node cluster does not know its own address, and ioredis ignores nodes without one.
        self.cluster = self.start_kind(["--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1"], None, None)
        with self.cluster.client() as c:
            # Refuse cross-slot commands as Redis does, because the same programs also run on redis-server.
            c.call_raw("CONFIG", "SET", "cluster-allow-cross-slot", "no")
            c.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until(lambda: b"cluster_state:ok" in c.call("CLUSTER", "INFO"))  # redis-server takes a few seconds.

    def start_kind(self, args, folder, port):
        if self.kind == "redis":
            return start_oracle(args=args, folder=folder, port=port)
        return start_moon(shards=self.kind, args=args, folder=folder, port=port, appendonly="yes" if folder else "no")

    def start(self):
        # Whichever server runs, a program's data must survive a restart.
        args = ["--tls-port", self.tls_port, *self.certs.args(self.certs.pair), "--shutdown-on-sigterm", "save"]
        return self.start_kind(args, self.folder, self.port)

    def restart(self):
        assert self.server.stop() == 0
        self.server = self.start()

    def stop(self):
        self.server.stop()
        self.cluster.stop()

    def passes(self, argv, **more):
        """Runs a program of checks, and asserts that it passes. A check may be skipped on redis-server 7.0.15 as too new, but never on
        Moon."""
        lines, status = self.run(argv, **more)
        print("".join(lines))
        assert status == 0, "see its lines above"
        assert any(line.startswith("ok ") for line in lines)
        assert self.kind == "redis" or not any(line.startswith("skip ") for line in lines)

    def run(self, argv, word=None, **more):
        """Runs a program, and returns its output and exit status. If it prints the line `restart`, the server is restarted while the
        program waits for a line of input."""
        argv = [*argv, self.port, self.tls_port, self.cluster.port, self.certs.folder, *([word] if word else [])]
        lines = []
        with subprocess.Popen(dying_with_us(argv), stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              **more) as program:
            watchdog = threading.Timer(SECONDS_MAX, program.kill)
            watchdog.start()
            try:
                for line in program.stdout:
                    if line == "restart\n":
                        self.restart()
                        with contextlib.suppress(BrokenPipeError):
                            program.stdin.write("done\n")
                            program.stdin.flush()
                    else:
                        lines.append(line)
                program.wait()
            finally:  # After a failed restart the program still waits, and the timer would keep Python from exiting.
                watchdog.cancel()
                program.kill()
        return lines, program.returncode
