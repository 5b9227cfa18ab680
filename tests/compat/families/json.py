"""JSON documents. tests/system/engines/json/test_json.py compares them with recorded replies of Redis and with a model."""

NOT_IN_REFERENCE = dict.fromkeys(("JSON." + name for name in (
    "ARRAPPEND ARRINDEX ARRINSERT ARRLEN ARRPOP ARRTRIM CLEAR DEBUG|MEMORY DEL FORGET GET MERGE MGET MSET NUMINCRBY NUMMULTBY NUMPOWBY OBJKEYS OBJLEN "
    "RESP SET STRAPPEND STRLEN TOGGLE TYPE").split()), "8.0")
