"""The commands for the history of keys. test_as_of.py compares them with the values that keys had, and with the WAL."""

NOT_IN_REFERENCE = {f"TEMPORAL.{name}": "Moon" for name in "GET HISTORY INVALIDATE RETAIN RULES".split()}
