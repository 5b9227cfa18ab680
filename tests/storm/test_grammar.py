"""Every generated command must sometimes succeed, because a storm tests little of a command that it only sends with invalid arguments."""
from clients import errors_in, note_reply
from grammar import Draw, Table
from moonlib.server import start_moon

ROUNDS_MAX = 400


def test_every_command_is_drawn_valid():
    with start_moon(args=["--maxmemory-policy", "allkeys-lfu"]) as node, node.client(resp=3) as docs, node.client() as client:
        draw = Draw(Table(docs), seed=1)
        refusals = dict.fromkeys(draw.table.names)
        for turn in range(ROUNDS_MAX):
            # OBJECT IDLETIME and OBJECT FREQ each need their own policy.
            client.call("CONFIG", "SET", "maxmemory-policy", ("allkeys-lru", "allkeys-lfu")[turn % 2])
            names = [*refusals, *[None] * 100]
            requests = [draw.command(name) for name in names]
            for name, request, reply in zip(names, requests, client.pipeline(requests)):
                note_reply(draw, request, reply)
                if name is not None and errors_in(reply):
                    refusals[name] = request, reply
                elif name is not None:
                    del refusals[name]
            if not refusals:
                break
    assert not refusals, "Give these words in grammar.py or a line in recipes.py:\n" + "\n".join(map(str, refusals.values()))
