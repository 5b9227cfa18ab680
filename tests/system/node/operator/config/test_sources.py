"""Files and command lines that redis-server accepts must start Moon with the same settings. What is validated is the result of merging all
sources. The lines come from the stock files, units and images that users bring."""
import contextlib
import os
import signal
import subprocess

import pytest

from moonlib.reference import in_newest_words
from moonlib.resp import Client, Disconnected
from moonlib.server import free_port, moon_binary, reference_binary, start_moon
from moonlib.together import until

# These lines of the stock redis.conf of Debian 12, Redis 5 to 8 and Valkey might trouble Moon. The list includes what their CONFIG REWRITE
# adds.
STOCK = """\
# Redis configuration file example.
bind 127.0.0.1 -::1
protected-mode yes
tcp-backlog 511
daemonize no
pidfile "{dir}/redis.pid"
loglevel notice
logfile ""
databases 16
always-show-logo no
set-proc-title yes
proc-title-template "{{title}} {{listen-addr}} {{server-mode}}"
dbfilename dump.rdb
dir {dir}
lazyfree-lazy-user-flush no
oom-score-adj-values 0 200 800
appendonly no
appendfilename "appendonly.aof"
aof-load-truncated yes
lua-time-limit 5000
notify-keyspace-events ""
hash-max-ziplist-entries 512
client-output-buffer-limit normal 0 0 0
client-output-buffer-limit replica 256mb 64mb 60
client-output-buffer-limit pubsub 32mb 8mb 60
rdb-save-incremental-fsync yes
locale-collate ""
array-slice-size 4096
lazyexpire-nested-arbitrary-keys yes
tcp-keepalive-probes 3
log-format legacy
log-timestamp-format legacy
watchdog-period 0
latency-tracking-info-percentiles 50 99 99.9
user default on nopass sanitize-payload ~* &* alldbs +@all
"""
# The paths at which packages and images install their configuration.
INSTALLED = ("/etc/redis/redis.conf", "/etc/redis.conf", "/etc/valkey/valkey.conf", "/usr/local/etc/redis/redis.conf")
SHOWN = ("port", "bind", "save", "requirepass", "timeout", "hz", "maxclients", "maxmemory", "logfile", "syslog-ident",
         "client-output-buffer-limit", "appendfsync", "protected-mode", "databases")


def check(*words, stdin=None, env=None, cwd=None):
    """Runs moon --check-config, and returns its status and output."""
    run = subprocess.run([moon_binary(), *map(str, words)], input=stdin, capture_output=True, timeout=60, check=False, cwd=cwd,
                         env={**os.environ, **(env or {})})
    return run.returncode, (run.stdout + run.stderr).decode()


def settings(client):
    flat = [x.decode() for x in client.call("CONFIG", "GET", "*")]
    return dict(zip(flat[::2], flat[1::2]))


# ---- File encodings and line endings

FORMS = {
    "crlf": lambda t: t.replace("\n", "\r\n").encode(),
    "cr": lambda t: t.replace("\n", "\r").encode(),
    "mark": lambda t: b"\xef\xbb\xbf" + t.encode(),
    "mark and crlf": lambda t: b"\xef\xbb\xbf" + t.replace("\n", "\r\n").encode(),
    "utf-16": lambda t: t.replace("\n", "\r\n").encode("utf-16"),  # PowerShell's `echo … > moon.conf` writes this.
    "utf-16 be": lambda t: b"\xfe\xff" + t.encode("utf-16-be"),
    "utf-16 without a mark": lambda t: t.encode("utf-16-le"),
    "no last line end": lambda t: t.rstrip("\n").encode(),
    "last line end doubled": lambda t: t.replace("\n", "\r\r\n").encode(),
}


