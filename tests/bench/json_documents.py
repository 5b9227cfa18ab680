#!/usr/bin/env python3
"""JSON documents on servers of this machine, side by side: server CPU in pipelines, and memory.

    tests/bench/json_documents.py PORT [PORT ...]

Each server on 127.0.0.1 must be empty, and is left so.
"""
import json
import random
import subprocess
import sys
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
from moonlib.resp import Client

REQUESTS, KEY = 200_000, "k:__rand_int__"


def record(i, rng):
    return {"id": i, "name": f"user {rng.randrange(10 ** 6)}", "email": f"u{i}@example.com", "age": rng.randrange(90),
            "score": round(rng.random() * 100, 2), "active": True, "tags": rng.sample(["red", "green", "blue", "admin", "staff"], 3),
            "address": {"city": rng.choice(["Oslo", "San Jose"]), "zip": str(rng.randrange(10 ** 5)), "street": f"{rng.randrange(999)} Main Street"},
            "orders": [{"sku": f"sku-{rng.randrange(10 ** 5)}", "qty": rng.randrange(9), "price": rng.randrange(9999) / 100} for _ in range(3)]}


COMMANDS = {"JSON.SET of a record": ["JSON.SET", KEY, "$", json.dumps(record(1, random.Random(1)), separators=(",", ":"))],
            "JSON.SET of a path": ["JSON.SET", KEY, "$.address.zip", '"12345"'], "JSON.GET of a path": ["JSON.GET", KEY, "$.address.city"],
            "JSON.GET of a record": ["JSON.GET", KEY]}
DOCUMENTS = {"a record": (20_000, record), "two members": (50_000, lambda i, _: {"a": i, "b": f"x{i}"}),
             "a text and 384 doubles": (1000, lambda i, rng: {"text": f"t{i} " * 30, "v": [rng.random() for _ in range(384)]})}


def figure(c, *names):
    info = dict(line.split(":", 1) for line in c.call("INFO").decode().splitlines() if ":" in line)
    return sum(float(info[name]) for name in names)


def measure(port):
    c = Client(port)
    assert b"keys=" not in c.call("INFO", "keyspace"), f"the server on port {port} is not empty"
    for name, command in COMMANDS.items():
        before = figure(c, "used_cpu_sys", "used_cpu_user")
        subprocess.run(["redis-benchmark", "-p", str(port), "-n", str(REQUESTS), "-r", "5000", "-P", "64", "-c", "4", *command], capture_output=True, check=True)
        print(f"{port}  {name}: {(figure(c, 'used_cpu_sys', 'used_cpu_user') - before) / REQUESTS * 1e6:.2f} µs")
    for name, (count, make) in DOCUMENTS.items():
        c.call("FLUSHALL", "SYNC")
        before, rng = figure(c, "used_memory"), random.Random(1)
        for first in range(0, count, 100):
            c.pipeline([("JSON.SET", f"k:{i}", "$", json.dumps(make(i, rng))) for i in range(first, first + 100)])
        print(f"{port}  {name}: {(figure(c, 'used_memory') - before) / count:.0f} B")
    c.call("FLUSHALL", "SYNC")


for argument in sys.argv[1:]:
    measure(int(argument))
