"""Runs redis-py as a cluster client while primaries change. test_failover_clients.py says what it must do."""
import sys
import time

import redis

KEYS = 12
port, name = int(sys.argv[1]), sys.argv[2]
cluster = redis.Sentinel([("127.0.0.1", port)]).master_for("mymaster") if name.endswith("-sentinel") else redis.RedisCluster(host="127.0.0.1", port=port)
done = 0
while True:
    try:
        cluster.sadd(f"{name}:{done % KEYS}", done)
        print("ok", done, flush=True)
        done += 1
    except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
        print("error", repr(error), flush=True)
    time.sleep(0.02)
