/* FT.TAGVALS. Each shard lists its tags in order, in slices. It resumes by tag name, so tags may be
 * added and removed between slices. The coordinator then merges the lists, also in slices. */
#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/question.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"

#define TAGS_AT_ONCE 256u /* This many tags are listed between two reads of the clock. */

/* Reserves a whole list at once, because growing a large buffer later would copy it without a pause.
 * A crowd is admitted before any of its lists exists, so even a short one must ask. */
static bool reserve_list(struct buf *out, size_t bytes)
{
    return (bytes <= SMALL_OUTPUT_BYTES || account_takes_work(account_payer(), bytes)) &&
           buf_try_room(out, bytes);
}

/* ---- On each shard */

struct listing {
    struct buf from; /* The tag with which the next slice begins. */
    struct buf *out;
    uint64_t until, listed;
    bool has_more;
};

static bool list_tag(void *listing, struct bytes tag)
{
    struct listing *l = listing;
    l->has_more = ++l->listed % TAGS_AT_ONCE == 0 && slice_over(l->until);
    if (l->has_more) {
        l->from.len = 0;
        buf_add_bytes(&l->from, tag);
    } else {
        write_bytes(l->out, tag);
    }
    return !l->has_more;
}

/* Returns true if there is more to do. The index is looked up each time, because it may be replaced. */
static bool list_some(struct engine_state *e, const struct asked *q, struct listing *l)
{
    struct index *ix = catalog_look(e, q->db, q->argv[1]);
    const struct field *f = ix == NULL ? NULL : definition_field(ix->def, q->argv[2]);
    if (f == NULL || f->kind != FIELD_TAG) {
        answer_error(l->out, ix == NULL  ? "Unknown Index name"
                             : f == NULL ? "No such field"
                                         : "Not a tag field");
        return false;
    }
    if (!search_build(e, ix, l->until) || !stand_ins_expire(ix, l->until)) return true;
    if (room_refuses_answer(ix, l->out)) return false;
    const struct tags *tags = ix->stores[f - ix->def->fields].tags;
    size_t bytes = (tags_name_bytes(tags) + tags_count(tags) * sizeof(uint64_t)) * 9 / 8;
    if (l->listed == 0 && !reserve_list(l->out, bytes)) {
        answer_error(l->out, ERR_BUDGET);
        return false;
    }
    l->has_more = false;
    tags_each(tags, buf_bytes(&l->from), list_tag, l);
    return l->has_more;
}

static bool answer_values(struct engine_state *e, struct engine_answer *a, const struct asked *q,
                          uint32_t budget_us)
{
    struct listing *l = a->job;
    if (l == NULL) {
        a->job = l = mem_zalloc(MEM_EXEC, sizeof *l);
        l->from.tag = MEM_EXEC;
        buf_add_byte(a->out, '+');
    }
    l->out = a->out;
    l->until = slice_until(budget_us);
    if (a->cancelled)
        answer_error(a->out, ERR_CANCELLED);
    else if (list_some(e, q, l))
        return true;
    buf_free(&l->from);
    mem_free(MEM_EXEC, l, sizeof *l);
    return false;
}

bool answer_tags(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct arena arena;
    struct asked q;
    arena_init(&arena);
    question_read(&q, a->question, &arena);
    struct index *ix = catalog_look(e, q.db, q.argv[1]);
    if (ix != NULL) search_keep_alive(ix);
    /* FT.TRACE is sent as ASK_TAGS with more arguments (see trace.c). */
    bool again =
        q.argc > 3 ? answer_trace(e, a, &q, budget_us) : answer_values(e, a, &q, budget_us);
    arena_free(&arena);
    return again;
}

/* ---- On the coordinator */

struct source {
    struct bytes tag; /* The smallest tag of this shard's list that is not merged yet. */
    struct reader rest;
};

struct merging {
    struct arena arena;
    struct kept_answers parts;
    struct buf wire;
    size_t wire_bytes; /* An upper bound for the tags that were counted. */
    uint8_t proto;
};

/* Restores a heap whose least tag is first, after heap[at] has changed. */
static void sift_down(struct source *heap, uint32_t count, uint32_t at)
{
    for (uint32_t kid; (kid = 2 * at + 1) < count; at = kid) {
        kid += kid + 1 < count && bytes_compare(heap[kid + 1].tag, heap[kid].tag) < 0;
        if (bytes_compare(heap[at].tag, heap[kid].tag) <= 0) return;
        struct source parent = heap[at];
        heap[at] = heap[kid];
        heap[kid] = parent;
    }
}

static size_t bulk_frame_bytes(size_t len)
{
    return len < 100 ? sizeof "$99\r\n\r\n" - 1 : sizeof "$4294967295\r\n\r\n" - 1;
}

/* Returns the number of different tags, and writes them unless `r` is NULL. */
static int64_t merge_parts(struct merging *m, struct reply *r)
{
    struct source *heap = arena_alloc(&m->arena, m->parts.count * sizeof *heap);
    struct bytes last = {0};
    uint32_t count = 0;
    int64_t tags = 0;
    for (const struct bytes *part = m->parts.v; part < m->parts.v + m->parts.count; part++) {
        heap[count].rest = (struct reader){part->data, part->data + part->len};
        if (part->len == 0) continue;
        heap[count].tag = read_bytes(&heap[count].rest);
        count++;
    }
    for (uint32_t i = count / 2; i > 0; i--)
        sift_down(heap, count, i - 1);
    for (; count > 0; pace()) {
        bool is_new = tags == 0 || !bytes_equal(heap->tag, last);
        last = heap->tag;
        tags += is_new;
        if (is_new && r == NULL) m->wire_bytes += last.len + bulk_frame_bytes(last.len);
        if (is_new && r != NULL) reply_bulk(r, last);
        if (heap->rest.at < heap->rest.end)
            heap->tag = read_bytes(&heap->rest);
        else
            *heap = heap[--count];
        sift_down(heap, count, 0);
    }
    return tags;
}

/* The tags are counted first, because inserting their number later would move the whole reply. */
static void write_merged(void *merging)
{
    struct merging *m = merging;
    struct reply r = {.out = &m->wire, .proto = m->proto};
    int64_t tags = merge_parts(m, NULL);
    if (!reserve_list(&m->wire, m->wire_bytes + 2 * ITEM_ROOM)) {
        reply_error(&r, ERR_BUDGET);
        return;
    }
    reply_set(&r, tags);
    (void)merge_parts(m, &r);
}

static void send_merged(struct call *c, void *merging)
{
    struct merging *m = merging;
    reply_take(c->reply, &m->wire);
    kept_answers_free(&m->parts);
    arena_free(&m->arena);
    mem_free(MEM_EXEC, m, sizeof *m);
}

static void join_tags(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    (void)arg;
    if (is_abandoned(c) || answers_failed(c, part, parts, count)) return;
    struct merging *m = mem_alloc(MEM_EXEC, sizeof *m);
    *m = (struct merging){.wire.tag = MEM_REPLY, .proto = c->reply->proto};
    arena_init(&m->arena);
    m->parts = keep_parts(part, count, false, &m->arena);
    paced_call(c, m->parts.are_long, write_merged, send_merged, m);
}

void search__run_tagvals(struct call *c)
{
    struct buf question = {.tag = MEM_EXEC};
    question_write(&question, ASK_TAGS, c->db, c->argv, c->argc);
    engine_ask(c, &search_engine, buf_bytes(&question), join_tags, NULL);
    buf_free(&question);
}
