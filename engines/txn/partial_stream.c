/* The partial copy of a stream. It has the stream's true counters, and those blocks, groups,
 * consumers, pending entries and producers that the transaction's commands can reach (stream_reach.h). Each
 * part is fetched once, so that a part which the transaction has removed does not come back. */
#include "engines/ops/ops.h"
#include "engines/txn/draft_priv.h"
#include "shard/cmd/stream_reach.h"
#include "shard/exec/meter.h"
#include "shard/types/set.h"

struct fetcher {
    struct draft *draft;
    struct txn_key *key;
    const struct stream *stored;
    struct stream *copy;
    int64_t now_ms;
    bool has_failed; /* Memory ran out, or the copy may not grow further. */
    bool skips_entries;
    /* The current group in the stored stream, or NULL if it is missing or the transaction has
     * destroyed it. `rank` is its position among the stored groups. */
    const struct stream_group *group;
    struct stream_group *own; /* The current group in the copy, or NULL. */
    uint64_t rank;
};

/* The kinds from GROUP on belong to the current group. */
enum part_kind { BLOCK, PRODUCER, FORGOTTEN_PRODUCERS, GROUP, DESTROYED_GROUP, CONSUMER, PENDING };

/* Looks a part up in the set of fetched parts, and adds it if `adds` is set. Returns true if the
 * part was not in the set. */
static bool is_new(struct fetcher *f, enum part_kind kind, struct bytes name, bool adds)
{
    struct record **set = &f->key->partial.fetched;
    struct buf mark = {.tag = MEM_EXEC};
    f->has_failed |= !partial__may_grow(f->draft, f->key, f->copy->bytes) ||
                     !buf_try_room(&mark, 1 + sizeof f->rank + name.len);
    if (f->has_failed) {
        buf_free(&mark);
        return false;
    }
    buf_add_byte(&mark, (uint8_t)kind);
    if (kind >= GROUP) buf_add(&mark, &f->rank, sizeof f->rank);
    buf_add_bytes(&mark, name);
    if (*set == NULL) *set = set_try_new(BYTES_LIT(""), buf_bytes(&mark), 0, -1);
    int result = *set == NULL ? -1
                 : adds       ? set_add(set, buf_bytes(&mark))
                              : !set_has(*set, buf_bytes(&mark));
    buf_free(&mark);
    f->has_failed |= result < 0;
    return result > 0;
}

/* ---- Groups */

static struct bytes name_of_group(const void *group)
{
    return stream_group_name(group);
}

static void open_group(struct fetcher *f, struct bytes name)
{
    f->group = stream_group_find(f->stored, name);
    f->own = stream_group_find(f->copy, name);
    if (f->group == NULL) return;
    f->rank = bptree_count_keys(&f->stored->groups, name, false, name_of_group);
    if (is_new(f, GROUP, BYTES_LIT(""), true)) {
        f->own = stream_group_try_new(f->copy, name, f->group->last, f->group->read);
        f->has_failed |= f->own == NULL;
        if (f->own == NULL) {
            f->group = NULL;
            return;
        }
        f->own->orders = f->group->orders;
        f->own->omitted_pending = f->group->pending.count;
        f->own->omitted_consumers = (uint32_t)f->group->consumers.count;
        f->copy->omitted_groups--;
    }
    if (!is_new(f, DESTROYED_GROUP, BYTES_LIT(""), false)) f->group = NULL;
}

static void open_group_at(struct fetcher *f, uint64_t rank)
{
    open_group(f, stream_group_name(stream_names_at(&f->stored->groups, rank)));
}

/* Returns the consumer of the copy, or NULL if it has none of this name. */
static struct stream_consumer *fetch_consumer(struct fetcher *f, struct bytes name)
{
    const struct stream_consumer *stored =
        f->group != NULL ? stream_consumer_find(f->group, name) : NULL;
    if (stored == NULL || !is_new(f, CONSUMER, name, true))
        return f->own != NULL ? stream_consumer_find(f->own, name) : NULL;
    struct stream_consumer *own = stream_consumer_try_new(f->copy, f->own, name, stored->seen_ms);
    f->has_failed |= own == NULL;
    if (own == NULL) return NULL;
    own->active_ms = stored->active_ms;
    own->omitted_pending = stored->pending.count;
    f->own->omitted_consumers--;
    return own;
}

