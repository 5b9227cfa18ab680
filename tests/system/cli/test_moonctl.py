"""Tests moonctl against real nodes. The verbs for files, bench and raft have their own tests."""
import concurrent.futures
import contextlib
import json
import os
import pty
import select
import signal
import socket
import struct
import subprocess
import termios

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.server import free_port, moonctl_binary, start_moon, start_oracle
from moonlib.together import of_threads, until

MOONCTL = moonctl_binary()
ENV = {"PATH": f"{os.path.dirname(MOONCTL)}:{os.environ['PATH']}", "TERM": "xterm"}
USAGE, NOT_FOUND, AUTH, REFUSED, TIMEOUT, UNHEALTHY = 2, 3, 4, 5, 6, 10


def run(*words, code=0, stdin="", **env):
    done = subprocess.run([MOONCTL, *map(str, words)], input=stdin, capture_output=True, encoding="utf-8", env={**ENV, **env}, check=False)
    assert code in (None, done.returncode), done
    return done


def ctl(node, verb, *words, **more):
    return run(verb, "-p", node.port, "--timeout", "1m", *words, **more)


def ask(node, verb, *words, **more):
    return json.loads(ctl(node, verb, "-o", "json", *words, **more).stdout)


def column(rows, name):
    return [row[name] for row in rows]


@pytest.fixture(name="node")
def fixture_node():
    with start_moon(shards=2) as node:
        node.call = node.client().call
        yield node


@pytest.fixture(scope="module", name="cluster")
def fixture_cluster():
    with start_cluster(primaries=3) as cluster:
        ctl(cluster.nodes[0], "health", "--wait", "1m")
        yield cluster


class Terminal(contextlib.AbstractContextManager):
    def __init__(self, *words, **env):
        self.screen, theirs = pty.openpty()
        self.process = subprocess.Popen([MOONCTL, *map(str, words)], stdin=theirs, stdout=theirs, stderr=theirs, env={**ENV, **env})
        os.close(theirs)
        self.seen = b""

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.screen)

    def type(self, keys, *expected):
        os.write(self.screen, keys.encode())
        for text in map(str.encode, expected):
            while text not in self.seen:
                assert select.select([self.screen], [], [], 60)[0], (text, self.seen)
                self.seen += os.read(self.screen, 4096)
            self.seen = self.seen.split(text, 1)[1]

    def edit(self, keys, *expected):
        """Types the keys once the line editor is ready for input."""
        until(lambda: not termios.tcgetattr(self.screen)[3] & termios.ICANON)
        self.type(keys, *expected)


# ---- Behaviour common to all verbs

def test_help_and_wrong_use():
    for verb in run("--words").stdout.split():
        assert run("help", verb).stdout.startswith("usage: moonctl")
    for words, said in {"statsu": "moonctl status", "-p 1 status": "verb comes first", "keys": "find|big", "keys fnd": "find|big",
                        "status now": "too many", "health --wait soon": "30s", "config set hz": "pairs", "keys delete": "--prefix",
                        "keys delete --prefix a b": "no pattern", "ping -u redis://:secret@127.0.0.1": "processes"}.items():
        assert said in run(*words.split(), code=USAGE).stderr


@pytest.mark.parametrize("shell, script", [
    ("bash", 'source <(moonctl completion bash); t() { COMP_WORDS=(moonctl "$@") COMP_CWORD=$#; _moonctl; echo "${COMPREPLY[@]}"; }'),
    pytest.param("zsh", 'compdef() {}; compadd() { echo ${(M)@:#$PREFIX*} }; source <(moonctl completion zsh); '
                 't() { words=(moonctl $@) CURRENT=$(($# + 1)) PREFIX=$@[-1]; _moonctl }', marks=pytest.mark.full),
    pytest.param("fish", 'moonctl completion fish | source; function t; complete -C "moonctl $argv"; end', marks=pytest.mark.full),
], ids=["bash", "zsh", "fish"])
def test_completion(shell, script, tmp_path):
    offered = subprocess.check_output([shell, "-c", script + "; t doc; t backup ver; t keys find --pre"], env={**ENV, "HOME": str(tmp_path)},
                                      cwd=tmp_path, stdin=subprocess.DEVNULL, text=True)
    assert offered.split() == ["doctor", "verify", "--prefix"]


