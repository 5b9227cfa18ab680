"""Defines the same small tasks for the workers of each queue library. SERVED_PORT in the environment is the server's port."""
import os
import time

import dramatiq
import redis
from celery import Celery
from dramatiq.brokers.redis import RedisBroker
from huey import PriorityRedisHuey

PORT = int(os.environ["SERVED_PORT"])
URL = f"redis://127.0.0.1:{PORT}/0"
notes = redis.Redis(port=PORT, decode_responses=True)

celery = Celery("apps", broker=URL, backend=URL)
celery.conf.update(broker_connection_retry_on_startup=True, broker_connection_max_retries=None, worker_hijack_root_logger=False)
celery.conf.broker_transport_options = celery.conf.result_backend_transport_options = {"global_keyprefix": os.environ.get("KEY_PREFIX", "")}


@celery.task
def double(n):
    return 2 * n


@celery.task
def total(numbers):
    return sum(numbers)


# A worker counts as dead after one second without a heartbeat, and every poll of the queue checks for dead workers.
dramatiq.set_broker(RedisBroker(url=URL, heartbeat_timeout=1000, maintenance_chance=1000000))


@dramatiq.actor(max_retries=0, time_limit=60000)
def take(n):
    notes.rpush("took", n)
    if notes.exists("stuck"):
        time.sleep(60)
    notes.sadd("done", n)


huey = PriorityRedisHuey("tasks", port=PORT)


@huey.task()
def note(name):
    notes.rpush("noted", name)


def rq_note(name):
    notes.rpush("noted", name)
    return name


def rq_sleep():
    notes.set("sleeping", 1)
    time.sleep(60)
