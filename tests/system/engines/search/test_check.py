"""DEBUG CHECK compares indexes with their keys."""
from moonlib.server import start_process


def test_the_keys_that_an_index_has_skipped_are_no_fault_and_stay_out():
    with start_process(args=["--enable-debug-command", "yes"]) as node, node.client() as c:
        c.call("HSET", "older", "t", "word")
        c.call("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
        assert c.call("DEBUG", "CHECK") == b"OK"
        assert c.call("FT.SEARCH", "i", "word") == [0]