def test_passwords_urls_and_contexts(node, tmp_path):
    node.call("CONFIG", "SET", "requirepass", "a:b @c")
    for verb in ("ping", "status", "health", "doctor", "top", "keys find", "config get", "shell PING", "node list", "failover"):
        assert "MOONCTL_AUTH" in ctl(node, *verb.split(), code=AUTH).stderr
    ctl(node, "ping", code=AUTH, MOONCTL_AUTH="wrong")
    ctl(node, "ping", MOONCTL_AUTH="default:a:b @c")
    (tmp_path / "password").write_bytes(b"\xef\xbb\xbfa:b @c\r\n")
    assert ctl(node, "ping", "--password-file", tmp_path / "password").stdout == "PONG\n"
    url = f"redis://:a:b%20@c@127.0.0.1:{node.port}/2"
    (tmp_path / "moon").mkdir()
    (tmp_path / "moon/contexts").write_text(f"# mine\r\n\r\n prod\t {url}\r\n")
    assert " db=2 " in run("shell", "-c", "prod", "CLIENT", "INFO", XDG_CONFIG_HOME=str(tmp_path)).stdout
    assert " db=0 " in run("shell", "-n", 0, "CLIENT", "INFO", MOON_URL=url).stdout
    run("ping", "-c", "none", code=NOT_FOUND, XDG_CONFIG_HOME=str(tmp_path))


@pytest.mark.heavy
def test_tls_checks_the_name(tmp_path):
    certs, port = Certificates(tmp_path), free_port()
    pair = certs.make("node", "IP:127.0.0.1")
    with start_moon(args=["--tls-port", port, *certs.args(pair)]):
        tls = ["-p", port, "--cacert", certs.ca, "--cert", pair[0], "--key", pair[1]]
        findings = json.loads(run("doctor", "-o", "json", *tls, code=None).stdout)["findings"]
        assert [(f["result"], f["finding"]) for f in findings if f["check"] == "certificate"] == [("warning", "2.0 days left")]
        assert "mismatch" in run("ping", *tls, "--sni", "other", code=1).stderr
        assert "--cacert" in run("ping", "-p", port, "--tls", code=1).stderr
        assert "--tls" in run("ping", "-p", port, code=REFUSED).stderr
        run("ping", "-p", port, "--cert", pair[0], "--key", pair[1], SSL_CERT_FILE=str(certs.ca))
        run("ping", "-p", port, "--cert", pair[0], "--key", pair[1], "--known-cert", pair[0], SSL_CERT_FILE=str(tmp_path / "missing"))


def test_a_node_that_is_gone_or_silent():
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        port = silent.getsockname()[1]
        assert "Is the node running?" in run("status", "-p", port, code=1).stderr
        assert "cannot connect" in run("health", "-p", port, code=UNHEALTHY).stdout
        silent.listen()
        run("ping", "-p", port, "--timeout", "50ms", code=TIMEOUT)


# ---- one node

def test_status_and_health(node):
    node.call("MSET", "a", 1, "b", 2)
    status = ask(node, "status")
    assert (status["schema"], status["state"], status["problems"]) == ("moonctl.status/1", "healthy", [])
    assert [(n["role"], n["keys"], n["shards"]) for n in status["nodes"]] == [("primary", 2, 2)]
    assert "iB" in (table := ctl(node, "status").stdout) and "\033" not in table
    node.call("CONFIG", "SET", "maxmemory", 1)
    assert "memory is full" in ask(node, "health", code=UNHEALTHY)["problems"][0]["problem"]
    ctl(node, "health", "--local")
    with Terminal("health", "-p", node.port, "--wait", "1m") as waiting, Terminal("status", "-p", node.port, "-w", NO_COLOR="1") as watching:
        waiting.type("", "waiting", "memory is full")
        watching.type("", " unhealthy")
        node.call("CONFIG", "SET", "maxmemory", 0)
        watching.type("", " healthy")
        assert waiting.process.wait() == 0


def test_doctor(node):
    def results(**more):
        findings = ask(node, "doctor", **more)["findings"]
        assert all((f["result"] == "ok") == (f["advice"] == "") for f in findings)
        return {f["check"]: f["result"] for f in findings}.items()

    assert results(code=None) >= {"node": "ok", "durability": "warning", "maxmemory": "warning", "access": "ok", "memory": "ok"}.items()
    ctl(node, "doctor", "--strict", code=UNHEALTHY)
    node.call("CONFIG", "SET", "maxmemory", "1000000gb")
    assert results(code=UNHEALTHY) >= {"maxmemory": "ok", "memory": "problem"}.items()


