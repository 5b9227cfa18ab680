/* Partial copies: a small write to a large value copies only what the command looks at.
 *
 *   hash, set, sorted set, vector set   the named elements, and a filler that keeps it non-empty
 *   list                                only the filler, beside which elements can be pushed
 *   stream                              the counters, and the entries and groups that are reached (partial_stream.c)
 *   queue                               the acknowledged messages, without their bodies
 *   graph, JSON, series, sketch         a fork, which shares all unchanged blocks
 *   any type                            type and expiry
 *
 * A command spec sets `copy` only if the command's reply and effects are the same on such a copy as
 * on the whole value. Other commands may get a loan (loan.c). */
#include "engines/graph/graph.h"
#include "engines/json/json.h"
#include "engines/queue/edit.h"
#include "engines/sketch/sketch.h"
#include "engines/timeseries/series.h"
#include "engines/txn/draft_priv.h"
#include "engines/vset/vset.h"
#include "shard/exec/long_names.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/stream.h"
#include "shard/types/timed.h"
#include "shard/types/zset.h"

/* A dummy element that keeps a partial copy from becoming empty. A command that happens to name it
 * gets a whole copy. */
#define FILLER BYTES_LIT("\xff txn filler")

/* Returns true if this SET does not read the old value. The GET and IF… options read it. */
static bool is_blind_set(const struct request *rq)
{
    for (uint32_t i = 3; i < rq->argc; i++) {
        struct bytes word = rq->argv[i];
        if (bytes_is(word, "GET") || (word.len > 2 && bytes_is(bytes_view(word.data, 2), "IF")))
            return false;
    }
    return true;
}

static enum cmd_copy need_of(const struct request *rq)
{
    enum cmd_copy need = rq->spec->copy;
    if (need == COPIES_IF_READ) return is_blind_set(rq) ? COPIES_NOTHING : COPIES_VALUE;
    return need;
}

/* ---- Creating a partial copy. These return false if none can be made, and the caller then frees
 * *copy. */

static bool begin_engine_copy(struct record **copy, const struct record *stored)
{
    const struct engine_value *from = engine_value_of(stored);
    *copy = engine_record_try_new(from->type, record_key(stored), record_expire_ms(stored));
    if (*copy == NULL) return false;
    if (from->type == &graph_type) graph_value_fork(engine_value_of(*copy), from);
    if (from->type == &series_type) return series_try_fork(engine_value_of(*copy), from);
    if (from->type == &json_type) json_fork(engine_value_of(*copy), from);
    return !is_vset(stored) || vset_try_begin_copy(engine_value_of(*copy), from, FILLER);
}

static bool begin_copy(struct record **copy, const struct record *stored)
{
    struct bytes key = record_key(stored);
    int64_t expire_ms = record_expire_ms(stored);
    if (record_is_engine(stored)) return begin_engine_copy(copy, stored);
    switch (record_type(stored)) {
    case VALUE_STRING:
        *copy = str_try_new(key, FILLER, expire_ms);
        return *copy != NULL;
    case VALUE_LIST:
        *copy = list_try_new(key, expire_ms);
        return *copy != NULL && list_try_push(copy, LIST_TAIL, FILLER);
    case VALUE_SET:
        *copy = set_try_new(key, FILLER, 0, expire_ms);
        return *copy != NULL && set_add(copy, FILLER) > 0;
    case VALUE_ZSET:
        *copy = zset_try_new(key, expire_ms);
        return *copy != NULL && zset_put(copy, FILLER, 0) > 0;
    case VALUE_HASH:
        *copy = hash_try_new(key, expire_ms);
        return *copy != NULL && hash_set(copy, FILLER, FILLER) == HASH_ADDED;
    case VALUE_STREAM:
        *copy = stream_try_new(key, expire_ms);
        if (*copy != NULL) partial__begin_stream(stream_of(*copy), stream_of(stored));
        return *copy != NULL;
    case VALUE_NONE:
        break;
    }
    return false;
}

bool partial__begin(struct txn_key *k, const struct record *stored)
{
    if (k->kind != COPY_NONE) return true;
    if (!begin_copy(&k->copy, stored)) {
        draft__drop_copy(k);
        return false;
    }
    k->copy->flags |= stored->flags & RECORD_BLESSED;
    k->kind = COPY_PARTIAL;
    k->stale = false;
    k->partial.omitted = (int64_t)value_len(stored) - (int64_t)value_len(k->copy);
    return true;
}

/* ---- elements */

static bool is_queue(const struct record *r)
{
    return record_is_engine(r) && engine_value_of(r)->type == &queue_type;
}

