"""The commands for libraries of functions."""

TESTED_ELSEWHERE = dict.fromkeys(["FCALL", "FCALL_RO"], "test_functions.py")
