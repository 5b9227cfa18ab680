#include "engines/cdc/group.h"

#include <stdio.h>

/* Quiet stretches and slot arrivals are logged as entries in the list of ended terms, with even
 * numbers that no primary picks for a term. Version 0.1.0 copies these marks like any term. That is
 * harmless, because a mark never becomes false. */
enum { MARK_QUIET_TO = 2, MARK_QUIET_FROM = 4, MARK_ARRIVAL = 6, MARKS = 1 + 2 * CDC_QUIET_MAX };

struct cdc_group cdc_group = {.lock = PTHREAD_MUTEX_INITIALIZER};

void cdc_group_lock(void)
{
    (void)pthread_mutex_lock(&cdc_group.lock);
}

void cdc_group_unlock(void)
{
    uint32_t of_cluster = 0;
    EACH_GROUP_SLOT (s) {
        of_cluster += s->of_cluster && !s->broken;
    }
    cdc_group.any_count = cdc_group.slots_count;
    cdc_group.cluster_count = of_cluster;
    (void)pthread_mutex_unlock(&cdc_group.lock);
}

struct group_slot *cdc_group_find(const char *name)
{
    EACH_GROUP_SLOT (s) {
        if (strcmp(s->name, name) == 0) return s;
    }
    return NULL;
}

struct group_slot *cdc_group_add(const char *name)
{
    if (cdc_group.slots_count == CDC_GROUP_SLOTS_MAX) return NULL;
    struct group_slot *s = memset(&cdc_group.slots[cdc_group.slots_count++], 0, sizeof *s);
    (void)snprintf(s->name, sizeof s->name, "%s", name);
    return s;
}

void cdc_group_drop(struct group_slot *s)
{
    memmove(s, s + 1, (size_t)(cdc_group.slots + --cdc_group.slots_count - s) * sizeof *s);
}

uint64_t cdc_group_oldest(void)
{
    uint64_t oldest = UINT64_MAX;
    EACH_GROUP_SLOT (s) {
        uint64_t needed = s->acked != 0 ? s->acked : cdc_group.last.time + 1;
        if (!s->broken && needed < oldest) oldest = needed;
    }
    return oldest;
}

static bool is_stored_in(const struct cdc_quiet *q, uint64_t tick)
{
    return tick != 0 && tick >= q->from && tick < q->to;
}

uint64_t cdc_group_skip_quiet(uint64_t tick)
{
    for (uint32_t i = 0; i < cdc_group.quiet_count; i++)
        if (is_stored_in(&cdc_group.quiet[i], tick)) return cdc_group.quiet[i].to;
    return tick;
}

static bool has_slot_in(const struct cdc_quiet *q)
{
    EACH_GROUP_SLOT (s) {
        if (!s->broken && is_stored_in(q, s->acked)) return true;
    }
    return false;
}

/* If the list of quiet stretches is full, drops the oldest one that contains no CDC slot's
 * position. */
void cdc_group_note_quiet(void)
{
    struct cdc_quiet *all = cdc_group.quiet;
    uint32_t *count = &cdc_group.quiet_count, gone = 0;
    if (*count > 0 && all[*count - 1].to == cdc_group.last.previous) {
        all[*count - 1].to = cdc_group.last.time;
        return;
    }
    if (*count == CDC_QUIET_MAX) {
        while (gone + 1 < *count && has_slot_in(&all[gone]))
            gone++;
        memmove(all + gone, all + gone + 1, (--*count - gone) * sizeof *all);
    }
    all[(*count)++] = (struct cdc_quiet){cdc_group.last.previous, cdc_group.last.time};
}

bool cdc_group_has_survived(const struct cdc_tick *t)
{
    for (uint32_t i = 0; i < cdc_group.terms_count; i++)
        if (cdc_group.terms[i].term == t->term) return t->time <= cdc_group.terms[i].last;
    return t->term == cdc_group.last.term;
}

void cdc_group_end_term(void)
{
    uint32_t gone = cdc_group.terms_count + MARKS >= CDC_TERMS_MAX
                        ? cdc_group.terms_count + MARKS + 1 - CDC_TERMS_MAX
                        : 0;
    while (gone < cdc_group.terms_count && cdc_group.terms[gone].last < cdc_group_oldest())
        gone++;
    cdc_group.terms_count -= gone;
    memmove(cdc_group.terms, cdc_group.terms + gone,
            cdc_group.terms_count * sizeof *cdc_group.terms);
    cdc_group.terms[cdc_group.terms_count++] =
        (struct cdc_term){cdc_group.last.term, cdc_group.last.time};
}