static void fetch_pending(struct fetcher *f, struct stream_id id)
{
    const struct stream_nack *stored =
        f->group != NULL ? idtree_find(&f->group->pending, id) : NULL;
    if (stored == NULL || !is_new(f, PENDING, PAYLOAD(id), true)) return;
    struct stream_consumer *owner = fetch_consumer(f, stream_consumer_name(stored->consumer));
    f->has_failed |= owner == NULL || !stream_try_copy_nack(f->copy, f->own, owner, stored);
    if (f->has_failed) return;
    owner->omitted_pending--;
    f->own->omitted_pending--;
}

/* Fetches the pending entries of all groups from `from` up to and including `to`. */
static void fetch_references(struct fetcher *f, struct stream_id from, struct stream_id to)
{
    for (uint64_t i = 0; i < f->stored->groups.count && !f->has_failed; i++) {
        const struct stream_group *g = stream_names_at(&f->stored->groups, i);
        struct idtree_cursor at = idtree_from(&g->pending, from);
        for (bool is_open = false; at.leaf != NULL && stream_id_compare(idtree_at(at)->id, to) <= 0;
             idtree_step(&at, false), is_open = true) {
            if (!is_open) open_group_at(f, i);
            fetch_pending(f, idtree_at(at)->id);
        }
    }
    f->group = NULL;
}

/* ---- Idempotent producers */

/* Once the copy has other settings, the transaction has forgotten all stored producers. This must
 * run before each XCFGSET too, which may restore the settings. */
static void fetch_settings(struct fetcher *f)
{
    const struct stream_idmp *stored = f->stored->idmp, *own = f->copy->idmp;
    if (own != NULL) {
        if (own->duration_s != stored->duration_s || own->max_size != stored->max_size)
            (void)is_new(f, FORGOTTEN_PRODUCERS, BYTES_LIT(""), true);
    } else if (stream_idmp_try_set(f->copy, stored->duration_s, stored->max_size)) {
        f->copy->idmp->added = stored->added;
        f->copy->idmp->duplicates = stored->duplicates;
    } else {
        f->has_failed = true;
    }
}

static void fetch_producer(struct fetcher *f, struct bytes name)
{
    const struct stream_producer *p = stream_producer_find(f->stored, name);
    if (p == NULL || !is_new(f, FORGOTTEN_PRODUCERS, BYTES_LIT(""), false) ||
        !is_new(f, PRODUCER, name, true))
        return;
    uint64_t added = f->copy->idmp->added;
    for (const struct stream_iid *i = p->oldest; i != NULL && !f->has_failed; i = i->newer)
        f->has_failed =
            !partial__may_grow(f->draft, f->key, f->copy->bytes) ||
            !stream_idmp_try_add(f->copy, name, bytes_view(i->name, i->name_len), i->id);
    f->copy->idmp->added = added;
}

/* ---- Entries */

static void fetch_block(struct fetcher *f, struct idtree_cursor at)
{
    if (at.leaf == NULL || !is_new(f, BLOCK, PAYLOAD(idtree_at(at)->id), true)) return;
    f->has_failed |= !stream_try_insert_block(f->copy, at);
    f->copy->omitted_blocks--;
}

static void fetch_entry(struct fetcher *f, struct stream_id id)
{
    if (!f->skips_entries) fetch_block(f, idtree_until(&f->stored->blocks, id));
}

/* Fetches the entries from `from` on without a gap, each with its pending entry in the current
 * group. Stops once the copy has more than `count` of them, or one at or above `until`. Returns
 * false if it has fetched the stream's last block. */
static bool fetch_entries(struct fetcher *f, struct stream_id from, uint64_t count,
                          struct stream_id until)
{
    struct idtree_cursor at = idtree_until(&f->stored->blocks, from);
    struct stream_iter it;
    if (at.leaf == NULL) at = idtree_from(&f->stored->blocks, from);
    while (at.leaf != NULL && !f->has_failed) {
        fetch_block(f, at);
        idtree_step(&at, false);
        struct stream_id next = at.leaf != NULL ? idtree_at(at)->id : STREAM_ID_MAX;
        stream_iter_start(f->copy, from, at.leaf != NULL ? stream_id_before(next) : next, false,
                          &it);
        while (stream_iter_next(&it)) {
            fetch_pending(f, it.id);
            if (count-- == 0 || stream_id_compare(it.id, until) >= 0) return at.leaf != NULL;
        }
        from = next;
    }
    return false;
}

