"""The change data capture commands. tests/compat/test_captured.py uses them to feed another node."""

NOT_IN_REFERENCE = {"CDC.APPLY": "Moon", "BACKUP.APPLY": "Moon", "BACKUP.LOAD": "Moon", "SITE|DIGEST": "Moon", "SITE|PLACE": "Moon"}
