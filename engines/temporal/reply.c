/* Replies with a whole value, in the format of the command that reads all of that type (GET,
 * HGETALL and so on). */
#include <inttypes.h>
#include <stdio.h>

#include "engines/json/json.h"
#include "engines/json/text.h"
#include "engines/temporal/history_priv.h"
#include "shard/cmd/zset_reply.h"
#include "shard/rdb/rdb.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/zset.h"

static void reply_hash(struct reply *out, const struct record *r)
{
    char tmp[2][NUM_I64_TEXT_MAX];
    struct hash_iter it;
    reply_map(out, (int64_t)value_len(r));
    hash_iter_start(r, &it);
    for (struct bytes field, value; hash_iter_next(&it, tmp[0], tmp[1], &field, &value);) {
        reply_bulk(out, field);
        reply_bulk(out, value);
    }
}

static void reply_list(struct reply *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct list_iter it;
    reply_array(out, (int64_t)value_len(r));
    if (!list_iter_start(r, 0, 1, &it)) return;
    for (struct bytes element; list_iter_next(&it, tmp, &element);)
        reply_bulk(out, element);
}

static void reply_members(struct reply *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct set_iter it;
    reply_set(out, (int64_t)value_len(r));
    set_iter_start(r, &it);
    for (struct bytes member; set_iter_next(&it, tmp, &member);)
        reply_bulk(out, member);
}

static void reply_zset(struct reply *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct zset_iter it;
    double score;
    zset_reply_head(out, value_len(r), true);
    zset_iter_start(r, 0, 1, &it);
    for (struct bytes member; zset_iter_next(&it, tmp, &member, &score);)
        zset_reply_member(out, member, score, true);
}

static void reply_stream(struct reply *out, const struct record *r)
{
    char tmp[2][NUM_I64_TEXT_MAX], id[48];
    struct stream_iter it;
    struct bytes field, value;
    reply_array(out, (int64_t)value_len(r));
    stream_iter_start(stream_of(r), STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    while (stream_iter_next(&it)) {
        (void)snprintf(id, sizeof id, "%" PRIu64 "-%" PRIu64, it.id.ms, it.id.seq);
        reply_array(out, 2);
        reply_bulk_text(out, id);
        reply_array(out, 2 * (int64_t)it.pairs);
        for (uint32_t i = 0; i < it.pairs; i++) {
            stream_iter_pair(&it, tmp[0], tmp[1], &field, &value);
            reply_bulk(out, field);
            reply_bulk(out, value);
        }
    }
}

static void reply_string(struct reply *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    reply_bulk(out, str_view(r, tmp));
}

void history_reply_value(struct exec *x, const struct record *r, bool dump)
{
    static void (*const by_type[])(struct reply *, const struct record *) = {
        [VALUE_STRING] = reply_string, [VALUE_HASH] = reply_hash, [VALUE_LIST] = reply_list,
        [VALUE_SET] = reply_members,   [VALUE_ZSET] = reply_zset, [VALUE_STREAM] = reply_stream};
    struct buf payload = {.tag = MEM_EXEC};
    json_ref document = dump ? NULL : json_of_record(r);
    if (!dump && !record_is_engine(r))
        by_type[record_type(r)](x->reply, r);
    else if (document != NULL ? json_print(&payload, document, NULL, 0) : rdb_try_dump(&payload, r))
        reply_bulk(x->reply, buf_bytes(&payload));
    else
        exec_reply_nomem(x);
    buf_free(&payload);
}
