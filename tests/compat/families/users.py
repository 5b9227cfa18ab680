"""The ACL commands. test_acl_rules.py compares the meaning of rules."""

INFO_DIFFERENCES = {(f"acl|{name}", "tips"): "7.2 says that each node has users of its own" for name in ("deluser", "save", "setuser")}
