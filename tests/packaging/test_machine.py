"""The package under the real systemd, on the kernels of Debian 12 and 13. The tests of one Debian share an emulated machine."""
import binascii
import importlib.util
import json
import os
import shlex
import shutil
import subprocess

import debian
import pytest
from machine import Machine

from moonlib.certs import Certificates, run
from moonlib.server import ROOT
from moonlib.together import until

pytestmark = pytest.mark.timeout(3600)
KEYS = 200
# The keys are sorted by slot, because `redis-cli -c` makes a new connection at each redirect, and an emulated TLS handshake takes a second.
NUMBERS = sorted(map(str, range(1, KEYS + 1)), key=lambda number: binascii.crc_hqx(f"key{number}".encode(), 0) % 16384)
OK = {"status": "OK"}
MEMBERS = (7001, 7002, 7003, 7004)
FUNCTION = "falkor.register('sum', n => Array.from({length: n}, (_, i) => ({i})).reduce((sum, each) => sum + each.i, 0))"


def make_certificates(folder):
    """Creates a certificate for each member, with its own name, no address, and a key protected by a passphrase."""
    folder.mkdir()
    certs = Certificates(folder)
    for name in (*MEMBERS, "renewed"):
        _, key = certs.make(name, f"DNS:node-{name}.moon.test")
        run("openssl", "pkey", "-in", key, "-aes256", "-passout", "pass:sesame", "-out", folder / f"{name}.sealed")
    for file in folder.iterdir():
        file.chmod(0o644)


def copy_storm(folder):
    """Copies the storm and its CDC sink, with the redis-py of the tests. Before Python 3.11.3, redis-py needs async_timeout."""
    sources = ["tests/conftest.py", "tests/pytest.ini", "tests/moonlib", "tests/storm", "cli/examples/cdc_sink.py"]
    subprocess.run(["cp", "-a", "--parents", *sources, folder], cwd=ROOT, check=True)
    for library in map(importlib.util.find_spec, ("redis", "async_timeout")):
        shutil.copytree(os.path.dirname(library.origin), folder / "libraries" / library.name)


def pytest_generate_tests(metafunc):
    """Only the tests of the package and of the units depend on the Debian, so the others run on one."""
    suites = debian.SUITES if metafunc.definition.get_closest_marker("each_debian") else debian.SUITES[:1]
    metafunc.parametrize("machine", suites, indirect=True, scope="module")


