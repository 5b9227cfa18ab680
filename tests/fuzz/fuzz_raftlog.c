/* tests/fuzz/fuzz_raftlog.c: fuzzes what the Raft log reads from peers and from disk: messages,
 * member lists, segments, meta blocks and snapshots. The first byte selects the reader. There must
 * be no invalid memory access, no size may exceed the input, and accepted data must be
 * consistent. */
#include <stdint.h>

#include "raftlog/raftlog_priv.h" /* lint: allow private-headers, readers are not public */
#include "shard/base/assert.h"

static void read_message(struct bytes in)
{
    static struct rl rl = {.opts.id = 1};
    struct wire_head head;
    struct raft_message m;
    struct wire_piece piece;
    struct wire_append append;
    struct store_entry entries[RAFT_BATCH_ENTRIES_MAX];
    uint64_t index, offset;
    if (!wire_head_get(&rl, in, &head)) {
        /* Parse the body even if the header is rejected: the body's readers must be safe whoever
         * sent it. */
        if (in.len < 32) return;
    }
    (void)wire_get_ack(in, &index, &offset);
    if (wire_get_piece(in, &piece)) assert(piece.offset + piece.bytes.len <= piece.total);
    (void)wire_get(in, &m);
    if (!wire_get_append(in, entries, &append)) return;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < append.count; i++)
        bytes += append.entries[i].payload.len;
    assert(bytes <= in.len);
}

static void read_records(struct bytes in)
{
    struct record r;
    uint64_t at = 0;
    while (record_get(in, 0, at, &r)) {
        at += record_bytes(r.payload.len);
        assert(at <= in.len);
    }
    (void)segment_is_damaged(in, 0, at);
}

static void read_files(uint8_t which, struct bytes in)
{
    static const struct store_ids ids;
    struct segment_head head;
    struct store_meta meta;
    struct store_snapshot snapshot;
    struct buf body;
    uint64_t at = 0;
    buf_init(&body, MEM_TEST);
    const char *why = which == 0   ? segment_head_get(in, &ids, &head, &at)
                      : which == 1 ? meta_get(in, &ids, &meta, &at)
                                   : snapshot_get(in, &ids, &body, &snapshot, &at);
    assert(why == NULL || at <= in.len);
    assert(body.len <= in.len);
    buf_free(&body);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct rl_members members;
    if (size == 0) return 0;
    struct bytes in = bytes_view(data + 1, size - 1);
    switch (data[0] % 6) {
    case 0:
        read_message(in);
        break;
    case 1:
        if (members_decode(in, &members)) assert(members.count <= RAFT_MEMBERS_MAX);
        break;
    case 2:
        read_records(in);
        break;
    default:
        read_files(data[0] % 6 - 3, in);
        break;
    }
    return 0;
}
