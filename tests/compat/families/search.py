"""The suggestion commands, which are the only search commands that have a key."""

# tests/system/engines/search/test_text.py compares these with their documented replies.
NOT_IN_REFERENCE = {name: "RediSearch 2.0" for name in ("FT.SUGADD", "FT.SUGDEL", "FT.SUGGET", "FT.SUGLEN")}
