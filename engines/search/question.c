#include "engines/search/question.h"

#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/query/plan.h"
#include "shard/base/slot.h"
#include "shard/exec/engines.h"

void question_write(struct buf *out, enum question kind, uint8_t db, const struct bytes *argv,
                    uint32_t argc)
{
    buf_add_byte(out, (uint8_t)kind);
    buf_add_byte(out, db);
    write_u32(out, argc);
    for (uint32_t i = 0; i < argc; i++)
        write_bytes(out, argv[i]);
}

void question_read(struct asked *q, struct bytes question, struct arena *arena)
{
    *q = (struct asked){.kind = (enum question)question.data[0],
                        .db = question.data[1],
                        .rest = {question.data + 2, question.data + question.len}};
    q->argc = read_u32(&q->rest);
    q->argv = arena_alloc(arena, q->argc * sizeof *q->argv + 1);
    for (uint32_t i = 0; i < q->argc; i++) {
        q->argv[i] = read_bytes(&q->rest);
        if (q->argv[i].data == NULL) q->argv[i] = BYTES_LIT("");
    }
}

uint32_t question_first_args(struct bytes question, struct bytes *args_out, uint32_t count_max)
{
    if (question.len < 2) return 0;
    struct reader rest = {question.data + 2, question.data + question.len};
    /* ASK_LOOKUP and ASK_JUDGE begin with the index. The other requests begin with the command's
     * name. */
    uint32_t first = question.data[0] == ASK_LOOKUP || question.data[0] == ASK_JUDGE;
    uint32_t count = first + read_u32(&rest);
    if (count > count_max) count = count_max;
    for (uint32_t i = 0; i < count; i++)
        args_out[i] = i < first ? BYTES_LIT("") : read_bytes(&rest);
    return count;
}

struct bytes copy_bytes(struct bytes text, struct arena *arena)
{
    uint8_t *to = arena_alloc(arena, text.len + 1);
    if (text.len > 0) memcpy(to, text.data, text.len);
    return bytes_view(to, text.len);
}

struct bytes *copy_args(const struct bytes *argv, uint32_t argc, struct arena *arena)
{
    struct bytes *copy = arena_alloc(arena, argc * sizeof *copy);
    for (uint32_t i = 0; i < argc; i++)
        copy[i] = copy_bytes(argv[i], arena);
    return copy;
}

bool wait_for_index(struct engine_state *e, struct index *ix, const struct engine_answer *a,
                    struct build_wait *w, uint64_t until, struct buf *why)
{
    bool is_ready = search_build(e, ix, until) && stand_ins_expire(ix, until);
    if (room_refuses(ix, why)) return false;
    if (is_ready) return true;
    if (w->begin_ns == 0) w->begin_ns = slice_until(0);
    if (a->cancelled)
        buf_addf(why, ERR_CANCELLED);
    else if (w->timeout_ms > 0 && slice_over(w->begin_ns + w->timeout_ms * UINT64_C(1000000)))
        buf_addf(why,
                 ERR_LATE ": the index is being built. Retry when percent_indexed of FT.INFO is 1");
    return false;
}

void write_total(struct buf *out, uint64_t total, bool is_partial)
{
    write_u64(out, total);
    write_double(out, is_partial ? -1 : 0);
}

bool total_is_partial(struct reader r)
{
    (void)read_u64(&r);
    return read_double(&r) < 0;
}

uint64_t read_total(struct reader *r)
{
    uint64_t total = read_u64(r);
    (void)read_double(r);
    return total;
}

struct kept_answers keep_parts(const struct bytes *parts, uint32_t count, bool copies,
                               struct arena *arena)
{
    struct kept_answers kept = {.v = arena_alloc(arena, count * sizeof *kept.v), .count = count};
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += parts[i].len;
    kept.are_long = bytes > (size_t)LONG_ITEMS * 64;
    if (kept.are_long)
        kept.taken =
            memset(arena_alloc(arena, count * sizeof *kept.taken), 0, count * sizeof *kept.taken);
    for (uint32_t i = 0; i < count; i++) {
        bool stays = kept.are_long ? engine_take_part(parts[i], &kept.taken[i]) : !copies;
        kept.v[i] = stays ? parts[i] : copy_bytes(parts[i], arena);
    }
    return kept;
}

void kept_answers_discard(struct kept_answers *kept)
{
    for (uint32_t i = 0; kept->taken != NULL && i < kept->count; i++)
        paced_discard(kept->taken[i].data, kept->taken[i].cap);
}

