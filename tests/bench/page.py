#!/usr/bin/env python3
"""Measures Moon and its peers, and writes the figures of docs/reference/benchmarks*.md, their charts, and the headline of README.md.

    tests/bench/page.py --redis CMD --valkey CMD --stack CMD --falkordb CMD --twemproxy CMD --corpus FOLDER

Each CMD is a command line that starts that server in the foreground; the server's flags are appended to it. It needs two
idle CPUs, redis-cli, 16 GB and about twenty minutes. --only prints some tables, or with --write replaces them. --tiny writes nothing into the tree.
"""
import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import platform
import re
import resource
import shlex
import shutil
import statistics
import subprocess
import sys
import time

sys.path.insert(1, str(pathlib.Path(__file__).resolve().parents[1]))
import bench
import graph
import search
import trips
from figures import Comparison, fill, number, table
from moonlib.server import free_port
from report import cpu, cpu_model
from rows import MEMORY_ROWS, PERSISTENCE, ROWS, Row
from servers import Failed, Server, Twemproxy, wait_until_idle

ROOT = pathlib.Path(bench.ROOT)
PAGE, README, CHARTS = "docs/reference/benchmarks.md", "README.md", "docs/reference/benchmarks"
ENGINES_PAGE, ENGINE_SECTIONS = "docs/reference/benchmarks-engines.md", {"modules", "search", "graph"}
NEEDS = {"redis": "Redis", "valkey": "Valkey", "stack": "Redis with RediSearch, RedisJSON, RedisBloom and RedisTimeSeries",
         "falkordb": "Redis with FalkorDB", "twemproxy": "twemproxy (nutcracker)", "corpus": "the corpus for search (see search.py)"}
KEY_ROWS = {  # This maps a row of rows.py to its name on the page.
    "GET p1": "GET, no pipeline", "GET p16": "GET", "GET p64": "GET, pipelines of 64",
    "SET p1": "SET, no pipeline", "SET p16": "SET", "SET p64": "SET, pipelines of 64", "MSET 10 p16": "MSET of 10 keys",
    "INCR p16": "INCR", "HSET p16": "HSET", "HGET p16": "HGET", "SADD p16": "SADD", "ZADD 1 M members p16": "ZADD",
    "ZRANGE 10 p16": "ZRANGE of 10", "LPUSH p16": "LPUSH", "XADD p16": "XADD", "SETBIT p16": "SETBIT", "PFADD p16": "PFADD",
    "EVAL trivial p16": "EVAL `return 1`", "SET everysec p1": "SET, everysec, no pipeline", "SET everysec p16": "SET, everysec",
    "SET always p1": "SET, always, no pipeline", "SET always p16": "SET, always",
}
VALUE_ROWS = {row.name: re.sub(r" p\d+$", "", row.name).replace("KiB ", "KiB, ") for row in ROWS if " KiB " in row.name}
MANY_KEYS = 40  # So many times the usual number.
DEFAULT_ROWS = [Row("GET, no pipeline", ["-t", "get"], 1), Row("GET", ["-t", "get"], 16), Row("SET, no pipeline", ["-t", "set"], 1),
                Row("SET", ["-t", "set"], 16), Row("MSET of 10 keys", ["-t", "mset"], 16),
                Row("EVAL on two keys", ["EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", "2", "a__rand__", "b__rand__"], 16)]
CLUSTER_ROWS = DEFAULT_ROWS[:4]
PROXY_ROWS = [*DEFAULT_ROWS[:2], DEFAULT_ROWS[3], Row("MGET of 20 keys, no pipeline", ["MGET", *["__key__"] * 20], 1),
                    Row("MSET of 10 keys, no pipeline", ["-t", "mset"], 1)]