@pytest.mark.parametrize("form", FORMS)
def test_a_file_reads_the_same_however_it_was_saved(tmp_path, form):
    text = "# first\nhz 77\n\tmaxclients\t55 \nsyslog-ident \"päß 𝄞\"\n# last\ntimeout 9\n"
    main, part = tmp_path / "moon.conf", tmp_path / "part.conf"
    part.write_bytes(FORMS[form]("tcp-keepalive 8\n"))
    main.write_bytes(FORMS[form](text + f"include {part}\n"))
    with start_moon(args=["--config", main]) as node, node.client() as c:
        got = settings(c)
        assert (got["hz"], got["maxclients"], got["timeout"], got["tcp-keepalive"]) == ("77", "55", "9", "8")
        assert c.call("CONFIG", "GET", "syslog-ident")[1].decode() == "päß 𝄞"
        c.call("CONFIG", "SET", "hz", "78")
        assert c.call("CONFIG", "REWRITE") == b"OK"
    assert "hz 78\n" in main.read_text() and "# last\n" in main.read_text()
    main.write_bytes(FORMS[form]("# one\nhz 1\nnosuch 1\n"))
    assert f"{main}:3: unknown directive 'nosuch'" in check("--check-config", main)[1]


# ---- Renamed and disabled commands, as charts and images configure them

RENAMES = """rename-command FLUSHALL ""
rename-command CONFIG b840fc02d524045429941cc15f59e41cb7be6c52
rename-command get hole
rename-command hole "ho le"
rename-command Set GET
rename-command PING ping
"""


def test_commands_that_charts_take_away(tmp_path):
    """Moon lacks some of the commands that the file disables, which is no reason to refuse the file."""
    (tmp_path / "redis.conf").write_text("".join(f'rename-command {name} ""\n' for name in (
        "FLUSHDB", "FLUSHALL", "KEYS", "CONFIG", "SHUTDOWN", "DEBUG", "EVAL", "SAVE", "BGSAVE", "BGREWRITEAOF", "SLAVEOF", "REPLICAOF",
        "MODULE", "MIGRATE", "MONITOR", "ACL", "SORT", "PFADD")))
    assert check("--check-config", tmp_path / "redis.conf") == (0, "configuration is good\n")


def test_renamed_commands(tmp_path):
    """With renamed commands, replies, scripts and COMMAND behave as in redis-server. The WAL is unaffected by the renaming."""
    asked = [["flushall"], ["config", "get", "port"], ["b840fc02d524045429941cc15f59e41cb7be6c52", "GET", "timeout"], ["get", "k", "5"],
             ["ho le", "k"], ["HO LE", "k"], ["hole", "k"], ["set", "k", "6"], ["ho le"], ["PING"], ["command", "info", "flushall", "config"],
             ["command", "getkeys", "get", "k", "v"], ["command", "list", "filterby", "pattern", "flush*"],
             ["eval", "return redis.call('ho le', KEYS[1])", "1", "k"], ["eval", "return redis.pcall('FLUSHALL')", "0"],
             ["command", "list", "filterby", "pattern", "config*"], ["command", "docs", "flushall"]]
    (tmp_path / "redis.conf").write_text(RENAMES)
    words = [tmp_path / "redis.conf", "--rename-command", "append", "", "--bind", "127.0.0.1", "--dir", tmp_path, "--save", ""]
    found = []
    for binary in (reference_binary(), moon_binary()):
        port = free_port()
        with subprocess.Popen([binary, *words, "--port", str(port)], stdout=subprocess.DEVNULL) as process:
            def replies(process=process, port=port):
                assert process.poll() is None
                with contextlib.suppress(OSError), Client(port) as c:
                    return c.call_raw("ping") == b"+PONG\r\n" and [c.call_raw(*request) for request in asked]

            found.append(until(replies))
            process.kill()
    assert [sorted(in_newest_words(raw).split(b"\r\n")) for raw in found[0]] == [sorted(raw.split(b"\r\n")) for raw in found[1]]
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert c.call("GET", "k") == b"5"  # The renamed command was sent as GET, but logged as SET.
        assert c.call("COMMAND", "COUNT") == len(c.call("COMMAND"))


@pytest.mark.parametrize("line", ("rename-command nosuch x", "rename-command get set", "rename-command get", "rename-command get a b",
                                  'rename-command get ""\nrename-command get x', 'rename-command "config get" x'))
