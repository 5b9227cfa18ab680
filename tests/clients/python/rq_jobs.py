"""Runs RQ with its default settings against one address. test_proxy_queues.py describes what it must do."""
import itertools
import sys
import time

import redis
from rq import Queue, SimpleWorker


def job(number: int) -> None:
    print("done", number, flush=True)


def main() -> None:
    connection = redis.Redis(port=int(sys.argv[1]))
    queues = [Queue(name, connection=connection) for name in ("high", "low")]
    if sys.argv[2] == "work":
        SimpleWorker(queues, connection=connection).work(logging_level="ERROR")
        return
    for number in itertools.count():
        try:
            queues[number % 2].enqueue("rq_jobs.job", number)
            print("added", number, flush=True)
        except redis.RedisError as error:
            print("error", error, flush=True)
        time.sleep(0.05)


if __name__ == "__main__":
    main()