TAGS = ("b", "c", "a")  # Their slots are on the first, the second and the third of three primaries.
KEY_BYTES = "Resident bytes for a key"
MEMORY_NAMES = ("string of 8 B", "string of 64 B", "string of 1024 B", "hash of 10 fields of 2 + 12 B", "zset member of 16 B", "idle connection")
RECORD = json.dumps({"id": 1, "name": "user 140891", "email": "u1@example.com", "age": 72, "score": 84.74, "active": True,
                     "tags": ["red", "blue", "staff"], "address": {"city": "Oslo", "zip": "64937", "street": "779 Main Street"},
                     "orders": [{"sku": f"sku-{5891 * i}", "qty": i, "price": 34.39 + i} for i in (1, 2, 3)]}, separators=(",", ":"))
MODULE_ROWS = {"JSON.SET of a document": ["JSON.SET", "__key__", "$", RECORD], "JSON.GET of a document": ["JSON.GET", "__key__"],
               "JSON.SET of a path": ["JSON.SET", "__key__", "$.address.zip", '"12345"'], "JSON.GET of a path": ["JSON.GET", "__key__", "$.address.city"],
               "BF.ADD": ["BF.ADD", "filter", "__key__"], "TS.ADD": ["TS.ADD", "ts:__rand__", "*", "21.5", "ON_DUPLICATE", "LAST"],
               "TS.RANGE of 100 samples": ["TS.RANGE", "series", "5000000", "5099000"],
               "TS.RANGE of 1,000 samples, as averages of minutes": ["TS.RANGE", "series", "5000000", "5999000", "AGGREGATION", "avg", "60000"]}
# Fills a time series with one sample per second, each with one decimal place.
FILL_SERIES = "local v = 200 for i = 1, 10000 do v = v + math.random(-3, 3) redis.call('TS.ADD', KEYS[1], 1000 * i, v / 10) end return 1"
MODULE_KEYS = "5000"


@dataclasses.dataclass
class Sizes:
    rounds: int = 5
    seconds: float = 0.25
    keys: int = 1_000_000
    texts: int = 60_000
    vectors: int = 20_000
    graph_nodes: int = 16_000  # This many nodes fill the space that FalkorDB preallocates.


TINY = Sizes(1, 0.05, 5000, 1000, 2000, 300)


def wait_for(what, happens, seconds=60):
    deadline = time.monotonic() + seconds
    while not happens():
        if time.monotonic() > deadline:
            raise Failed(f"waited {seconds} s for {what}")
        time.sleep(0.005)


def info_of(server, *sections):
    return dict(re.findall(r"^(\w+):(.*?)\r$", server.bulk("INFO", *sections).decode(), re.M))


def is_linked(replica):
    return not replica.command("PING").startswith(b"-") and info_of(replica, "replication").get("master_link_status") == "up"


def join(nodes, replicas):
    """Makes a cluster whose primaries are the first three nodes."""
    subprocess.run(["redis-cli", "--cluster", "create", *(f"127.0.0.1:{node.port}" for node in nodes), "--cluster-replicas", str(replicas),
                    "--cluster-yes"], capture_output=True, check=True, timeout=60)
    wait_until_whole(nodes)


def wait_until_whole(nodes):
    wait_for("the cluster", lambda: sum(map(is_linked, nodes)) == len(nodes) - 3 and all(b"state:ok" in n.bulk("CLUSTER", "INFO") for n in nodes))


