"""tests/one-address.txt names only what exists, and does not grow."""
from moonlib.one_address import exists, read_list

ENTRIES = 280  # Lower this when an entry goes. Never raise it.


def test_every_entry_names_something():
    assert [name for name in read_list() if not exists(name)] == []


def test_the_list_only_shrinks():
    assert len(read_list()) == ENTRIES, "a new test must pass at the one address, or go into a listed file because it is about one node"