@pytest.fixture(scope="module", name="machine")
def fixture_machine(request, programs, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    files = folder / "shared"
    files.mkdir()
    packages = [shutil.copy(debian.package(request.param, programs), files / "new.deb"), shutil.copy(debian.released_package(), files / "old.deb")]
    make_certificates(files / "tls")
    copy_storm(files)
    machine = Machine(debian.guest_system(request.param, packages), files, folder)
    yield machine
    machine.cut_power()
    os.remove(folder / "disk")


@pytest.fixture(name="m")
def fixture_installed(machine):
    """Provides the machine with the new package installed and no node running. Afterwards it checks that no process has crashed."""
    machine.sh("test -e /usr/bin/moon || { dpkg -i /mnt/new.deb; systemctl disable --now moon; }; journalctl --rotate --vacuum-time=1s")
    yield machine
    deaths = machine.attempt("journalctl --no-pager | grep -E 'code=(killed|dumped)|Failed with result'")[1]
    machine.sh("systemctl stop 'moon*' redis-server; rm -rf /var/lib/moon*/* /etc/systemd/system/moon-[0-9]*")
    assert not deaths


def start(m, settings_by_port):
    """Starts nodes, each under a copy of the shipped unit. A node's admin port is 2,000 above its port."""
    for port, settings in settings_by_port.items():
        text = f"port {port}\nadmin-port {port + 2000}\nbind 127.0.0.1\ndir /var/lib/moon-{port}\n{settings}"
        m.sh(f"""echo {shlex.quote(text)} >/etc/moon/{port}.conf; rm -rf /var/lib/moon-{port}
                 sed -E 's/moon.conf/{port}.conf/; s/^(State|Runtime)Directory=moon/&-{port}/' /lib/systemd/system/moon.service \
                     >/etc/systemd/system/moon-{port}.service""")
    m.sh("systemctl start " + " ".join(f"moon-{port}" for port in settings_by_port))


def fill(m, cli):
    m.sh(f"printf '%s\\n' {' '.join(NUMBERS)} | sed 's/.*/SET key& &/' | {cli} >/dev/null")


def assert_filled(m, cli):
    assert m.sh(f"printf 'GET key%s\\n' {' '.join(NUMBERS)} | {cli} | grep -v Redirected").split() == NUMBERS


def ask(m, curl, route, method="GET", **request):
    """Sends a request as the console does, and returns the answer. `curl` ends with the admin port's URL."""
    body = f"--json {shlex.quote(json.dumps(request))}" if request else ""
    return json.loads(m.sh(f"{curl}/api/v1/{route} -sS --fail-with-body -X {method} {body}"))


def command(m, curl, *words):
    return ask(m, curl, "command", "POST", command=words)["reply"]


def ended(m, curl, operation):
    if operation["state"] != "running":
        return operation
    return until(lambda: (now := ask(m, curl, "operation")["operation"])["state"] != "running" and now, seconds=600, pause=1)


def operate(m, curl, **request):
    """Runs an operation of the console to its end, and returns its output."""
    operation = ended(m, curl, ask(m, curl, "operation", "POST", **request)["operation"])
    assert operation["state"] == "done", operation["output"] + operation["messages"]
    return operation["output"]


def back_up_and_restore(m, curl, cli):
    operate(m, curl, action="backup")
    name = json.loads(operate(m, curl, action="list"))["backups"][-1]["name"]
    operate(m, curl, action="verify", backup=name)
    m.sh(f"{cli} SET key1 lost")
    operate(m, curl, action="restore", backup=name, existing="replace")
    assert_filled(m, cli)
    return name


def serve_all_roles(m, port):
    """Makes a node that holds the keys start each kind of thread and process."""
    cli = f"redis-cli -p {port}"
    start(m, {7101: f"replicaof localhost {port}"})
    m.until(f"redis-cli -p 7101 DBSIZE | grep -x {KEYS}")
    assert_filled(m, "redis-cli -p 7101")
    m.sh(f"systemctl stop moon-7101; rm -rf /tmp/backups; moonctl backup create /tmp/backups -p {port} --timeout 2m")
    assert "key" in m.sh(f"{cli} CDC.READ 0 0")
    assert m.sh(f"{cli} CONFIG SET graph-udf-timeout-ms 600000; {cli} GRAPH.UDF LOAD numbers {shlex.quote(FUNCTION)}").split() == ["OK", "OK"]
    assert "4999950000" in m.sh(f"{cli} GRAPH.QUERY g 'RETURN numbers.sum(100000)'")
    assert m.sh(f"{cli} SAVE") == "OK"
    start(m, {7102: "cluster-enabled yes"})
    m.sh(f"moonctl node add 127.0.0.1:7102 -p {port} --yes --timeout 2m")
    assert int(m.sh("redis-cli -p 7102 DBSIZE")) > 0
    assert_filled(m, f"{cli} -c")


@pytest.mark.each_debian
def test_the_package_is_installed_and_upgraded(machine):
    m, curl = machine, "curl http://localhost:9100"
    m.sh("dpkg --purge moon; rm -rf /var/lib/moon; dpkg -i /mnt/new.deb; moonctl health --wait 2m")
    assert "process_supervised:systemd" in m.sh("redis-cli INFO server")
    m.sh("dpkg --purge moon")
    assert m.attempt("systemctl is-active moon")[1] == "inactive"
    m.sh("rm -r /var/lib/moon; dpkg -i /mnt/old.deb; moonctl health --wait 2m")
    assert "moon_version:0.3.0" in m.sh("redis-cli INFO server")
    fill(m, "redis-cli")
    m.sh("moonctl config set maxmemory 100mb --rewrite; systemctl enable --now moon-backup")
    m.until("moonctl backup verify /var/lib/moon-backup")

    m.sh("dpkg -i /mnt/new.deb; moonctl health --wait 2m; systemctl is-active moon-backup")
    assert f"moon_version:{m.sh('dpkg-deb --field /mnt/new.deb Version')}" in m.sh("redis-cli INFO server")
    assert "104857600" in m.sh("redis-cli CONFIG GET maxmemory")
    assert_filled(m, "redis-cli")
    m.sh("systemctl disable --now moon-backup; redis-cli FLUSHALL; moonctl restore /var/lib/moon-backup --yes --timeout 2m")
    assert_filled(m, "redis-cli")
    backup = back_up_and_restore(m, curl, "redis-cli")
    m.sh("redis-cli CLIENT PAUSE 3600000 WRITE")  # The pause keeps the restore running until it is cancelled.
    ask(m, curl, "operation", "POST", action="restore", backup=backup, existing="merge")
    assert ended(m, curl, ask(m, curl, "operation", "DELETE")["operation"])["state"] == "cancelled"
    m.sh("redis-cli CLIENT UNPAUSE")
    m.sh("systemctl reload moon; systemctl disable --now moon; rm -rf /var/lib/moon*/*")


@pytest.mark.each_debian
def test_a_scaled_week_under_the_shipped_backup_unit(m):
    """Each day has a backup, a trial restore and a prune."""
    start(m, {7300: "shards 1", 7301: "shards 1"})
    fill(m, "redis-cli -p 7300")
    said = "journalctl -u moon-backup -o cat --no-pager"
    m.sh("""echo 'BACKUP_OPTIONS=--every 4s --prove-every 1s --interval 200ms --keep-last 3 -p 7300' >/etc/moon/backup.env
            systemctl start moon-backup; rm /etc/moon/backup.env""")
    for day in range(1, 8):
        m.sh("redis-cli -p 7300 INCR day")
        m.until(f"test $({said} | grep '^proven' | sort -u | wc -l) -ge {day}")
    m.sh("systemctl stop moon-backup; moonctl restore /var/lib/moon-backup -p 7301 --yes --timeout 2m")
    assert "removed" in m.sh(said) and not any(word in m.sh(said) for word in ("GAP", "FAILED", "UNPROVEN"))
    assert m.sh("redis-cli -p 7301 GET day") == "7"
    assert_filled(m, "redis-cli -p 7301")


@pytest.mark.each_debian
def test_a_node_does_all_its_work_under_the_shipped_unit(m):
    m.sh("groupadd -f clients; usermod -aG clients moon")
    start(m, {7100: "shards 2\nshard-threads all\nunixsocket /run/moon-7100/socket\nunixsocketgroup clients"})
    assert m.sh("stat -c %G /run/moon-7100/socket") == "clients"
    fill(m, "redis-cli -s /run/moon-7100/socket")
    serve_all_roles(m, 7100)


@pytest.mark.each_debian
def test_a_node_does_all_its_work_under_debians_unit_for_redis(m):
    """The unit and redis.conf are Debian's, unchanged. Only the console's operations need the addition that the manual names."""
    m.sh("rm /usr/bin/redis-server; cp /usr/bin/moon /usr/bin/redis-server; systemctl start redis-server")
    assert "moon_version" in m.sh("redis-cli INFO server")
    fill(m, "redis-cli")
    assert m.sh("redis-cli CONFIG REWRITE") == "OK"
    serve_all_roles(m, 6379)
    m.sh("""mkdir /etc/systemd/system/redis-server.service.d
            printf '[Service]\\nExecPaths=/usr/bin/moonctl /usr/bin/moon\\n' >/etc/systemd/system/redis-server.service.d/override.conf
            systemctl daemon-reload; systemctl restart redis-server; moonctl health --wait 2m""")
    back_up_and_restore(m, "curl http://localhost:9100", "redis-cli -c")


def test_the_console_runs_a_cluster_that_speaks_only_tls(m):
    m.sh("cp -r /mnt/tls /etc/moon")
    start(m, {port: f"port 0\ntls-port {port}\nadmin-tls yes\ntls-cert-file /etc/moon/tls/{port}.pem\ntls-key-file /etc/moon/tls/{port}.sealed\n"
                    "tls-key-file-pass sesame\ntls-ca-cert-file /etc/moon/tls/ca.pem\ntls-cluster-name *.moon.test\nshards 1\n"
                    f"cluster-enabled yes\ncluster-join localhost:{MEMBERS[0]}\ncluster-initial-nodes 4\ncluster-initial-replicas 1" for port in MEMBERS})
    files = "--cacert /mnt/tls/ca.pem --cert /mnt/tls/renewed.pem --key /mnt/tls/renewed.key"
    cli, moonctl = f"redis-cli -c --tls {files} -p 7001", f"{files} -p 7001 --name-pattern '*.moon.test' --timeout 2m"
    curl = "curl --cacert /mnt/tls/ca.pem --resolve node-{0}.moon.test:9001:127.0.0.1 -H 'Host: localhost' https://node-{0}.moon.test:9001".format

    def others(role):
        m.sh(f"moonctl health --wait 5m {moonctl}")
        return [line.split()[0] for line in m.sh(f"{cli} CLUSTER NODES").splitlines() if line.split()[2] == role]

    m.until(f"{cli} CLUSTER INFO | grep cluster_state:ok")
    replica = others("slave")[0]
    fill(m, cli)
    back_up_and_restore(m, curl(7001), cli)
    m.sh("cd /etc/moon/tls; for port in " + " ".join(map(str, MEMBERS)) + "; do cp renewed.pem $port.pem; cp renewed.sealed $port.sealed; done")
    m.until(f"{curl('renewed')}/healthz -sSf")
    operate(m, curl("renewed"), action="failover", node=replica)
    assert replica in others("master")
    operate(m, curl("renewed"), action="drain", node=replica)
    assert replica in others("slave")
    m.sh(f"moonctl slots move 0-999 --to $({cli} CLUSTER NODES | awk '/master.*-16383/ {{print $1}}') --yes {moonctl}")
    assert operate(m, curl("renewed"), action="rebalance", dry_run=True)
    operate(m, curl("renewed"), action="rebalance")
    operate(m, curl("renewed"), action="remove", node=replica)
    until(lambda: replica not in m.sh(f"{cli} CLUSTER NODES"), seconds=300, pause=1)
    assert_filled(m, cli)

    assert command(m, curl("renewed"), "CLUSTER", "AGENT", "SHAPE", "PRIMARIES", 1, "REPLICAS", 2) == OK
    m.until(f"test $({cli} CLUSTER NODES | grep -c slave) = 2")
    lost = others("slave")[0]
    m.sh(f"systemctl stop moon-$({cli} CLUSTER NODES | awk -F '[:@]' '/^{lost}/ {{print $2}}')")
    m.until(f"{cli} CLUSTER NODES | grep '^{lost} .*fail '")
    assert command(m, curl("renewed"), "CLUSTER", "FORGET", lost) == OK
    until(lambda: lost not in m.sh(f"{cli} CLUSTER NODES"), seconds=300, pause=1)
    assert_filled(m, cli)


def test_a_power_cut_takes_no_acknowledged_write(m):
    start(m, {7200: "appendfsync always\nshards 2"})
    m.sh("sync")
    m.begin("seq 1000000 | sed 's/.*/INCRBY key& &/' | redis-cli -p 7200")
    acknowledged = [m.read_line() for _ in range(500)] + m.cut_power().splitlines(keepends=True)
    m.power_on()
    m.sh("systemctl start moon-7200")
    wanted = [line.strip() for line in acknowledged if line.endswith("\n")]
    assert m.sh(f"redis-cli -p 7200 MGET $(seq -f key%.0f {len(wanted)})").split() == wanted == [str(n + 1) for n in range(len(wanted))]


def test_a_storm_on_sixteen_cpus(m):
    m.sh("sync")
    m.cut_power()
    m.power_on(cpus=16)
    assert m.sh("nproc") == "16"
    m.sh("""cp -a /mnt/tests /mnt/cli /tmp; cd /tmp; ln -sf /usr/bin/redis-check-rdb redis-server
            export MOON_BIN=/usr/bin/moon MOONCTL_BIN=/usr/bin/moonctl MOON_REFERENCE_BIN=/tmp/redis-server
            export MOON_STORM_SHARDS=16 MOON_STORM_SEED=2 MOON_STORMS=1 PYTHONPATH=/mnt/libraries
            python3 -m pytest -q -s --real tests/storm/test_storm.py -k test_a_node""")