class Run:
    """Each method that SECTIONS names measures one table."""

    def __init__(self, options, sizes):
        self.options, self.sizes = options, sizes
        self.programs = {name: shlex.split(getattr(options, name) or "") for name in NEEDS if name != "corpus"}
        self.bench = bench.Bench(bench.parse_options(["--pairs", str(sizes.rounds), "--seconds", str(sizes.seconds), "--keys", str(sizes.keys),
                                                      "--warmup", str(sizes.seconds / 3)]), [self.programs["redis"], self.programs["valkey"]])
        self.rates = {}  # This maps the name of a row of defaults() to each server's commands per second.

    def server(self, name, arguments=PERSISTENCE["off"], tag="", shards=1):
        if name == "moon":
            return self.bench.moon_server(f"moon{tag}", shards, arguments)
        return Server(name, self.programs[name], f"{ROOT}/build/bench/{name}{tag}", {self.bench.cores[0]}, arguments)

    @contextlib.contextmanager
    def running(self, *servers, port=lambda: None):
        try:
            yield [server.start(port()) for server in servers]
        finally:
            for server in servers:
                if server.process:
                    server.kill()
                server.stop()

    def in_turns(self, servers, measure):
        """Measures each server several times and returns its runs. The order alternates, so that a drift in the machine's speed affects all
        alike."""
        rounds = [{server: measure(server) for server in servers[::-1 if i % 2 else 1]} for i in range(self.sizes.rounds)]
        return [[runs[server] for runs in rounds] for server in servers]

    def cpu_costs(self, servers, load, more):
        timed = ["-d", str(self.sizes.seconds), "--warmup", str(self.sizes.seconds / 3), *more]
        return [statistics.median(map(cpu, runs)) for runs in self.in_turns(servers, lambda server: self.bench.answered_run(server, load, timed))]

    def load_keys(self, server):
        self.bench.generate(server, ["-t", "load", "-P", "64"], [])

    def installed(self, arguments):
        programs = {"moon": [self.bench.moon, "--admin-port", "0"], **{name: self.programs[name] for name in CORE}}
        return [Server(name, program, f"{ROOT}/build/bench/{name}", os.sched_getaffinity(0), arguments) for name, program in programs.items()]

    def defaults(self):
        """Nothing is pinned. The peers get a log, because Moon has one."""
        def run(server, row):
            for each in servers:  # One server's rewrite must not fall into the turn of another.
                wait_for("a rewrite", lambda each=each: info_of(each, "persistence")["aof_rewrite_in_progress"] == "0")
            before_us = server.cpu_us() + server.children_us()
            argv = [self.bench.moonctl, "bench", "-p", server.port, "-o", "json", "-r", self.sizes.keys, "-P", row.pipeline, "-d", 2 * self.sizes.seconds, "--warmup", 0]
            test = json.loads(subprocess.check_output([*map(str, argv), *row.load]))["tests"][0]
            return (server.cpu_us() + server.children_us() - before_us) / max(test["requests"], 1), test["ops_per_s"]

        result = Comparison("CPU per command in µs, or bytes", ("Moon", "Redis", "Valkey"), ("Thousands a second: Moon", "Redis", "Valkey"))
        with self.running(*self.installed(["--appendonly", "yes"])) as servers:
            key_bytes = []
            for server in servers:
                empty = server.rss_bytes()
                self.load_keys(server)
                key_bytes.append((server.rss_bytes() - empty) / self.sizes.keys)
            wait_until_idle(servers)
            for row in DEFAULT_ROWS:
                medians = [[*map(statistics.median, zip(*runs, strict=True))] for runs in self.in_turns(servers, lambda server, row=row: run(server, row))]
                costs, self.rates[row.name] = zip(*medians, strict=True)
                result.add(row.name, costs, *(number(rate / 1000) for rate in self.rates[row.name]))
        result.add(KEY_BYTES, key_bytes)
        result.add(f"GET among {MANY_KEYS} million keys, no log", self.among_many_keys())
        return result

    def among_many_keys(self):
        """Rewrites of a log would fall into the measurement. The three servers take 16 GB."""
        keys = ["-r", str(MANY_KEYS * self.sizes.keys)]
        with self.running(*self.installed(PERSISTENCE["off"])) as servers:
            for server in servers:
                self.bench.generate(server, ["-t", "load", "-P", "64"], keys)
            wait_until_idle(servers)
            return self.cpu_costs(servers, ["-t", "get"], ["-P", "16", *keys])

    def keys(self):
        return self.pinned(KEY_ROWS)

    def values(self):
        return self.pinned(VALUE_ROWS)

    def pinned(self, titles):
        result = Comparison("CPU per command, µs", ("Moon", "Redis", "Valkey"))
        try:
            for name, title in titles.items():
                row = dataclasses.replace(next(row for row in ROWS if row.name == name), requests=False)
                rounds = self.bench.rounds_of(row)
                result.add(title, [statistics.median(cpu(runs[server]) for runs in rounds) for server in self.bench.servers])
        finally:
            self.bench.stop()
        return result

    def latency(self):
        result = Comparison("Latency, µs", ("Moon", "Redis", "Valkey"))
        steady = ["--rate", "30000", "-d", str(4 * self.sizes.seconds), "--warmup", "0"]

        def while_saving(server):
            server.must("BGSAVE")
            run = self.bench.answered_run(server, ["-t", "set"], steady)
            wait_for("the end of BGSAVE", lambda: info_of(server, "persistence")["rdb_bgsave_in_progress"] == "0")
            return run

        with self.running(*map(self.server, ("moon", "redis", "valkey"))) as servers:
            for server in servers:
                self.load_keys(server)
            wait_until_idle(servers)
            for name, measure in (("GET", lambda server: self.bench.answered_run(server, ["-t", "get"], steady)), ("SET just after BGSAVE", while_saving)):
                runs = self.in_turns(servers, measure)
                for quantile in ("p50", "p99"):
                    result.add(f"{name}, {quantile}", [statistics.median(run["latency_us"][quantile] for run in some) for some in runs])
        return result

    def memory(self):
        result = Comparison("Resident bytes per item", ("Moon", "Redis", "Valkey"))
        for row in (row for row in MEMORY_ROWS if row.name in MEMORY_NAMES):
            result.add(row.name, self.bench.bytes_per_item(dataclasses.replace(row, count=min(row.count, 4 * self.sizes.keys))))
        return result

    def recovery(self):
        result = Comparison("Seconds", ("Moon", "Redis", "Valkey"))
        for name, measure in (("restart after kill -9", self.restart), ("full sync by REPLICAOF", self.full_sync), ("failover after kill -9", self.failover)):
            result.add(name, [statistics.median(measure(server)) for server in ("moon", "redis", "valkey")])
        return result

    def restart(self, name):
        with self.running(self.server(name, PERSISTENCE["everysec"])) as (server,):
            self.load_keys(server)
            server.must("BGREWRITEAOF")
            wait_for("BGREWRITEAOF", lambda: (i := info_of(server, "persistence"))["aof_rewrite_in_progress"] == i["aof_rewrite_scheduled"] == "0")
            for _ in range(self.sizes.rounds):
                server.kill()
                began = time.monotonic()
                server.resume()
                wait_for("all keys", lambda: server.command("DBSIZE") == b":%d\r\n" % self.sizes.keys)
                yield time.monotonic() - began

    def full_sync(self, name):
        arguments = [*PERSISTENCE["off"], "--repl-diskless-sync-delay", "0"]
        with self.running(self.server(name, arguments)) as (primary,):
            self.load_keys(primary)
            replica = self.server(name, arguments, "-replica")
            replica.cpus = {self.bench.cores[1]}
            for _ in range(self.sizes.rounds):
                with self.running(replica):
                    began = time.monotonic()
                    replica.must("REPLICAOF", "127.0.0.1", str(primary.port))
                    wait_for("the replica", lambda: is_linked(replica) and replica.command("DBSIZE") == b":%d\r\n" % self.sizes.keys)
                    yield time.monotonic() - began

    def failover(self, name):
        """Measures the time from killing a primary until its replica accepts a write, in a cluster of three primaries with one replica
        each."""
        arguments = [*PERSISTENCE["everysec"], "--cluster-enabled", "yes", "--repl-diskless-sync-delay", "0",
                     *([] if name == "moon" else ["--cluster-node-timeout", "1000"])]
        with self.running(*(self.server(name, arguments, f"-{i}") for i in range(6)), port=free_port) as nodes:
            join(nodes, replicas=1)
            for key in TAGS[:self.sizes.rounds]:
                wait_until_whole(nodes)
                time.sleep(2)  # A replica that has just connected may not be promotable yet.

                def owners(among, key=key):
                    return [node for node in among if node.command("SET", key, "1").startswith(b"+")]

                (primary,) = owners(nodes)
                primary.kill()
                began = time.monotonic()
                wait_for("a failover", lambda primary=primary, owners=owners: owners(node for node in nodes if node is not primary))
                yield time.monotonic() - began
                primary.resume()

    def unpinned(self, name, count, *arguments):
        servers = [self.server(name, [*PERSISTENCE["everysec"], "--repl-diskless-sync-delay", "0", *arguments], f"-{i}") for i in range(count)]
        for server in servers:
            server.cpus = os.sched_getaffinity(0)
        return servers

    def drive(self, doors, *load):
        """Runs a generator for each port and key prefix at the same time, and returns how many requests were answered."""
        shares = ["-c", 50 // len(doors), "-r", self.sizes.keys // 10 // len(doors), "--warmup", 0, "-o", "json"]
        generators = [subprocess.Popen([*map(str, [self.bench.moonctl, "bench", "-p", port, "--key-prefix", prefix, *shares, *load])], stdout=subprocess.PIPE)
                      for port, prefix in doors]
        outputs = [generator.communicate()[0] for generator in generators]
        if any(generator.returncode for generator in generators):
            raise Failed(f"moonctl bench {' '.join(map(str, load))} failed")
        return sum(json.loads(output)["tests"][0]["requests"] for output in outputs)

    def compare_systems(self, result, kind, rows, systems):
        """`systems` maps the processes of each side to its ports and key prefixes."""
        def cost(processes, row):
            before_us = sum(process.cpu_us() for process in processes)
            requests = self.drive(systems[processes], "-P", row.pipeline, "-d", 4 * self.sizes.seconds, *row.load)
            time.sleep(self.sizes.seconds / 2)  # The replicas catch up.
            return (sum(process.cpu_us() for process in processes) - before_us) / max(requests, 1)

        for doors in systems.values():
            self.drive(doors, "-t", "load", "-P", 16)
        for row in rows:
            runs = self.in_turns(list(systems), lambda processes, row=row: cost(processes, row))
            result.add(f"{kind}: {row.name}", [*map(statistics.median, runs)])

    def cluster(self):
        result = Comparison("CPU of all processes per command, µs", ("Moon", "Valkey"))
        sides = [tuple(self.unpinned(name, 6, "--cluster-enabled", "yes")) for name in ("moon", "valkey")]
        with self.running(*sides[0], *sides[1], port=free_port):
            for nodes in sides:
                join(nodes, replicas=1)
            self.compare_systems(result, "cluster client", CLUSTER_ROWS,
                                 {nodes: [(node.port, f"{{{tag}}}") for node, tag in zip(nodes[:3], TAGS, strict=True)] for nodes in sides})
        ours, theirs = self.unpinned("moon", 3, "--cluster-enabled", "yes", "--cluster-mode", "proxy"), self.unpinned("valkey", 3)
        proxy = Twemproxy(self.programs["twemproxy"], f"{ROOT}/build/bench/twemproxy", theirs)
        with self.running(*ours, *theirs, proxy, port=free_port):
            join(ours, replicas=0)
            self.compare_systems(result, "proxy", PROXY_ROWS, {(*ours,): [(ours[0].port, "key:")], (proxy, *theirs): [(proxy.port, "key:")]})
        return result

    def trips(self):
        return trips.measure(self.bench.moon, self.sizes.rounds + 1)

    def modules(self):
        result = Comparison("CPU per command, µs", ("Moon", "Redis with modules"))
        with self.running(self.server("moon"), self.server("stack")) as servers:
            for server in servers:
                self.bench.generate(server, MODULE_ROWS["JSON.SET of a document"], ["--sequential", "-n", MODULE_KEYS, "-r", MODULE_KEYS])
                assert server.command("EVAL", FILL_SERIES, "1", "series").startswith(b":1")
            for name, load in MODULE_ROWS.items():
                result.add(name, self.cpu_costs(servers, load, ["-P", "16", "-r", MODULE_KEYS]))
        return result

    def search(self):
        result = Comparison("CPU per command in µs, or bytes", ("Moon", "RediSearch"), ("Notes",))
        corpus = search.Corpus(self.options.corpus, self.sizes.texts, self.sizes.vectors)
        with self.running(self.server("moon"), self.server("stack"), self.server("moon", tag="-8", shards=8)) as servers:
            moon, peer, sharded = (search.Side(server.side, server.port) for server in servers)
            both = search.Bench(corpus, moon, peer, self.sizes.rounds, lambda name, ours, theirs, *note: result.add(name, (ours, theirs), *note))
            both.text()
            both.knn()
            sharded.load("vectors", search.vector_commands(corpus))
            run, note = both.tuned_knn(sharded)
            result.add("KNN 10, Moon with 8 shards", (*both.in_turns(run), result.row("KNN 10").costs[1]), f"recall {note}")
            both.filtered((1, 10, 100, 500))
        return result

    def graph(self):
        result = Comparison("CPU per command in µs, or bytes", ("Moon", "FalkorDB"), ("Notes",))
        with self.running(self.server("moon"), self.server("falkordb")) as servers:
            graph.Bench([search.Side(server.side, server.port) for server in servers], self.sizes.graph_nodes, self.sizes.rounds,
                        lambda name, ours, theirs, *note: result.add(name, (ours, theirs), *note)).run()
        return result

    def version_of(self, name):
        """Starting each server once also finds a wrong command line before minutes are spent."""
        if name == "twemproxy":
            return re.search(r"nutcracker-(\S+)", subprocess.check_output([*self.programs[name], "--version"], stderr=subprocess.STDOUT, text=True))[1]
        with self.running(self.server(name)) as (server,):
            info = info_of(server, "everything")
            if name == "moon":
                return subprocess.check_output([server.binary, "--version"], text=True).partition("v=")[2].split()[0]
            modules = re.findall(r"^module:name=(\w+),ver=(\d+)", server.bulk("INFO", "modules").decode(), re.M)
        named = [f"{module} {int(v) // 10000}.{int(v) // 100 % 100}.{int(v) % 100}" for module, v in sorted(modules) if int(v) >= 10000]
        return ", ".join([info.get("valkey_version") or info["redis_version"], *(named if name in ("stack", "falkordb") else ())])

    def conditions(self, names):
        memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGESIZE") / 2**30
        kind = "virtual" if " hypervisor" in pathlib.Path("/proc/cpuinfo").read_text() else "physical"
        titles = {"moon": "Moon", "redis": "Redis", "valkey": "Valkey", "stack": "Redis with modules", "falkordb": "Redis with FalkorDB",
                  "twemproxy": "twemproxy"}
        return [("Machine", f"{kind}, {os.cpu_count()} CPUs ({cpu_model()}), {memory:.0f} GiB, Linux {re.match(r'[0-9.]+', platform.release())[0]}"),
                *((title, self.version_of(name)) for name, title in titles.items() if name in ("moon", *names))]


CORE = ("redis", "valkey")
SECTIONS = {  # This maps each method of Run to what it needs, and to the title of its chart.
    "defaults": (CORE, None),
    "keys": (CORE, "CPU per command: Moon divided by the better of Redis and Valkey"),
    "values": (CORE, None),
    "latency": (CORE, None),
    "memory": (CORE, "Memory per item: Moon divided by the better of Redis and Valkey"),
    "recovery": (CORE, None),
    "cluster": (("valkey", "twemproxy"), None),
    "trips": ((), None),
    "modules": (("stack",), None),
    "search": (("stack", "corpus"), "CPU or memory: Moon divided by RediSearch"),
    "graph": (("falkordb",), "CPU or memory: Moon divided by FalkorDB"),
}


def headline(results, rates):
    def line(title, costs):
        return title, *map(number, costs)

    return table(("Default settings, the log on, two CPUs", "Moon", "Redis", "Valkey"),
                 [line("GETs a second, in pipelines of 16", rates["GET"]),
                  line("SETs a second, in pipelines of 16", rates["SET"]),
                  line("Bytes for a key with a value of 64 bytes", results["defaults"].row(KEY_BYTES).costs)])


def write(folder, conditions, results, rates):
    places = {"conditions": table(("What", "Measured"), conditions)} if len(results) == len(SECTIONS) else {}
    (folder / CHARTS).mkdir(parents=True, exist_ok=True)
    for name, result in results.items():
        places[name] = result.markdown()
        if title := SECTIONS[name][1]:
            (folder / CHARTS / f"{name}.svg").write_text(result.chart(title), encoding="utf-8")
            places[name] = f"![{title}](benchmarks/{name}.svg)\n\n{places[name]}"
    of_engines = {name: places.pop(name) for name in ENGINE_SECTIONS & places.keys()}
    for path, some in ((PAGE, places), (ENGINES_PAGE, of_engines), (README, {"headline": headline(results, rates)} if rates else {})):
        (folder / path).write_text(fill((ROOT / path).read_text(encoding="utf-8"), some), encoding="utf-8")


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, what in NEEDS.items():
        parser.add_argument(f"--{name}", metavar="FOLDER" if name == "corpus" else "CMD", help=f"{what}; or MOON_BENCH_{name.upper()}",
                            default=os.environ.get(f"MOON_BENCH_{name.upper()}"))
    parser.add_argument("--only", metavar="A,B", help=f"some of {','.join(SECTIONS)}")
    parser.add_argument("--write", action="store_true", help="with --only: write those tables into the page")
    parser.add_argument("--tiny", action="store_true", help="try the command on little data; the page goes to build/bench/page")
    options = parser.parse_args()
    options.sections = options.only.split(",") if options.only else list(SECTIONS)
    if not set(options.sections) <= set(SECTIONS):
        parser.error(f"--only takes some of {','.join(SECTIONS)}")
    options.needs = [name for name in NEEDS if any(name in SECTIONS[section][0] for section in options.sections)]
    given = {name: getattr(options, name) or "" for name in options.needs}
    missing = [f"{NEEDS[name]} is missing: " + (f"there is no {value}" if value else f"name it with --{name}") for name, value in given.items()
               if not value or not (os.path.isdir(value) if name == "corpus" else shutil.which(shlex.split(value)[0]))]
    if missing:
        sys.exit("\n".join([*(f"page: {line}" for line in missing), "page: --only measures some sections without the others' peers"]))
    return options


def main():
    options, began = parse_options(), time.monotonic()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)  # The idle connections need many descriptors.
    run, results = Run(options, TINY if options.tiny else Sizes()), {}
    conditions = run.conditions(options.needs)
    for name in options.sections:
        print(f"{name}, at {time.monotonic() - began:.0f} s", file=sys.stderr, flush=True)
        results[name] = getattr(run, name)()
    if options.only and not options.write:
        print("\n\n".join([table(("What", "Measured"), conditions), *(result.markdown() for result in results.values())]))
        return
    folder = ROOT / "build/bench/page" if options.tiny else ROOT
    write(folder, conditions, results, run.rates)
    print(f"wrote {folder / PAGE}, its charts and {README} after {time.monotonic() - began:.0f} s")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"page: {error}")
