"""The pub/sub commands."""

# Only other clients can see what these commands do.
TESTED_ELSEWHERE = dict.fromkeys(["SPUBLISH", "SSUBSCRIBE", "SUNSUBSCRIBE"], "test_told.py")