/* Returns 1 if the element was copied, 0 if the value lacks it, and -1 if memory runs out. */
static int copy_element(struct record **copy, const struct record *stored, struct bytes name)
{
    enum value_type type = record_type(stored);
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes value;
    double score;
    if (is_queue(stored))
        return queue_copy_message(engine_value_of(*copy), engine_value_of(stored), name);
    if (is_vset(stored))
        return vset_copy_element(engine_value_of(*copy), engine_value_of(stored), name);
    if (type == VALUE_ZSET && zset_score(stored, name, &score)) return zset_put(copy, name, score);
    if (type == VALUE_SET ? !set_has(stored, name)
                          : type != VALUE_HASH || !hash_get(stored, name, tmp, &value))
        return 0;
    int64_t time_ms = timed_get(stored, name);
    if (type == VALUE_SET ? set_add(copy, name) < 0 : hash_set(copy, name, value) == HASH_NOMEM)
        return -1;
    return time_ms < 0 || timed_try_set(copy, name, time_ms) ? 1 : -1;
}

static bool fetch(struct txn_key *k, const struct record *stored, struct bytes name)
{
    struct partial *p = &k->partial;
    uint64_t id;
    if (bytes_equal(name, FILLER)) return false;
    if (is_queue(stored)) { /* An id and a receipt name the same message. */
        if (!queue_parse_id(name, &id)) return true;
        name = bytes_view(&id, sizeof id);
    }
    if (p->fetched != NULL && set_has(p->fetched, name)) return true;
    int copied = copy_element(&k->copy, stored, name);
    if (copied <= 0) return copied == 0;
    if (p->fetched == NULL) p->fetched = set_try_new(BYTES_LIT(""), name, 0, -1);
    /* The filler represents the elements that were not copied. If none is left, the value could
     * become empty, so a whole copy is needed. */
    return p->fetched != NULL && set_add(&p->fetched, name) > 0 && --p->omitted >= 0;
}

bool partial__may_grow(struct draft *d, const struct txn_key *k, size_t bytes)
{
    return (int64_t)bytes <= k->bytes ||
           draft__fits(d, bytes - (size_t)k->bytes, &(struct reply){.muted = true});
}

/* Returns true if the command may have to count how often the log repeats a long name. Only the
 * whole value shows that. */
static bool may_count_names(const struct record *stored, const struct request *rq)
{
    bool is_long = record_key(stored).len > USUAL_NAME_BYTES;
    if (stored->flags & RECORD_TIMED) return is_long;
    if (record_type(stored) != VALUE_STREAM) return false;
    /* Of XADD's arguments, only the one after IDMP or IDMPAUTO is a name. */
    for (uint32_t i = 2; i < rq->argc && !is_long; i++)
        is_long = rq->argv[i].len > USUAL_NAME_BYTES &&
                  (rq->spec->opcode != OP_XADD || bytes_is(rq->argv[i - 1], "IDMP") ||
                   bytes_is(rq->argv[i - 1], "IDMPAUTO"));
    return is_long;
}

bool partial__prepare(struct draft *d, struct txn_key *k, const struct record *stored,
                      const struct request *rq, int64_t now_ms)
{
    enum cmd_copy need = need_of(rq);
    if (need == COPIES_VALUE || record_is_due(stored, k->overlay->shard->run.now_ms)) return false;
    if (need != COPIES_NOTHING && (k->partial.is_outdated || may_count_names(stored, rq)))
        return false;
    if (!partial__begin(k, stored)) return false;
    if (need == COPIES_IF_OPTIONS && record_type(stored) == VALUE_STREAM)
        return partial__fetch_stream(d, k, stream_of(stored), rq, now_ms);
    if (record_is_engine(stored) && sketch_may_fork(engine_value_of(stored)) &&
        !(sketch_try_fork(engine_value_of(k->copy), engine_value_of(stored)) &&
          partial__may_grow(d, k, value_bytes(k->copy))))
        return false;
    /* Treat every argument as a possible element name. Copying an element unnecessarily does no
     * harm. */
    for (uint32_t i = 2; need == COPIES_ELEMENTS && i < rq->argc; i++)
        if (!fetch(k, stored, rq->argv[i])) return false;
    return true;
}

int64_t partial__acknowledged(const struct txn_key *k)
{
    if (k->kind != COPY_PARTIAL || k->partial.fetched == NULL || !is_queue(k->copy)) return 0;
    return (int64_t)value_len(k->partial.fetched) - (int64_t)value_len(k->copy);
}

void partial__correct(const struct txn_key *k, const struct request *rq, struct reply *reply)
{
    if (need_of(rq) != COPIES_LENGTH || record_expired(k->copy, draft__passed_ms(k->overlay)))
        return;
    reply->out->len = reply->start;
    reply_i64(reply, (int64_t)value_len(k->copy) + k->partial.omitted);
}
