"""Reads the change data capture stream and returns it as commands."""
from moonlib.together import until


def commands_since(client, cursor, last):
    """Returns the commands after `cursor`, once `last` has come and no more follow.

    The changes of different shards within one millisecond come in any order, so `last` need not end the list."""
    commands = []

    def is_complete():
        nonlocal cursor
        cursor, *events = client.call("CDC.READ", "*", cursor, "FORMAT", "RESP")
        commands.extend(event[3] for event in events)
        return not events and last in commands

    until(is_complete)
    return commands
