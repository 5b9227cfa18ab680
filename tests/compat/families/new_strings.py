"""The string commands of later Redis versions."""

# redis-server 7.0 lacks these. tests/unit/shard/cmd/test_string_newer.c checks their replies.
NOT_IN_REFERENCE = {"INCREX": "8.8", "MSETEX": "8.4", "DIGEST": "8.4", "DELEX": "8.4", "DELIFEQ": "Valkey 9.0"}
