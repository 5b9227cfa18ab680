"""The history of keys. test_as_of.py holds it against the values that keys had, and against the log."""

NOT_IN_REFERENCE = {f"TEMPORAL.{name}": "Moon" for name in "GET HISTORY INVALIDATE RETAIN RULES".split()}