/* Fetches pending entries of a stored tree, until the copy's tree `own` has more than `count` of
 * them. */
static void fetch_pendings(struct fetcher *f, const struct idtree *stored, const struct idtree *own,
                           const struct stream_reach *r)
{
    uint64_t count = 0;
    for (struct idtree_cursor at = idtree_from(stored, r->from);
         at.leaf != NULL && count <= r->count && !f->has_failed; idtree_step(&at, false)) {
        fetch_pending(f, idtree_at(at)->id);
        fetch_entry(f, idtree_at(at)->id);
        count += idtree_find(own, idtree_at(at)->id) != NULL;
    }
}

/* Fetches the entries that have been pending since `until_ms`, the oldest first, until the copy has
 * more than `count` that exist and that the transaction has not delivered again. */
static void fetch_idle(struct fetcher *f, int64_t until_ms, uint64_t count)
{
    for (struct idtree_cursor at = idtree_from(&f->group->times, STREAM_ID_MIN);
         at.leaf != NULL && !f->has_failed; idtree_step(&at, false)) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (n->delivered_ms > until_ms) return;
        fetch_pending(f, n->id);
        fetch_entry(f, n->id);
        if (idtree_find(&f->own->times, idtree_at(at)->id) != NULL && stream_has(f->copy, n->id) &&
            count-- == 0)
            return;
    }
}

/* Fetches stored blocks from the end, until the copy's last block is the stream's last. XADD appends
 * to that block, and XSETID looks at its last entry. */
static void fetch_tail(struct fetcher *f)
{
    for (struct idtree_cursor at = idtree_until(&f->stored->blocks, STREAM_ID_MAX);
         at.leaf != NULL && !f->has_failed; idtree_step(&at, true)) {
        const struct idtree *own = &f->copy->blocks;
        if (idtree_from(own, idtree_at(at)->id).leaf == NULL) fetch_block(f, at);
        if (idtree_from(own, idtree_at(at)->id).leaf != NULL) return;
    }
}

/* ---- A read after a write */

/* Like fetch_entries(), from `to` backwards. */
static void fetch_back(struct fetcher *f, struct stream_id to, uint64_t count,
                       struct stream_id until)
{
    struct stream_iter it;
    for (struct idtree_cursor at = idtree_until(&f->stored->blocks, to);
         at.leaf != NULL && !f->has_failed; idtree_step(&at, true)) {
        fetch_block(f, at);
        if (stream_id_compare(idtree_at(at)->id, until) <= 0) return;
        for (stream_iter_start(f->copy, idtree_at(at)->id, to, true, &it); stream_iter_next(&it);)
            if (count-- == 0) return;
        to = stream_id_before(idtree_at(at)->id);
    }
}

/* Returns the last COUNT among the options from argv[*i] on, and moves *i past them. */
static uint64_t count_option(const struct exec *x, uint32_t *i)
{
    uint64_t count = 0;
    for (; *i + 1 < x->argc && !bytes_is(x->argv[*i], "STREAMS"); *i += 2)
        if (bytes_is(x->argv[*i], "COUNT") && !num_parse_u64(x->argv[*i + 1], &count)) count = 0;
    return count != 0 ? count : UINT64_MAX;
}

/* XREAD, XRANGE and XREVRANGE. They need nothing if an ID is invalid. */
static void fetch_read(struct fetcher *f, struct exec *x)
{
    bool is_range = x->spec->spread != SPREAD_WAIT_READ;
    bool back = strcmp(x->spec->name, "XREVRANGE") == 0; /* lint: allow command-names, its order */
    struct stream_id from, to;
    uint32_t i = is_range ? 4 : 1;
    uint64_t count = count_option(x, &i);
    if (is_range && stream_arg_start(x, 2 + back, &from) && stream_arg_end(x, 3 - back, &to)) {
        if (back) fetch_back(f, to, count, from);
        if (!back) (void)fetch_entries(f, from, count, to);
    }
    if (is_range || i >= x->argc) return;
    for (uint32_t keys = (x->argc - i - 1) / 2; ++i + keys < x->argc;) {
        if (!bytes_equal(x->argv[i], f->key->key.name)) continue;
        if (bytes_is(x->argv[i + keys], "+"))
            fetch_back(f, STREAM_ID_MAX, 1, STREAM_ID_MIN);
        else if (stream_parse_id(x->argv[i + keys], 0, &from))
            (void)fetch_entries(f, from, count, STREAM_ID_MAX);
    }
}