def test_top_and_hot_keys(node):
    def under_load(*words):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            answer = pool.submit(ask, node, *words)
            until(lambda: node.call("INCR", "busy") and answer.done())
            return answer.result()

    node.call("SET", "before", 1)
    top = until(lambda: (seen := under_load("top", "--count", 1, "-i", "0.2"))["hot_keys"] and seen["commands"] and seen["commands"][0]["p50_seconds"] and seen)
    assert {"incr", "set"} & set(column(top["commands"], "command")) == {"incr"} and column(top["hot_keys"], "key") == ["busy"]
    assert column(until(lambda: under_load("keys", "hot", "--duration", "200ms")["keys"]), "key") == ["busy"]


def test_keys_find_big_and_ttl(node):
    node.client().pipeline([("SET", f"k:{i}", "v") for i in range(1500)] + [("SET", b"\xff\033[2J\n", "x" * 9000, "EX", 7200), ("RPUSH", "ä", "x" * 5000)])
    assert set(ctl(node, "keys", "find", "k:*", "-o", "tsv").stdout.split()) == {f"k:{i}" for i in range(1500)}
    assert len(ask(node, "keys", "find", "--limit", 7)["keys"]) == 7
    assert ctl(node, "keys", "find", "--type", "list", "-o", "jsonl").stdout == '{"key":"ä"}\n'
    assert ask(node, "keys", "find", "none*", code=NOT_FOUND)["keys"] == []
    assert [line[:21] for line in ctl(node, "keys", "big", "--limit", 2).stdout.splitlines()] == [
        "KEY            TYPE  ", r"\xff\x1b[2J\n  string", "ä              list  "]
    assert column(ask(node, "keys", "ttl")["lifetimes"], "keys") == [1501, 0, 0, 1, 0, 0]


def test_keys_delete_counts_first_and_takes_the_prefix_literally(node):
    node.call("MSET", "a*[1", 1, b"a*[\xff", 2, "ab[1", 3)
    delete = ["keys", "delete", "--prefix", "a*["]
    assert "--yes" in ctl(node, *delete, code=REFUSED).stderr
    assert ask(node, *delete, "--dry-run", "--yes") == {"schema": "moonctl.keys.delete/1", "matched": 2, "deleted": 0}
    for answer, code, left in (("no", REFUSED, 3), ("yes", 0, 1)):
        with Terminal(*delete, "-p", node.port) as terminal:
            terminal.type(answer + "\n", "2 keys", f":{node.port}", "Type yes")
            assert (terminal.process.wait(), node.call("DBSIZE")) == (code, left)


def test_config(tmp_path):
    file = tmp_path / "moon.conf"
    file.write_text("hz 11\ntls-key-file-pass secret\n")
    with start_moon(args=["--config", file]) as node:
        ctl(node, "config", "set", "hz", 12, "--dry-run")
        ctl(node, "config", "set", "hz", 13, "maxmemory", "much", code=REFUSED)
        ctl(node, "config", "set", "hz", 14, "none", 1, code=NOT_FOUND)
        assert ask(node, "config", "get", "hz")["settings"] == [{"name": "hz", "value": "11"}]
        assert column(ask(node, "config", "set", "HZ", 15, "slowlog-log-slower-than", -1, "--rewrite")["changed"], "before") == ["11", "10000"]
        assert "hz 15" in file.read_text()
        assert " secret" not in ctl(node, "config", "get").stdout and " secret" in ctl(node, "config", "get", "--show-secrets").stdout
    run("config", "check", file)
    file.write_text("maxmemroy 1\n")
    assert "maxmemory" in run("config", "check", file, code=1).stderr