/* ---- WAL records. */

static size_t logged_bytes(const struct group_slot *s)
{
    return s->of_cluster && s->snapshot_node != 0 ? sizeof *s : offsetof(struct group_slot, owned);
}

void cdc_group_encode(struct buf *out)
{
    struct cdc_term marks[MARKS] = {{MARK_ARRIVAL, cdc_group.arrival}};
    uint32_t added = 1;
    for (uint32_t i = 0; i < cdc_group.quiet_count; i++) {
        marks[added++] = (struct cdc_term){MARK_QUIET_FROM, cdc_group.quiet[i].from};
        marks[added++] = (struct cdc_term){MARK_QUIET_TO, cdc_group.quiet[i].to};
    }
    if (cdc_group.terms_count + added > CDC_TERMS_MAX) added = 0;
    uint32_t count = cdc_group.terms_count + added;
    buf_add(out, &count, sizeof count);
    buf_add(out, marks, added * sizeof *marks);
    buf_add(out, cdc_group.terms, cdc_group.terms_count * sizeof *cdc_group.terms);
    EACH_GROUP_SLOT (s) {
        buf_add(out, s, logged_bytes(s));
    }
}

/* Separates the marks from the real terms. Version 0.1.0 drops old terms from the front of the
 * list, so a MARK_QUIET_TO may lack its MARK_QUIET_FROM. */
static void take_marks(uint32_t terms)
{
    uint64_t from = 0;
    cdc_group.arrival = cdc_group.quiet_count = 0;
    for (const struct cdc_term *t = cdc_group.terms; t < cdc_group.terms + terms; t++) {
        if (t->term == MARK_QUIET_TO && from != 0 && cdc_group.quiet_count < CDC_QUIET_MAX)
            cdc_group.quiet[cdc_group.quiet_count++] = (struct cdc_quiet){from, t->last};
        from = t->term == MARK_QUIET_FROM ? t->last : 0;
        if (t->term == MARK_ARRIVAL) cdc_group.arrival = t->last;
        if (t->term == 0 || t->term % 2 == 1 || t->term > MARK_ARRIVAL)
            cdc_group.terms[cdc_group.terms_count++] = *t;
    }
}

static bool decode(struct bytes rest)
{
    const size_t head = offsetof(struct group_slot, owned);
    uint32_t terms;
    cdc_group.terms_count = cdc_group.slots_count = 0;
    if (!bytes_take_into(&rest, &terms, sizeof terms) || terms > CDC_TERMS_MAX ||
        !bytes_take_into(&rest, cdc_group.terms, terms * sizeof *cdc_group.terms))
        return false;
    take_marks(terms);
    while (rest.len > 0) {
        struct group_slot *s = cdc_group_add("");
        bool whole = s != NULL && bytes_take_into(&rest, s, head) &&
                     bytes_take_into(&rest, s->owned, logged_bytes(s) - head);
        if (s != NULL) s->name[64] = 0;
        if (!whole) return false;
    }
    return true;
}

/* A tick's record, like the state in a checkpoint, has three arguments: the tick, the hash slots,
 * and the state if it has changed. */
enum rc cdc_group_apply(const struct engine_record *u)
{
    if (u->argc == 0) return RC_OK;
    if (u->argc != 3 || u->args[0].len != sizeof cdc_group.last) return RC_CORRUPT;
    cdc_group_lock();
    memcpy(&cdc_group.last, u->args[0].data, sizeof cdc_group.last);
    bool ok = u->args[2].len == 0 || decode(u->args[2]);
    cdc_group_unlock();
    return ok ? RC_OK : RC_CORRUPT;
}

void cdc_group_restate(engine_put *put, void *to)
{
    struct buf state = {.tag = MEM_ENGINE};
    cdc_group_lock();
    struct cdc_tick last = cdc_group.last;
    if (cdc_group.slots_count > 0) cdc_group_encode(&state);
    cdc_group_unlock();
    const struct bytes args[] = {bytes_view(&last, sizeof last), BYTES_LIT(""), buf_bytes(&state)};
    if (state.len > 0)
        put(to,
            &(struct engine_record){
                .kind = CDC_STATE, .slot = ENGINE_SLOT_ALL, .args = args, .argc = COUNT_OF(args)});
    buf_free(&state);
}

void cdc_mark_move(struct shard *s, uint16_t slot, bool begins)
{
    cdc_log_record(
        s, &(struct engine_record){.kind = begins ? CDC_MOVE_BEGINS : CDC_MOVE_ENDS, .slot = slot});
}