def test_renames_that_redis_refuses(tmp_path, line):
    (tmp_path / "moon.conf").write_text(line + "\n")
    status, said = check("--check-config", tmp_path / "moon.conf")
    assert status == 1 and "'rename-command" in said and said.count("\n") == 1


# ---- Comparison with redis-server: both get the same settings, or neither starts

PASSWORDS = ("a b", "it's", "#s3cret", "ab c", 'A\t"z', "pass#word", "--x7Qz", "x", "-", "# x", "--port", "--", 'a"b', "a'b", "a\\b", "a\\qb", "aqb")


def shown(client):
    flat = [x.decode() for x in client.call("CONFIG", "GET", *SHOWN)]
    found = dict(zip(flat[::2], flat[1::2]))
    return {name: found[name] for name in SHOWN}


def settings_of(port, process):
    """Returns the server's settings, or None if it did not start."""
    def settings():
        # The server may not be listening yet, or this is the listener of a killed one.
        with contextlib.suppress(OSError, Disconnected), Client(port) as c:
            said = c.call_raw("PING")
            if said.startswith(b"-LOADING"):
                return None
            if said == b"+PONG\r\n":
                return shown(c)
            found = [word for word in PASSWORDS if c.call_raw("AUTH", word) == b"+OK\r\n"]
            return {**shown(c), "requirepass": found[0]}

    found = until(lambda: process.poll() is not None or settings())
    return None if found is True else found


def start_both(folder, text="", words=(), stdin="", env=None):
    """Starts Redis and Moon with a file and further arguments, and returns their replies to CONFIG GET."""
    found = []
    for binary in (reference_binary(), moon_binary()):
        port, config = free_port(), folder / "redis.conf"
        config.write_text(f"port {port}\nbind 127.0.0.1\ndir {folder}\nsyslog-ident x\n{text}\n")
        with subprocess.Popen([binary, config, *words], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, cwd=folder,
                              stderr=subprocess.DEVNULL, env={**os.environ, **(env or {})}) as process:
            with contextlib.suppress(BrokenPipeError):  # The server has ended without reading its input.
                process.stdin.write(stdin.encode())
                process.stdin.close()
            try:
                found.append(settings_of(port, process))
            finally:
                process.kill()
        if found[-1] is not None:
            assert found[-1].pop("port") == str(port)
    return found


@pytest.mark.parametrize("text", (
    'requirepass "a b"', "requirepass it\\'s", "requirepass 'it\\'s'", "requirepass #s3cret", 'requirepass a"b c"',
    'requirepass "\\x41\\t\\"z"', 'requirepass "a\\"b"', "requirepass 'a\\'b'", "requirepass a\\b", 'requirepass "a\\\\b"', 'requirepass "a\\qb"',
    "requirepass 'a\\qb'", "requirepass pass#word", 'requirepass ""', "save 900 1\nsave 300 10",
    'save 900 1\nsave ""\nsave 60 5', 'save "900 1 60 2"', 'save ""', "save", "maxmemory 1g", "maxmemory 1GB", "maxmemory 100Kb",
    "TIMEOUT 7", "timeout 1\ntimeout 2", 'client-output-buffer-limit "pubsub 1mb 2mb 3"', "  # x", "maxmemory-policy NOEVICTION",
    "client-output-buffer-limit pubsub 1 2 3\nclient-output-buffer-limit slave 1 2 3", "user default on nopass ~* &* +@all",
    "user default on nopass sanitize-payload ~* &* +@all", "user default on >x ~* &* +@all", "replicaof no one", "slaveof NO ONE",
    "requirepass x\nuser default on #2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881 ~* &* +@all",
    "lua-replicate-commands yes", "list-max-ziplist-entries 512", 'logfile ""', "include no*.conf", "include part.conf",
    "include part.conf\ntimeout 3", "appendfsync ALWAYS", "syslog-ident 'a b'",
    # Both servers refuse these.
    'requirepass "a', "requirepass a b", 'requirepass "a"b', "timeout", "save 900", "hz 1 2", "include a b", "include nosuch.conf",
    "user", "nosuch 1"))