struct shown { /* The pending entries that a read shows. */
    struct stream_id from, to;
    uint64_t count;
    int64_t idle_ms;
    bool back; /* It takes the last ones of all. */
};
#define FIRST_PENDING(n) ((struct shown){STREAM_ID_MIN, STREAM_ID_MAX, (n), INT64_MIN, false})

static bool is_idle(const struct fetcher *f, const struct stream_nack *n, struct shown how)
{
    return n != NULL && f->now_ms - n->delivered_ms >= how.idle_ms;
}

/* Fetches pending entries of a stored tree, until the copy's tree `own` has all that are shown. */
static void fetch_shown(struct fetcher *f, const struct idtree *stored, const struct idtree *own,
                        struct shown how)
{
    for (struct idtree_cursor at = how.back ? idtree_until(stored, how.to)
                                            : idtree_from(stored, how.from);
         at.leaf != NULL && how.count > 0 && !f->has_failed; idtree_step(&at, how.back)) {
        const struct stream_nack *n = idtree_at(at)->item;
        if (stream_id_compare(n->id, how.to) > 0) return;
        if (!is_idle(f, n, how)) continue;
        fetch_pending(f, n->id);
        how.count -= is_idle(f, idtree_find(own, n->id), how);
    }
}

static void fetch_owned(struct fetcher *f, struct bytes name, struct shown how)
{
    const struct stream_consumer *own = fetch_consumer(f, name),
                                 *stored = stream_consumer_find(f->group, name);
    if (own != NULL && stored != NULL) fetch_shown(f, &stored->pending, &own->pending, how);
}

/* Fetches all consumers of the current group, each with its first `count` pending entries. */
static void fetch_consumers(struct fetcher *f, uint64_t count)
{
    for (uint64_t i = 0; i < f->group->consumers.count && !f->has_failed; i++)
        fetch_owned(f, stream_consumer_name(stream_names_at(&f->group->consumers, i)),
                    FIRST_PENDING(count));
}

/* XPENDING needs nothing more if an argument is invalid. */
static void fetch_xpending(struct fetcher *f, struct exec *x)
{
    struct shown how = FIRST_PENDING(1);
    open_group(f, x->argv[2]);
    if (f->group == NULL) return;
    if (x->argc == 3) {
        fetch_consumers(f, 0);
        fetch_shown(f, &f->group->pending, &f->own->pending, how);
        how.back = true;
        fetch_shown(f, &f->group->pending, &f->own->pending, how);
        return;
    }
    uint32_t i = bytes_is(x->argv[3], "IDLE") ? 5 : 3;
    int64_t count;
    how.idle_ms = 0;
    if (x->argc < i + 3 || (i == 5 && !exec_arg_i64(x, 4, &how.idle_ms)) ||
        !exec_arg_i64(x, i + 2, &count) || !stream_arg_start(x, i, &how.from) ||
        !stream_arg_end(x, i + 1, &how.to))
        return;
    how.count = count < 0 ? 0 : (uint64_t)count;
    if (x->argc > i + 3)
        fetch_owned(f, x->argv[i + 3], how);
    else
        fetch_shown(f, &f->group->pending, &f->own->pending, how);
}

/* XINFO STREAM shows `count` entries from the start, and the last one. */
static void fetch_described(struct fetcher *f, uint64_t count)
{
    const struct stream_idmp *idmp = f->stored->idmp;
    (void)fetch_entries(f, f->copy->first, count, STREAM_ID_MAX);
    fetch_back(f, STREAM_ID_MAX, 1, STREAM_ID_MIN);
    uint64_t all = idtree_nodes(&f->stored->blocks), own = idtree_nodes(&f->copy->blocks);
    f->copy->omitted_nodes = f->copy->omitted_blocks > 0 && all > own ? (uint32_t)(all - own) : 0;
    if (idmp != NULL) fetch_settings(f);
    for (uint64_t i = 0; idmp != NULL && i < idmp->producers.count && !f->has_failed; i++) {
        const struct stream_producer *p = stream_names_at(&idmp->producers, i);
        fetch_producer(f, bytes_view(p->name, p->name_len));
    }
}

