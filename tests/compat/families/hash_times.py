"""The commands for the expiry of hash fields."""

# redis-server 7.0 lacks these. tests/unit/shard/cmd/test_hash_times.c checks their replies.
NOT_IN_REFERENCE = {
    "HEXPIRE": "7.4", "HPEXPIRE": "7.4", "HEXPIREAT": "7.4", "HPEXPIREAT": "7.4", "HTTL": "7.4", "HPTTL": "7.4",
    "HEXPIRETIME": "7.4", "HPEXPIRETIME": "7.4", "HPERSIST": "7.4", "HGETDEL": "8.0", "HGETEX": "8.0", "HSETEX": "8.0",
}