def test_shell_in_scripts(node):
    script = '\ufeff# comment\r\nHSET h "a b" "\\xff\\n"\r\n\r\nHGETALL h\nZINCRBY z 1.5 m\nGET h\nSET never 1'
    done = ctl(node, "shell", stdin=script, code=1)
    assert done.stdout == '(integer) 1\n1# "a b" => "\\xff\\n"\n(double) 1.5\n' and "WRONGTYPE" in done.stderr and "line 6" in done.stderr
    assert "quotes" in ctl(node, "shell", stdin='GET "a', code=USAGE).stderr
    assert ask(node, "shell", "HGETALL", "h") == {"map": [["a b", {"base64": "/wo="}]]}
    assert ctl(node, "shell", "--raw", "ZRANGE", "z", 0, -1).stdout == "m\n"
    assert ctl(node, "shell", "help", "config", "set").stdout.startswith("CONFIG SET parameter value [parameter value ...]\n")
    ctl(node, "shell", "flushall", code=REFUSED)
    assert node.call("DBSIZE") == 2
    ctl(node, "shell", "--yes", "flushall")
    assert node.call("DBSIZE") == 0


def test_shell_takes_continued_lines(node):
    script = """# It's a comment.\r\n> RPUSH l one \\\r\n  "two\nlines" 'it\\'s\n"\\x41"' "no \\\nbreak" back\\\nPING\n"""
    assert ctl(node, "shell", stdin=script).stdout == "(integer) 5\nPONG\n"
    assert node.call("LRANGE", "l", 0, -1) == [b"one", b"two\nlines", b"it's\n\"\\x41\"", b"no break", b"back\\"]
    for cut_short, said in (("DEL l \\\n", "backslash"), ("DEL l 'a\nPING\n", "quotes"), ("DEL l \\\n" + "a \\\n" * 40000 + "b", "64 KiB")):
        told = ctl(node, "shell", stdin="PING\n" + cut_short, code=USAGE).stderr
        assert said in told and "stopped at line 2" in told
    assert node.call("EXISTS", "l") == 1


def pretty(node, *words):
    return ctl(node, "shell", "--pretty", *words).stdout


def test_shell_prints_tables(node):
    cypher = "CREATE p = (a:Moon {name: 'Io'})<-[:HAS]-() RETURN a.name AS name, p, vecf32(range(1, 20)) AS v, null AS none"
    assert pretty(node, "GRAPH.QUERY", "g", cypher).startswith("""\
name  p                                   v                        none
----  ----------------------------------  -----------------------  ----
Io    (0:Moon {name: "Io"})<-[0:HAS]-(1)  [1, 2, 3, … 20 numbers]  null
(1 row)
Labels added: 1
""")
    node.call(*"FT.CREATE docs SCHEMA t TEXT SORTABLE".split())
    node.call("HSET", "doc:1", "t", "a\x1b[2J", "v", struct.pack("<384f", *[0.25] * 384))
    node.call("HSET", "doc:2", "t", "b", "id", "7")
    assert pretty(node, *"FT.SEARCH docs * SORTBY t".split()) == """\
__key  t         v                                    id
-----  --------  -----------------------------------  --
doc:1  a\\x1b[2J  [0.25, 0.25, 0.25, … 384 × FLOAT32]
doc:2  b                                              7
(2 rows of 2)
"""
    assert pretty(node, *"FT.AGGREGATE docs * GROUPBY 0 REDUCE COUNT 0 AS n".split()) == "n\n-\n2\n(1 row of 1)\n"
    assert pretty(node, "FT.SEARCH", "docs", "absent") == "(0 rows of 0)\n"
    assert "× FLOAT32" in pretty(node, "HGETALL", "doc:1")
    assert ctl(node, "shell", "GRAPH.QUERY", "g", "RETURN 1 AS n").stdout.startswith('1) 1) "n"'), "a program gets what it always got"


def test_shell_indents_json(node):
    document = {"name": 'a "b", {c}\\', "none": {}, "list": [[], {"on": True}], "é": -1.5e-30}
    node.call("SET", "j", json.dumps(document, ensure_ascii=False, separators=(",", ":")))
    assert pretty(node, "GET", "j") == json.dumps(document, ensure_ascii=False, indent=2) + "\n"
    node.call("JSON.SET", "d", "$", json.dumps({"size": [1, 2], "vec": list(range(384))}))
    assert pretty(node, "JSON.GET", "d") == '{\n  "size": [1, 2],\n  "vec": [0, 1, 2, … 384 numbers]\n}\n'
    for other in ('{"a":1} x', '["\x1b"]', '["\x9b"]', "[1 2]", '{"a', "[" * 10000, "[hello]", "[1,", '["\\'):
        node.call("SET", "j", other.encode())
        assert pretty(node, "GET", "j") == ctl(node, "shell", "GET", "j").stdout


