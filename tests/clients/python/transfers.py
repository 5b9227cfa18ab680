"""Moves money by transactions with an id, in threads that share redis-py's default pool. test_transfers.py describes it."""
import random
import sys
import threading
import time

import redis

client = redis.Redis(host="127.0.0.1", port=int(sys.argv[1]))


def transfer():
    while True:
        try:
            txn = client.execute_command("TXN", "BEGIN", "WITHID")
            client.execute_command("TXN", "DO", txn, "DECRBY", f"from:{random.randrange(50)}", 7)
            client.execute_command("TXN", "DO", txn, "INCRBY", f"to:{random.randrange(50)}", 7)
            client.execute_command("TXN", "COMMIT", txn)
            print("ok\n", end="", flush=True)
        except redis.RedisError as error:
            print(f"error {error}\n", end="", flush=True)
        time.sleep(0.002)


for _ in range(4):
    threading.Thread(target=transfer).start()