def test_lines_mean_what_they_mean_to_redis(tmp_path, text):
    (tmp_path / "part.conf").write_text("timeout 33\n")
    theirs, ours = start_both(tmp_path, text)
    assert theirs == ours


@pytest.mark.parametrize("words", (
    ["--timeout", "5", "--hz", "20"], ["--timeout 5", "--hz", "20"], ["--protected-mode no"], ["--save 20 1"], ["--save", "20", "1"],
    ["--save", "20 1"], ["--save", ""], ["--save", "--timeout", "5"], ["--timeout", "5", "--save"], ["--save", "60", "1", "--save", "9 9"],
    ["--"], ["--timeout", "5", "--"], ["--requirepass", "--"], ["--requirepass", "--x7Qz"], ["--requirepass", "a b"], ["--requirepass", "#s3cret"], ["--requirepass 'a b'"], ["timeout", "5"],
    ["timeout", "5", "--hz", "20"], ["--client-output-buffer-limit", "pubsub", "1", "2", "3"], ["--TIMEOUT", "5"], ["-"],
    ["--timeout", "5", "-"], ["--bind", "127.0.0.1", "127.0.0.2"], ["--bind", "127.0.0.1 127.0.0.2"], ["--include", "part.conf"],
    ["--supervised", "systemd", "--daemonize", "no"], ["--loglevel", "verbose"], ["--user", "default on nopass ~* &* +@all"],
    ["--user", "default", "on", "nopass", "~*", "&*", "+@all"], ["--replicaof", "no", "one"],
    # Both servers refuse these.
    ["--timeout"], ["--timeout", "--hz", "20"], ["--requirepass", "--port", "7"], ["-timeout", "5"], ["--nosuch", "1"], ["extra"],
    ["--timeout", "5", "6"], ["--timeout=5"], ["--requirepass 'x"]))
def test_command_lines_of_redis(tmp_path, words):
    (tmp_path / "part.conf").write_text("timeout 33\n")
    theirs, ours = start_both(tmp_path, "timeout 1\nsave 900 1", words, stdin="timeout 44\nhz 44\n")
    assert theirs == ours


# ---- Sources that are merged before validation

@pytest.mark.parametrize("text, words, env", (
    ("timeout abc", ["--timeout", "5"], {}), ("timeout abc", [], {"MOON_TIMEOUT": "5"}), ("timeout abc\ntimeout 5", [], {}),
    ("maxmemory-policy allkeys-lru", ["--maxmemory-policy", "noeviction"], {}), ("", ["--timeout", "5"], {"MOON_TIMEOUT": "abc"}),
    ("replicaof 10.0.0.1 6379", ["--replicaof", "no", "one"], {}), ("aclfile /etc/users.acl\naclfile ''", [], {}),
    # Kubernetes and Docker set these for services called moon, moon-tls, moon-cluster and redis.
    ("", [], {"MOON_PORT": "tcp://10.96.12.7:6379", "MOON_SERVICE_HOST": "10.96.12.7", "MOON_SERVICE_PORT": "6379",
              "MOON_PORT_6379_TCP": "tcp://10.96.12.7:6379", "MOON_PORT_6379_TCP_PORT": "6379"}),
    ("", [], {"MOON_PORT": "", "MOON_BIND": "", "MOON_APPENDONLY": ""}),  # Docker Compose sets empty values for ${PORT:-}.
    ("", ["--port", "7000"], {"MOON_PORT": "udp://[fd00::7]:6379", "MOON_TLS_PORT": "tcp://10.96.12.7:6379"}),
    ("", [], {"MOON_CLUSTER_PORT": "tcp://10.96.12.7:6379", "REDIS_PORT": "tcp://10.96.12.7:6379", "MOON_ADMIN_PORT": "sctp://1:2"})))
def test_what_is_overridden_is_no_reason_to_refuse(tmp_path, text, words, env):
    config = tmp_path / "moon.conf"
    config.write_text(text + "\n")
    assert check(config, *words, "--check-config", env=env) == (0, "configuration is good\n")


