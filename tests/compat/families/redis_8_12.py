"""The commands that Redis 8.12 adds to keys, sets and sorted sets. tests/system/shard/cmd/test_redis_8_12.py tests them."""

NOT_IN_REFERENCE = dict.fromkeys("""BLESS|CLEAR BLESS|GET BLESS|SET BZMOVE SADDEX SEXPIRE SEXPIREAT SEXPIRETIME SPERSIST SPEXPIRE SPEXPIREAT SPEXPIRETIME SPTTL STTL
                                    ZMOVE ZMOVEMEMBER""".split(), "8.12")
