"""History is measured after each write, and stops the next one. This tries every write in a workspace whose history is far above its quota."""
import pytest

from amplifier import Amplifier, large_value
from grammar import Table
from moonlib.server import start_process
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import Workspace
from test_amplified import KEY, SEED, shown

ROUNDS = 40 if FULL else 2  # Every other round amplifies the requests.
WAYS = {
    "plain": lambda words: [words],
    "MULTI": lambda words: [("MULTI",), words, ("EXEC",)],
    "TXN": lambda words: [("TXN", "BEGIN"), words, ("TXN", "COMMIT")],
    "script": lambda words: [("EVAL", "return redis.call(unpack(ARGV))", 0, *words)],
}


class Values:
    """The operator stores the large values, because a tenant may not repeat long names as often as some of them do."""

    def __init__(self, tenant):
        self.tenant, self.dumps = tenant, {}

    def dump_of(self, kind):
        if kind not in self.dumps:
            self.dumps[kind] = self.tenant.admin.pipeline([*large_value(kind, "model"), ("DUMP", "model"), ("DEL", "model")])[-2]
        return self.dumps[kind]

    def store_for(self, request):
        for key in {word for word in request[:40] if isinstance(word, str) and KEY.fullmatch(word) and word[2] == "2"}:
            if dump := self.dump_of(key[0]):
                self.tenant.admin.call("RESTORE", self.tenant.prefix + key.encode(), 0, dump)


def history_entries(tenant):
    return int(tenant.admin.call("INFO", "everything").split(b"temporal_entries:")[1].split()[0])


def entries_added_by(tenant, requests):
    """Returns how much history the requests add, unless they delete a key, and empties the workspace."""
    with tenant.client() as c:
        before, keys = history_entries(tenant), tenant.info()["keys"]
        tenant.admin.call("TEMPORAL.RETAIN", tenant.prefix, 10 ** 9)
        c.pipeline(requests)
        added = 0 if tenant.info()["keys"] < keys else history_entries(tenant) - before
        tenant.admin.call("TEMPORAL.RETAIN", tenant.prefix, 0)
        assert c.pipeline([*[("FT.DROPINDEX", name) for name in c.call("FT._LIST")], ("FLUSHALL",)])[-1] == b"OK"
    until(lambda: history_entries(tenant) == before, pause=0.002)
    return added


@pytest.mark.timeout(3600)
def test_no_write_adds_history_far_above_the_quota():
    args = ["--workspace-time-share", 100, "--busy-reply-threshold", 50, "--graph-timeout-ms", 200]
    with start_process(shards=1, args=args) as node:
        tenant, table, misses = Workspace(node, "BYTES", "1mb"), Table(node.client(resp=3)), []
        ballast = tenant.prefix + b"ballast"
        tenant.admin.pipeline([("TEMPORAL.RETAIN", ballast, 10 ** 9), ("SET", ballast, bytes(12 << 20)), ("DEL", ballast)])
        flags, values = {name: tenant.admin.call("COMMAND", "INFO", name)[0][2] for name in table.names}, Values(tenant)
        writes = [name for name in table.names if b"write" in flags[name] and b"blocking" not in flags[name] and not name.startswith(("ft.", "temporal."))]
        for seed in range(SEED, SEED + ROUNDS):
            for name in writes:
                draw = Amplifier(table, f"{seed}/{name}")
                request, way = draw.amplified(name) if seed % 2 else draw.command(name), draw.one(*WAYS)
                values.store_for(request)
                if added := entries_added_by(tenant, WAYS[way](request)):
                    misses.append(f"seed {seed}, {way}: {shown(request)}: {added} entries")
        assert not misses, "\n".join(misses)