def test_variables_that_nearly_are_settings(tmp_path):
    """Some of the other variables come from Kubernetes, and some have nothing to do with Moon."""
    env = {"MOON_MAXMEMROY": "1gb", "MOON_SLAVE_PRIORITY": "7", "MOON_SERVICE_HOST": "10.96.12.7", "MOON_NAME": "/web/moon", "MOON_": "x",
           "MOON_" + "X" * 100: "y"}
    (tmp_path / "moon.conf").write_text("")
    assert check("--check-config", tmp_path / "moon.conf", env=env) == (
        0, "configuration is good\nMOON_MAXMEMROY: no such setting; did you mean 'maxmemory'?\n")
    assert "MOON_SLAVE_PRIORITY: 'replica-priority x': " in check("--check-config", env={"MOON_SLAVE_PRIORITY": "x"})[1]


def test_a_check_tells_what_has_no_effect(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("io-threads 4\nrequirepass “x”\n")
    status, said = check("--check-config", config)
    assert status == 0 and said.startswith("configuration is good\n")
    assert f"{config}:1: 'io-threads' is accepted but has no effect here" in said
    assert f"{config}:2: 'requirepass ***' is taken as it stands (it holds a curly quote: type a plain one)" in said
    config.write_text("timeout\u00a05\nhz １０\n")
    status, said = check("--check-config", config)
    assert status == 1 and "(it holds a no-break space: type a plain one)" in said and "(it holds wide characters" in said


def test_every_fault_is_told_once(tmp_path):
    config, part = tmp_path / "moon.conf", tmp_path / "part.conf"
    part.write_text("\nhz abc\n")
    config.write_text(f"timeuot 5\ninclude {part}\nreplicaof h x\nlogfile \"x\ntimeout 1 2\nport 99999\nport 70000\n")
    status, said = check(config, "--maxclients", "0", "--check-config", env={"MOON_DATABASES": "x"})
    lines = said.splitlines()
    assert status == 1 and len(lines) == 8 and all(line.startswith("moon: ") for line in lines), said
    for start in (f"{config}:1: unknown directive 'timeuot'; did you mean 'timeout'?", f"{part}:2: 'hz abc': ",
                  f"{config}:3: 'replicaof h x': ", f"{config}:4: quotes do not match", f"{config}:5: 'timeout 1 2': wrong number of arguments",
                  f"{config}:7: 'port 70000': ", "MOON_DATABASES: 'databases x': ", "--maxclients: 'maxclients \"0\"': "):
        assert sum(line.startswith("moon: " + start) for line in lines) == 1, (start, said)


def test_a_file_of_redis_survives_its_own_rewriting(tmp_path):
    """Moon reads a file that redis-server's CONFIG REWRITE has written, also with a password, and then rewrites it itself."""
    theirs = tmp_path / "redis.conf"
    for password in ("", "s e#cret"):
        theirs.write_text("timeout 5\n")
        port = free_port()
        with subprocess.Popen([reference_binary(), theirs, "--port", str(port), "--bind", "127.0.0.1", "--dir", tmp_path],
                              stdout=subprocess.DEVNULL) as process:
            while settings_of(port, process) is None:
                pass
            with Client(port) as c:
                c.call("CONFIG", "SET", "requirepass", password)
                assert c.call("CONFIG", "REWRITE") == b"OK"
            process.kill()
        assert "user default on" in theirs.read_text()
        for turn in range(2):
            with start_moon(args=["--config", theirs], folder=str(tmp_path)) as node:
                with Client(node.port) as c:
                    if password:
                        assert c.call_raw("PING").startswith(b"-NOAUTH")
                        assert c.call("AUTH", password) == b"OK"
                    assert c.call("CONFIG", "GET", "timeout")[1] == b"5"
                    c.call("CONFIG", "SET", "requirepass", password + str(turn) if password else "")
                    password = password + str(turn) if password else ""
                    c.call("CONFIG", "REWRITE")


# ---- a stock file

def run_stock(folder, text, *words, env=None):
    port, config = free_port(), folder / "redis.conf"
    config.write_text(STOCK.format(dir=folder) + f"port {port}\n" + text)
    return port, subprocess.Popen([moon_binary(), config, *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, cwd=folder,
                                  env={**os.environ, **(env or {})})


def stop(process):
    process.send_signal(signal.SIGTERM)
    return process.communicate(timeout=60)[0].decode()


def test_a_stock_file_keeps_its_data(tmp_path):
    """The stock file says `appendonly no` and relies on save points. Moon must still keep its data across a restart."""
    for wanted in (None, b"1"):
        port, process = run_stock(tmp_path, "")
        assert settings_of(port, process)["save"] == "3600 1 300 100 60 10000"
        with Client(port) as c:
            assert c.call("GET", "a") == wanted
            c.call("SET", "a", "1")
            assert b"data_is_kept:1\r" in c.call("INFO", "persistence")
            c.call("CONFIG", "REWRITE")  # redis-server would ignore its dump.rdb with `appendonly yes`.
        assert "\nappendonly no\n" in (tmp_path / "redis.conf").read_text()
        assert "'appendonly no' is not followed" in stop(process)


@pytest.mark.parametrize("save, told", (([], 1), (["--save", "60 1"], 1), (["--save", ""], 0)))
def test_a_node_that_keeps_nothing_says_so(tmp_path, save, told):
    port, process = run_stock(tmp_path, "", "--appendonly", "no", *save)
    assert settings_of(port, process)
    with Client(port) as c:
        assert b"data_is_kept:0\r" in c.call("INFO", "persistence")
    assert stop(process).count("WHAT WAS CHANGED SINCE THE LAST SAVE POINT IS LOST") == told


@pytest.mark.parametrize("path", INSTALLED)
def test_an_installed_file_starts_unchanged(tmp_path, path):
    if not os.path.exists(path):
        pytest.skip(f"{path} is not installed here")
    port = free_port()
    words = ["--port", str(port), "--dir", tmp_path, "--logfile", "", "--pidfile", "", "--daemonize", "no"]
    with subprocess.Popen([moon_binary(), path, *words], stdout=subprocess.DEVNULL) as process:
        assert settings_of(port, process)
        process.kill()


def test_daemonize(tmp_path):
    """With daemonize, the command returns once the node listens, or reports why it does not."""
    port, process = run_stock(tmp_path, "daemonize yes\nlogfile moon.log\n")
    assert process.wait(60) == 0
    with Client(port) as c:
        assert c.call("PING") == b"PONG"
        pid = int((tmp_path / "redis.pid").read_text())
        assert pid != process.pid and os.getsid(pid) == pid
        assert f"process_id:{pid}\r".encode() in c.call("INFO", "server")
    again = subprocess.run([moon_binary(), tmp_path / "redis.conf"], capture_output=True, timeout=60, check=False)
    assert again.returncode == 1
    os.kill(pid, signal.SIGTERM)
    until(lambda: not (tmp_path / "redis.pid").exists())
    assert "Ready to accept" in (tmp_path / "moon.log").read_text()
    process.stdout.close()


@pytest.mark.parametrize("words, env", ((["--supervised", "systemd", "--daemonize", "no"], {}),
                                        (["--supervised", "auto"], {"NOTIFY_SOCKET": "/nonexistent/notify"})))
def test_under_a_supervisor_it_stays(tmp_path, words, env):
    """Debian's unit starts redis-server this way, with a file that says `daemonize yes`."""
    port, process = run_stock(tmp_path, "daemonize yes\n", *words, env=env)
    assert settings_of(port, process)
    assert "Ready to accept" in stop(process)


@pytest.mark.parametrize("option, status, text", (("--version", 0, "Moon server v="), ("-v", 0, "Moon server v="), ("-h", 0, "Usage: moon"),
                                                  ("--help", 0, "--port 6379"), ("--test-memory", 1, "memtester")))
def test_questions(option, status, text):
    got = check(option)
    assert got[0] == status and text in got[1]


def test_a_password_may_look_like_a_question(tmp_path):
    assert check("--requirepass", "--help", "--check-config", cwd=tmp_path) == (0, "configuration is good\n")
