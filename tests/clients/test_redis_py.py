"""Tests redis-py. It is installed in the virtual environment of all tests, so this file needs no further setup."""
import sys

from moonlib.server import ROOT


def test_redis_py(served):
    served.passes([sys.executable, f"{ROOT}/tests/clients/python/redis_py.py"])