def test_shell_completes_keys_of_the_whole_cluster(cluster, tmp_path):
    first = cluster.nodes[0]
    ctl(first, "shell", stdin='SET a:only 1\nSET b:größe 2\nSET "c: spaced" 3\nSET *star 4\n')
    with Terminal("shell", "-p", first.port, HOME=str(tmp_path)) as shell:
        for start, value in (("a:", 1), ("b:grö", 2), ("c:", 3), ('"c: s', 3), ("*", 4)):
            shell.edit(f"get {start}\t\r", f'"{value}"\r\n', "primary> ")
        shell.edit("del \\\r", "...> ")
        shell.edit("a:only\r", "(integer) 1", "primary> ")
    ctl(first, "shell", stdin='DEL b:größe\nDEL "c: spaced"\nDEL *star\n')


def test_shell_at_a_terminal(node, tmp_path):
    with Terminal("shell", "-p", node.port, HOME=str(tmp_path)) as shell:
        shell.edit("select 1\r", "OK", f"127.0.0.1:{node.port}[1] primary> ")
        shell.edit("setra\t", "key offset value")
        shell.edit("k ", "\033[2moffset value")
        shell.edit("0 ä\r", "(integer) 2", "primary> ")
        shell.edit("acl setuser u >secret\r", "OK", "primary> ")
        shell.edit("flusha\t\r", f"FLUSHALL on 127.0.0.1:{node.port} (primary)?")
        shell.type("\n", "nothing was changed", "primary> ")
        shell.edit("subscribe news\r", "Ctrl-C")
        node.call("PUBLISH", "news", "hello")
        shell.type("", '3> "hello"')
        shell.process.send_signal(signal.SIGINT)
        shell.type("", "primary> ")
        shell.edit("get k\r", '"ä"', "primary> ")
        shell.edit("\033[A\r", '"ä"', "primary> ")
        shell.edit("\x04")
        assert shell.process.wait() == 0
    history = tmp_path / ".moonctl_history"
    assert b"news" in history.read_bytes() and b"secret" not in history.read_bytes() and history.stat().st_mode & 0o77 == 0


def remembered(server, home, lines):
    """Types the lines, and returns the history."""
    with Terminal("shell", "-p", server.port, HOME=str(home)) as shell:
        shell.type("", "primary> ")
        for line in lines:
            shell.edit(line + "\r", "\n", "primary> ")
        shell.edit("\x04")
        assert shell.process.wait() == 0
    return (home / ".moonctl_history").read_text().replace("\\040", " ").splitlines()[1:]


SECRET_LINES = ["AUTH hush", "auth u hush", "HELLO 3 AUTH u hush", "HELLO 3 AUHT u hush", "AUHT hush", "hush", "ACL SETUSER u >hush",
                "ACL SETUSR u >hush", "ACL DRYRUN default AUTH hush", "WS CREATE x TOKEN hush", "WS CREATE y TOKN hush", "WS AUTH x hush",
                "MIGRATE 127.0.0.1 0 none 0 1 AUTH hush", "COMMAND GETKEYS MIGRATE h 0 k 0 1 AUTH2 u hush", "CONFIG SET requirepas hush",
                "CONFIG SET hz 10 masterauth hush", "CONFIG SET hz masterauth hush"]


def test_the_shell_keeps_no_secret_and_all_else(node, tmp_path):
    plain = ["SET auth token", "config set hz 11 MAXMEMORY 0", "CONFIG GET requirepass", "HELLO 3", "SCAN 0", "WS CREATE z", "GET"]
    assert remembered(node, tmp_path, SECRET_LINES + plain) == plain


def test_the_shell_keeps_no_secret_of_a_server_that_names_none(tmp_path):
    with start_oracle() as redis:
        assert remembered(redis, tmp_path, [*SECRET_LINES, "SET k v", "DBSIZE"]) == ["SET k v", "DBSIZE"]


