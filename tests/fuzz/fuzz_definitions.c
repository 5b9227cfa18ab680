/* Fuzzes cluster definitions as the Raft log may hold them. The input is a list of { list and kind
 * u8, key u8, length u8, value }. A definition that decodes must encode to the same bytes, and the
 * commands that turn one list into another must be well-formed RESP. */
#include "node/cluster/catalog/catalog_priv.h" /* lint: allow private-headers, tests look inside */
#include "shard/base/assert.h"
#include "shard/resp/value.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void add(struct defs *list, const uint8_t *head, struct bytes value)
{
    static const char kinds[] = "adfirswx";
    const char key[] = {'x', kinds[head[0] / 2 % 8], (char)head[1]};
    bool is_tombstone = (head[0] & 16) != 0;
    struct def *d = def_decode(bytes_view(key + !is_tombstone, 2u + is_tombstone), value, 1);
    if (d == NULL) return;
    struct def *again = def_new(d->key, d->words, d->count);
    assert(bytes_equal(again->value, value));
    def_release(again);
    defs_add(list, d);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct defs *lists[] = {defs_new(), defs_new()};
    struct commands commands = {.wire.tag = MEM_CLUSTER};
    for (size_t at = 0; at + 3 <= size && at + 3 + data[at + 2] <= size; at += 3u + data[at + 2])
        add(lists[data[at] % 2], data + at, bytes_view(data + at + 3, data[at + 2]));
    defs_seal(lists[0]);
    defs_seal(lists[1]);
    commands__between(lists[0], lists[1], &commands);
    for (size_t at = 0; at < commands.wire.len; commands.count--) {
        int64_t len = resp_value_skip(commands.wire.data + at, commands.wire.len - at);
        assert(len > 0);
        at += (size_t)len;
    }
    assert(commands.count == 0);
    buf_free(&commands.wire);
    defs_release(lists[0]);
    defs_release(lists[1]);
    return 0;
}