void kept_answers_free(struct kept_answers *kept)
{
    for (uint32_t i = 0; kept->taken != NULL && i < kept->count; i++)
        buf_free(&kept->taken[i]);
    *kept = (struct kept_answers){0};
}

void reply_take(struct reply *r, struct buf *wire)
{
    if (r->out->len == 0 && r->out->tag == wire->tag && !r->muted && !r->may_refuse) {
        struct buf empty = *r->out;
        *r->out = *wire;
        *wire = empty;
    } else {
        reply_raw(r, buf_bytes(wire));
    }
    buf_free(wire);
}

void answer_error(struct buf *out, const char *text)
{
    buf_free(out); /* The ledger sees only an answer's length. */
    buf_addf(out, "-%s", text);
}

bool answers_failed(struct call *c, struct bytes *parts_out, const struct bytes *parts,
                    uint32_t count)
{
    if (count > ANSWER_PARTS_MAX) {
        reply_errorf(c->reply, "ERR a search covers at most %u shards, and the primaries have %u",
                     ANSWER_PARTS_MAX, count);
        return true;
    }
    for (uint32_t i = 0; i < count; i++) {
        if (parts[i].data[0] == '-') {
            reply_errorf(c->reply, "%.*s", (int)parts[i].len - 1, (const char *)parts[i].data + 1);
            return true;
        }
        parts_out[i] = bytes_view(parts[i].data + 1, parts[i].len - 1);
    }
    return false;
}

static struct index *index_in_question(const struct engine_state *e, struct bytes question)
{
    struct bytes args[2];
    if (question_first_args(question, args, 2) < 2) return NULL;
    return catalog_look(e, question.data[1], args[1]);
}

/* Returns the number of the slots that the index's keys are in, or 0 if they can be in any. A tag
 * rule confines no index, because a key's own hash tag goes before it. */
static uint32_t slots_of(const struct definition *d, uint16_t slots_out[ASK_SLOTS_MAX])
{
    if (slot_has_tag(d->scope)) {
        slots_out[0] = slot_of_key(d->scope);
        return 1;
    }
    if (d->prefixes.count > ASK_SLOTS_MAX) return 0;
    struct buf start = {.tag = MEM_EXEC};
    uint32_t count = 0;
    for (; count < d->prefixes.count; count++) {
        start.len = 0;
        buf_add_bytes(&start, d->scope);
        buf_add_bytes(&start, d->prefixes.v[count]);
        if (!slot_has_tag(buf_bytes(&start))) break;
        slots_out[count] = slot_of_key(buf_bytes(&start));
    }
    buf_free(&start);
    return count == d->prefixes.count ? count : 0;
}

struct ask_reach question_reach(struct shard *s, struct bytes question)
{
    const struct index *ix = index_in_question(engine_state_on(s, &search_engine), question);
    /* Each primary drops a TEMPORARY index that it is not asked about. */
    struct ask_reach reach = {.spares_primaries = ix != NULL && ix->def->idle_ms_max == 0};
    if (reach.spares_primaries) reach.slots_count = slots_of(ix->def, reach.slots);
    return reach;
}

/* Begins to build the index that a new question is about, if it is suspended and may fit now. */
static void resume_index(struct engine_state *e, struct bytes question)
{
    struct index *ix = index_in_question(e, question);
    if (ix != NULL) (void)room_resume(ix);
}

bool search__answer(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    if (unlikely(e->has_suspended) && a->job == NULL) resume_index(e, a->question);
    if (a->plans) return plan_step(e, a, budget_us);
    switch ((enum question)a->question.data[0]) {
    case ASK_COUNT:
        return answer_count(e, a, budget_us);
    case ASK_FIND:
        return answer_find(e, a, budget_us);
    case ASK_JUDGE:
        return answer_judge(e, a, budget_us);
    case ASK_LOAD:
        return answer_load(e, a, budget_us);
    case ASK_LOOKUP:
        return answer_lookup(e, a, budget_us);
    case ASK_INFO:
        return answer_info(e, a, budget_us);
    case ASK_ROWS:
        return answer_rows(e, a, budget_us);
    case ASK_TAGS:
        return answer_tags(e, a, budget_us);
    case ASK_SPELL:
        return answer_spell(e, a, budget_us);
    }
    assert(false);
    return false;
}
