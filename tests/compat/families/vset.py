"""Vector sets. tests/system/engines/test_vset.py compares them with recorded replies of Redis 8.2."""

NOT_IN_REFERENCE = {
    **dict.fromkeys("VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VREM VSETATTR VSIM".split(), "8.0"),
    "VRANGE": "8.4",
}
