"""History cannot fail once a change has begun, so it is admitted by an estimate. This compares that with what is measured afterwards, for
every write: a tenant's quota just holds a large value and the request, and all other memory is promised to a neighbour."""
import re

import pytest

from amplifier import Amplifier, large_value, size_of
from grammar import Table
from moonlib.server import start_process
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import Workspace
from test_amplified import KEY, SEED, shown

ROUNDS = 40 if FULL else 2  # Every other round amplifies the requests.
SPARE_BYTES, SMALL_REQUEST_BYTES = 6000, 24_000
# docs/guides/workspace.md: a computed result of up to 256 KiB is never refused. History has it too, and the value that it replaces.
# A t-digest grows in steps that double it.
COMPUTES, RESULT_BYTES = re.compile(r".*store|bitop|copy|sort|graph\..*|.*merge|tdigest.add"), 3 * (256 << 10)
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


def excess_after(tenant, requests, request_bytes):
    """Returns how far the requests take the tenant beyond 1.25 times a quota that just holds them, and empties it."""
    quota = tenant.info()["bytes"] + request_bytes + SPARE_BYTES
    tenant.quota("BYTES", quota)
    with tenant.client() as c:
        c.pipeline([("TEMPORAL.RETAIN", "", 10 ** 9), *requests])
        excess = tenant.info()["bytes"] - quota * 5 // 4
        indexes = [("FT.DROPINDEX", name) for name in c.call("FT._LIST")]
        assert c.pipeline([*indexes, ("TEMPORAL.RETAIN", "", 0), ("FLUSHALL",)])[-1] == b"OK"
    until(lambda: b"temporal_entries:0" in tenant.admin.call("INFO", "everything"), pause=0.002)
    tenant.quota("BYTES", "150mb")
    return excess


@pytest.mark.timeout(3600)
def test_no_write_takes_more_history_than_it_was_admitted_for():
    args = ["--maxmemory", "200mb", "--workspace-time-share", 100, "--busy-reply-threshold", 50, "--graph-timeout-ms", 200]
    with start_process(shards=1, args=args) as node:
        Workspace(node, "BYTES", "200mb")
        tenant, table, misses = Workspace(node, "BYTES", "150mb"), Table(node.client(resp=3)), []
        flags, values = {name: tenant.admin.call("COMMAND", "INFO", name)[0][2] for name in table.names}, Values(tenant)
        writes = [name for name in table.names if b"write" in flags[name] and b"blocking" not in flags[name] and not name.startswith(("ft.", "temporal."))]
        for seed in range(SEED, SEED + ROUNDS):
            for name in writes:
                draw = Amplifier(table, f"{seed}/{name}")
                request, way = draw.amplified(name) if seed % 2 else draw.command(name), draw.one(*WAYS)
                values.store_for(request)
                excess = excess_after(tenant, WAYS[way](request), size_of(request))
                if excess > SMALL_REQUEST_BYTES + RESULT_BYTES * bool(COMPUTES.fullmatch(name)):
                    misses.append(f"seed {seed}, {way}: {shown(request)}: {excess} bytes too many")
        assert not misses, "\n".join(misses)
