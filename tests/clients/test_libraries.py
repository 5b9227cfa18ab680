"""Tests the libraries and frameworks whose languages and packages are installed only for `test full`."""
import pytest

from built import command
from moonlib.setups import FULL

if not FULL:
    pytest.skip("MOON_TEST_FULL=1 runs them", allow_module_level=True)

PROGRAMS = {
    "ioredis": ("node", "ioredis.mjs"),
    "node-redis": ("node", "node_redis.mjs"),
    "go-redis": ("go", "bin/goredis"),
    "jedis": ("java", "clients.JedisWork"),
    "celery, rq, dramatiq, huey, channels": ("python", "frameworks.py"),
    "bullmq, bull, socket.io, rate-limiter-flexible": ("node", "frameworks.mjs"),
    "asynq, redis_rate, redsync": ("go", "bin/frameworks"),
    "redisson, spring-session": ("java", "clients.FrameworksWork"),
    "sidekiq": ("ruby", "sidekiq_work.rb"),
}


@pytest.mark.timeout(1500)  # The first test builds the programs.
@pytest.mark.parametrize("name", PROGRAMS)
def test_library(served, name):
    argv, folder = command(*PROGRAMS[name])
    served.passes(argv, cwd=folder)


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("served", [1, 4], indirect=True)  # redis-server has no graphs.
def test_falkordb_and_langchain(served):
    argv, folder = command("python", "graphs.py")
    served.passes(argv, cwd=folder)


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("served", [1, 4], indirect=True)  # redis-server has no JSON and no search.
@pytest.mark.parametrize("program", ["documents.py", "vector_stores.py"])
def test_frameworks_that_keep_documents(served, program):
    argv, folder = command("python", program)
    served.passes(argv, cwd=folder)