static void fetch_xinfo(struct fetcher *f, struct exec *x)
{
    bool is_stream = bytes_is(x->argv[1], "STREAM"), is_full = is_stream && x->argc > 3;
    if (!is_stream && x->argc == 4) {
        open_group(f, x->argv[3]);
        if (f->group != NULL) fetch_consumers(f, 0);
        return;
    }
    int64_t asked;
    if (x->argc != 6 || !exec_arg_i64(x, 5, &asked) || asked < 0) asked = STREAM_FULL_COUNT;
    uint64_t count = asked == 0 ? UINT64_MAX : (uint64_t)asked;
    if (is_stream) fetch_described(f, is_full ? count : 1);
    for (uint64_t i = 0; (is_full || !is_stream) && i < f->stored->groups.count && !f->has_failed;
         i++) {
        open_group_at(f, i);
        (void)fetch_consumer(f, BYTES_LIT("")); /* It may be stream_nobody(). */
        if (!is_full || f->group == NULL) continue;
        fetch_shown(f, &f->group->pending, &f->own->pending, FIRST_PENDING(count));
        fetch_consumers(f, count);
    }
}

/* ---- A command */

static void fetch_named_entries(struct fetcher *f, const struct stream_reach *r,
                                const struct exec *x)
{
    struct stream_id id;
    for (uint32_t at = 0; stream_reach_next_id(r, x, &at, &id);)
        fetch_entry(f, id);
}

static void fetch_named_pendings(struct fetcher *f, const struct stream_reach *r,
                                 const struct exec *x)
{
    struct stream_id id;
    for (uint32_t at = 0; stream_reach_next_id(r, x, &at, &id);)
        fetch_pending(f, id);
}

/* If the first entry is deleted, the copy must find the stream's new first one. */
static void fetch_next_first(struct fetcher *f, const struct stream_reach *r, const struct exec *x)
{
    struct stream_id id;
    for (uint32_t at = 0; stream_reach_next_id(r, x, &at, &id);) {
        if (stream_id_compare(id, f->copy->first) != 0) continue;
        (void)fetch_entries(f, id, x->argc, STREAM_ID_MAX);
        return;
    }
}

/* Fetches the oldest entries with their pending entries in all groups, up to the first one that
 * trimming with DELREF or ACKED cannot reach. Returns false if it has fetched the last block. */
static bool fetch_referenced(struct fetcher *f, enum stream_refs refs, uint64_t count,
                             struct stream_id until)
{
    struct stream_id from = f->copy->first;
    struct idtree_cursor at = idtree_until(&f->stored->blocks, from);
    struct stream_iter it;
    for (uint64_t i = 0; i < f->stored->groups.count && !f->has_failed; i++)
        open_group_at(f, i);
    struct stream_id read = refs == STREAM_ACKED ? stream_read_by_all(f->copy) : STREAM_ID_MAX;
    if (at.leaf == NULL) at = idtree_from(&f->stored->blocks, from);
    do {
        fetch_block(f, at);
        if (at.leaf != NULL) idtree_step(&at, false);
        struct stream_id to = at.leaf != NULL ? stream_id_before(idtree_at(at)->id) : STREAM_ID_MAX;
        fetch_references(f, from, to);
        stream_iter_start(f->copy, from, to, false, &it);
        while (stream_iter_next(&it))
            if (stream_id_compare(it.id, until) >= 0 || stream_id_compare(it.id, read) > 0 ||
                ((refs != STREAM_ACKED || !stream_is_wanted(f->copy, it.id)) && count-- == 0))
                return at.leaf != NULL;
        if (at.leaf != NULL) from = idtree_at(at)->id;
    } while (at.leaf != NULL && !f->has_failed);
    return false;
}

/* Entries that the transaction has added may lie in other blocks than they will in the stored
 * stream. So this returns false if trimming by whole blocks could reach them. */
