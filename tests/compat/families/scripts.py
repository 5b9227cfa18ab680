"""The scripting commands."""

TESTED_ELSEWHERE = dict.fromkeys(["EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO"], "test_eval.py")
