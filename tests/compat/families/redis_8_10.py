"""The commands that Redis 8.10 adds to lists, sets and hashes. tests/system/shard/cmd/test_redis_8_10.py tests them."""

NOT_IN_REFERENCE = dict.fromkeys("BLMOVEM HIMPORT|SET LMOVEM SDIFFCARD SUNIONCARD".split(), "8.10")