static bool fetch_trimmed(struct fetcher *f, const struct stream_reach *r)
{
    uint64_t count = stream_reach_trimmed(r, f->copy);
    struct stream_id until = r->trim.max_len == UINT64_MAX ? r->trim.min_id : STREAM_ID_MAX;
    if (count == 0) return true;
    bool is_inside = stream_reach_trims_refs(r) ? fetch_referenced(f, r->trim.refs, count, until)
                                                : fetch_entries(f, f->copy->first, count, until);
    return is_inside || !r->trim.blocks;
}

static void fetch_walked(struct fetcher *f, const struct stream_reach *r)
{
    const struct stream_consumer *own = r->has_consumer ? fetch_consumer(f, r->consumer) : NULL;
    if (r->walk == WALK_NEW && f->own != NULL && stream_id_compare(f->own->last, STREAM_ID_MAX) < 0)
        (void)fetch_entries(f, stream_id_next(f->own->last), r->count, STREAM_ID_MAX);
    if (f->group == NULL) return;
    if (r->walk == WALK_NEW && r->idle_ms >= 0) fetch_idle(f, f->now_ms - r->idle_ms, r->count);
    if (r->walk == WALK_GROUP) (void)is_new(f, DESTROYED_GROUP, BYTES_LIT(""), true);
    if (r->walk == WALK_PENDING) fetch_pendings(f, &f->group->pending, &f->own->pending, r);
    if (r->walk != WALK_OWNED || own == NULL) return;
    const struct stream_consumer *stored = stream_consumer_find(f->group, r->consumer);
    if (stored != NULL) fetch_pendings(f, &stored->pending, &own->pending, r);
}

void partial__begin_stream(struct stream *copy, const struct stream *stored)
{
    copy->count = stored->count;
    copy->added = stored->added;
    copy->first = stored->first;
    copy->last = stored->last;
    copy->max_deleted = stored->max_deleted;
    copy->omitted_blocks = (uint32_t)stored->blocks.count;
    copy->omitted_groups = (uint32_t)stored->groups.count;
}

bool partial__fetch_stream(struct draft *d, struct txn_key *k, const struct stream *stored,
                           const struct request *rq, int64_t now_ms)
{
    struct exec x = k->overlay->shard->run;
    struct stream_reach r;
    x.spec = rq->spec;
    x.argv = rq->argv;
    x.argc = rq->argc;
    x.replay = false;
    x.reply = &(struct reply){.muted = true};
    struct fetcher f = {
        .draft = d, .key = k, .stored = stored, .copy = stream_of(k->copy), .now_ms = now_ms};
    if (x.spec->flags & CMD_READONLY) {
        bool is_pending =
            strcmp(x.spec->name, "XPENDING") == 0; /* lint: allow command-names, its syntax */
        bool is_info = x.spec->spread == SPREAD_KEY && x.spec->keys.first == 2;
        (is_pending ? fetch_xpending : is_info ? fetch_xinfo : fetch_read)(&f, &x);
        return !f.has_failed;
    }
    if (!stream_reach_of(&x, k->key.name, &r) ||
        (r.has_all_groups && stream_refs_steps(stored, x.argc) > EXEC_STEPS))
        return false;
    f.skips_entries = r.skips_entries;
    if (r.deletes) fetch_next_first(&f, &r, &x);
    if (r.walk == WALK_TRIMMED && !fetch_trimmed(&f, &r)) return false;
    if (r.sets_last || (r.adds && f.copy->blocks.count > 0)) fetch_tail(&f);
    if (stored->idmp != NULL && (r.sets_idmp || r.has_producer)) fetch_settings(&f);
    if (r.has_producer && !f.has_failed) fetch_producer(&f, r.producer);
    for (uint64_t i = 0; r.added != UINT64_MAX && i < stored->groups.count; i++) {
        const struct stream_group *g = stream_names_at(&stored->groups, i);
        if (g->read > 0 && (uint64_t)g->read > r.added) open_group_at(&f, i);
    }
    for (uint64_t i = 0; r.has_all_groups && i < stored->groups.count && !f.has_failed; i++) {
        open_group_at(&f, i);
        if (f.group != NULL && f.group->pending.count > 0) fetch_named_pendings(&f, &r, &x);
    }
    if (r.has_group) open_group(&f, r.group);
    fetch_named_pendings(&f, &r, &x);
    fetch_named_entries(&f, &r, &x);
    for (bool more = true; more && !f.has_failed; more = stream_reach_next_walk(&r, &x))
        fetch_walked(&f, &r);
    return !f.has_failed;
}
