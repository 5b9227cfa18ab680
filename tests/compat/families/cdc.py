"""Change capture. tests/compat/test_captured.py feeds another node with it."""

NOT_IN_REFERENCE = {"CDC.APPLY": "Moon", "BACKUP.APPLY": "Moon", "BACKUP.LOAD": "Moon", "SITE|DIGEST": "Moon"}
