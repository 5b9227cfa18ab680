"""Runs typical work of job queues and Django Channels, with the workers in separate processes."""
import asyncio
import contextlib
import os
import subprocess
import sys
import tempfile
import time

import redis

from checks import check, main, restart, until

HERE = os.path.dirname(os.path.abspath(__file__))


def notes(server):
    return redis.Redis(port=server.port, decode_responses=True)


def prepare(server):
    os.environ["SERVED_PORT"] = str(server.port)
    with notes(server) as c:
        c.flushall()


@contextlib.contextmanager
def worker(*argv):
    """Runs a worker process of the given Python module. Its output is shown if the check fails."""
    with tempfile.TemporaryFile("w+") as log:
        child = subprocess.Popen([sys.executable, "-m", *argv], cwd=HERE, stdout=log, stderr=log, start_new_session=True)
        try:
            yield child
        except BaseException:
            log.seek(0)
            print(log.read()[-2000:])
            raise
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, 9)
            child.wait()


@check
def celery_runs_chords_and_comes_back(server):
    from celery import chord

    from apps import celery, double, total
    with worker("celery", "-A", "apps:celery", "worker", "--concurrency", "2", "--loglevel", "INFO"):
        assert chord(double.s(i) for i in range(100))(total.s()).get(timeout=60) == 9900
        assert len(celery.control.ping(timeout=2)) == 1
        restart()
        assert double.apply_async([21], retry=True).get(timeout=60) == 42


@check
def rq_keeps_the_order_and_stops_jobs(server):
    from rq import Queue
    from rq.command import send_stop_job_command

    from apps import rq_note, rq_sleep
    with redis.Redis(port=server.port) as c, worker("rq.cli", "worker", "--url", f"redis://127.0.0.1:{server.port}", "jobs"):
        queue = Queue("jobs", connection=c)
        first = queue.enqueue(rq_note, "first")
        second = queue.enqueue(rq_note, "second", depends_on=first)
        until(lambda: second.get_status(refresh=True) == "finished")
        assert c.lrange("noted", 0, -1) == [b"first", b"second"] and second.return_value() == "second"
        long = queue.enqueue(rq_sleep)
        until(lambda: c.exists("sleeping"))
        send_stop_job_command(c, long.id)
        until(lambda: long.get_status(refresh=True) == "stopped")
        idle = Queue("idle", connection=c)
        ids = [idle.enqueue(rq_note, i).id for i in range(10)]
        assert idle.empty() == 10 and not c.exists(*[f"rq:job:{i}" for i in ids])


@check
def dramatiq_gives_the_work_of_the_dead_to_others(server):
    from apps import take
    with notes(server) as c:
        c.set("stuck", 1)
        with worker("dramatiq", "apps", "--processes", "1", "--threads", "10"):
            for i in range(10):
                take.send(i)
            until(lambda: c.llen("took") == 10)
        c.delete("stuck")
        with worker("dramatiq", "apps", "--processes", "1", "--threads", "2"):
            until(lambda: c.scard("done") == 10, 40)
        assert c.llen("took") == 20


@check
def huey_takes_the_highest_first(server):
    from apps import huey, note
    with notes(server) as c:
        for priority in (1, 3, 5, 2, 4):
            huey.enqueue(note.s(f"p{priority}", priority=priority))
        later = time.time() + 1
        note.schedule(["later"], delay=1)
        with worker("huey.bin.huey_consumer", "apps.huey", "--workers", "1", "--scheduler-interval", "1", "--no-periodic"):
            until(lambda: c.llen("noted") == 6)
            assert time.time() >= later and c.lrange("noted", 0, -1) == ["p5", "p4", "p3", "p2", "p1", "later"]


@check
def channels_reach_each_member_once(server):
    from channels_redis.core import RedisChannelLayer
    from channels_redis.pubsub import RedisPubSubChannelLayer

    async def work(layer):
        names = [await layer.new_channel() for _ in range(200)]
        for name in names:
            await layer.group_add("all", name)
        await layer.group_send("all", {"type": "hello"})
        assert [await layer.receive(name) for name in names] == [{"type": "hello"}] * 200
        try:
            extra = await asyncio.wait_for(layer.receive(names[0]), 0.1)
            raise AssertionError(extra)
        except (asyncio.TimeoutError, redis.exceptions.TimeoutError):
            pass
        await layer.flush()

    with notes(server) as c:
        for kind in (RedisChannelLayer, RedisPubSubChannelLayer):
            asyncio.run(work(kind(hosts=[("127.0.0.1", server.port)])))
            assert c.dbsize() == 0


main(prepare)