def test_the_shell_keeps_no_secret_of_a_renamed_command(tmp_path):
    (tmp_path / "moon.conf").write_text("rename-command ECHO SAY\nrename-command AUTH ECHO\nrename-command WS TENANT\n")
    with start_moon(args=["--include", str(tmp_path / "moon.conf")]) as node:
        assert node.client().call("SAY", "so") == b"so"
        assert remembered(node, tmp_path, ["ECHO hush", "TENANT CREATE x TOKEN hush", "GET k"]) == ["GET k"]


def test_the_shell_keeps_nothing_until_it_is_told(node, tmp_path):
    node.call("ACL", "SETUSER", "admin", "on", ">hush", "~*", "+@all")
    node.call("ACL", "SETUSER", "default", "-command")
    assert remembered(node, tmp_path, [*SECRET_LINES, "GET before", "AUTH admin hush", "GET after"]) == ["GET after"]


# ---- a cluster

def test_any_node_stands_for_its_cluster(cluster):
    first, second, _ = cluster.nodes
    ctl(first, "shell", stdin="".join(f"SET k:{i} v\n" for i in range(20)))
    nodes = ask(second, "status")["nodes"]
    assert (len(nodes), sum(column(nodes, "keys")), sum(column(nodes, "slots"))) == (3, 20, 16384)
    assert set(column(ask(first, "node", "list")["nodes"], "id")) == {node.id for node in cluster.nodes}
    assert column(ask(first, "doctor", code=None)["findings"], "check").count("replicas") == 3
    assert ask(first, "keys", "delete", "--prefix", "k:", "--yes")["deleted"] == 20
    assert "no replica" in ctl(first, "node", "drain", "--yes", code=REFUSED).stderr


def test_config_of_all_nodes(cluster):
    first, second, _ = cluster.nodes
    ctl(second, "config", "set", "hz", 20)
    assert sorted(column(ask(first, "config", "diff", code=UNHEALTHY)["settings"], "value")) == ["10", "10", "20"]
    ctl(first, "config", "set", "hz", 30, "--all")
    assert ask(first, "config", "diff")["settings"] == []


def test_failover_and_drain():
    # Only moonctl changes roles here, however busy the machine is.
    with start_cluster(primaries=1, replicas=1, args=["--cluster-replica-no-failover", "yes"]) as cluster:
        first, second = cluster.nodes
        ctl(first, "health", "--wait", "1m")
        soon(lambda: first.error("SET", "k", "v") == "")
        soon(lambda: column(ask(first, "status")["replicas"], "replica") == [f"127.0.0.1:{second.port}"])
        ctl(second, "failover", code=REFUSED)
        ctl(second, "failover", "--dry-run")
        assert ask(second, "node", "drain")["result"] == "nothing to hand over"
        for words, successor in ((["failover"], second), (["node", "drain"], first)):
            assert ask(second, *words, "--yes", "--wait", "1m")["primary"] == f"127.0.0.1:{successor.port}"
            assert "myself,master" in successor.text("CLUSTER", "NODES")
        soon(lambda: ctl(second, "shell", "GET", "k", code=None).stdout == '"v"\n')
        second.kill()
        assert f"127.0.0.1:{second.port}" in column(ask(first, "health", code=UNHEALTHY)["problems"], "node")


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX], ids=["tcp", "unix"])
def test_connecting_goes_on_after_the_process_was_stopped(tmp_path, family):
    with socket.socket(family) as listener, socket.socket(family) as first:
        listener.bind(("127.0.0.1", 0) if family == socket.AF_INET else str(tmp_path / "s"))
        listener.listen(0)
        first.connect(address := listener.getsockname())  # This fills the backlog, so moonctl has to wait.
        select.select([listener], [], [])
        where = ["-h", address[0], "-p", str(address[1])] if family == socket.AF_INET else ["-s", address]
        with subprocess.Popen([MOONCTL, "status", "--timeout", "5m", *where], env=ENV, stderr=subprocess.PIPE) as process:
            try:
                until(lambda: any("connect" in at or at in ("wait_woken", "unix_wait_for_peer") for at, in of_threads(process.pid, "wchan").values()))
                process.send_signal(signal.SIGSTOP)
                os.waitpid(process.pid, os.WUNTRACED)
                process.send_signal(signal.SIGCONT)
                listener.accept()[0].close()
                assert listener in select.select([listener, process.stderr], [], [])[0], process.stderr.read()
                with listener.accept()[0] as second:
                    assert b"HELLO" in second.recv(100)
            finally:
                process.kill()
