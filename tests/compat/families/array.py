"""Arrays. tests/system/engines/test_array.py compares them with recorded replies of Redis and with a model."""

NOT_IN_REFERENCE = dict.fromkeys(("AR" + name for name in (
    "COUNT DEL DELRANGE GET GETRANGE GREP INFO INSERT LASTITEMS LEN MGET MSET NEXT OP RING SCAN SEEK SET").split()), "8.8")
