#include "engines/cdc/group.h"

#include <stdio.h>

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

bool cdc_group_has_survived(const struct cdc_tick *t)
{
    for (uint32_t i = 0; i < cdc_group.terms_count; i++)
        if (cdc_group.terms[i].term == t->term) return t->time <= cdc_group.terms[i].last;
    return t->term == cdc_group.last.term;
}

void cdc_group_end_term(void)
{
    uint32_t gone = cdc_group.terms_count == CDC_TERMS_MAX;
    while (gone < cdc_group.terms_count && cdc_group.terms[gone].last < cdc_group_oldest())
        gone++;
    cdc_group.terms_count -= gone;
    memmove(cdc_group.terms, cdc_group.terms + gone,
            cdc_group.terms_count * sizeof *cdc_group.terms);
    cdc_group.terms[cdc_group.terms_count++] =
        (struct cdc_term){cdc_group.last.term, cdc_group.last.time};
}

/* ---- the log */

static size_t logged_bytes(const struct group_slot *s)
{
    return s->of_cluster && s->snapshot_node != 0 ? sizeof *s : offsetof(struct group_slot, owned);
}

void cdc_group_encode(struct buf *out)
{
    buf_add(out, &cdc_group.terms_count, sizeof cdc_group.terms_count);
    buf_add(out, cdc_group.terms, cdc_group.terms_count * sizeof *cdc_group.terms);
    EACH_GROUP_SLOT (s) {
        buf_add(out, s, logged_bytes(s));
    }
}

static bool take(struct bytes *rest, void *out, size_t bytes)
{
    if (rest->len < bytes) return false;
    memcpy(out, rest->data, bytes);
    *rest = bytes_view(rest->data + bytes, rest->len - bytes);
    return true;
}

static bool decode(struct bytes rest)
{
    const size_t head = offsetof(struct group_slot, owned);
    uint32_t terms;
    cdc_group.terms_count = cdc_group.slots_count = 0;
    if (!take(&rest, &terms, sizeof terms) || terms > CDC_TERMS_MAX ||
        !take(&rest, cdc_group.terms, terms * sizeof *cdc_group.terms))
        return false;
    cdc_group.terms_count = terms;
    while (rest.len > 0) {
        struct group_slot *s = cdc_group_add("");
        bool whole =
            s != NULL && take(&rest, s, head) && take(&rest, s->owned, logged_bytes(s) - head);
        if (s != NULL) s->name[64] = 0;
        if (!whole) return false;
    }
    return true;
}

/* A tick, and the state as a checkpoint says it, are: the tick, the hash slots, and the state if it has changed. */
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
