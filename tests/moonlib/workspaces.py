"""Helpers for workspaces and for connections bound to them."""
MODES = ["TAGGED", "SPREAD"]


class Workspace:
    def __init__(self, server, *options, token=None):
        self.server, self.admin, self.token = server, server.client(resp=3), [token] if token else []
        self.id = self.admin.call("WS", "CREATE", "tenant", *options, *(["TOKEN", token] if token else []))
        self.prefix = self.info()["prefix"]

    def client(self, server=None, resp=2, **options):
        client = (server or self.server).client(resp=resp, **options)
        assert client.call("WS", "AUTH", self.id, *self.token) == b"OK"
        return client

    def info(self, server=None):
        admin = server.client(resp=3) if server else self.admin
        return {name.decode(): value for name, value in admin.call("WS", "INFO", self.id).items()}

    def has_room_again(self):
        """True if all workspaces together hold under a quarter of the least limit, which leaves some for the shards' scratch memory."""
        return int(self.admin.call("INFO", "memory").split(b"work_memory_workspaces:")[1].split()[0]) < 4 << 20

    def quota(self, *words):
        assert self.admin.call("WS", "QUOTA", self.id, *words) == b"OK"


def refusal(client, *command):
    raw = client.call_raw(*command)
    assert raw.startswith(b"-"), (command, raw)
    return raw[1:].decode().strip()


def scan(client, *options):
    cursor, keys = b"0", set()
    while True:
        cursor, found = client.call("SCAN", cursor, *options)
        keys.update(found)
        if cursor == b"0":
            return keys
