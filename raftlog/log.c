/* raftlog/log.c: Moon's copy of the entries that libraft has in memory. libraft does not expose its
 * log, so the copy is built from its disk requests (io.c). The guards read terms and members from
 * it, and libraft is started from it. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"

uint64_t rl__last_index(const struct rl *rl)
{
    return rl->log.first + rl->log.count - 1;
}

const struct store_entry *rl__entry(const struct rl *rl, uint64_t index)
{
    const struct log_copy *l = &rl->log;
    return index >= l->first && index - l->first < l->count ? &l->entries[index - l->first] : NULL;
}

uint64_t rl__term_of(const struct rl *rl, uint64_t index)
{
    const struct store_entry *e = rl__entry(rl, index);
    if (e != NULL) return e->term;
    return index == rl->log.snapshot_index ? rl->log.snapshot_term : 0;
}

/* ---- Members */

void rl__members_at(const struct rl *rl, uint64_t index, struct members_at *out)
{
    for (; index > rl->log.snapshot_index; index--) {
        const struct store_entry *e = rl__entry(rl, index);
        if (e->type != RECORD_CHANGE) continue;
        bool good = members_decode(e->payload, &out->list);
        assert(good); /* The entry was validated when it arrived. */
        out->index = index;
        return;
    }
    *out = rl->log.snapshot_members;
}

static void find_members(struct rl *rl)
{
    rl__members_at(rl, rl__last_index(rl), &rl->members);
    rl->report_changed = true;
}

const struct rl_member *rl__member(const struct rl *rl, uint64_t id)
{
    for (uint32_t i = 0; i < rl->members.list.count; i++)
        if (rl->members.list.at[i].id == id) return &rl->members.list.at[i];
    return NULL;
}

const char *rl__address_of(const struct rl *rl, uint64_t id)
{
    const struct rl_member *member = rl__member(rl, id);
    /* A joining node knows no members yet. An empty address works, because the bus routes by id. */
    return member != NULL ? member->address : "";
}

/* ---- Changing the log */

void rl__log_add(struct rl *rl, struct store_entry entry)
{
    struct log_copy *l = &rl->log;
    if (l->count == l->cap) {
        uint32_t cap = l->cap == 0 ? 64 : 2 * l->cap;
        l->entries = mem_resize(MEM_RAFT, l->entries, sizeof entry * l->cap, sizeof entry * cap);
        l->cap = cap;
    }
    uint8_t *copy = mem_alloc(MEM_RAFT, entry.payload.len + 1);
    if (entry.payload.len > 0) memcpy(copy, entry.payload.data, entry.payload.len);
    entry.payload.data = copy;
    l->entries[l->count++] = entry;
    if (entry.type == RECORD_CHANGE) find_members(rl);
}

static void free_entries(const struct log_copy *l, uint32_t from, uint32_t end)
{
    for (uint32_t i = from; i < end; i++)
        mem_free(MEM_RAFT, (void *)(uintptr_t)l->entries[i].payload.data,
                 l->entries[i].payload.len + 1);
}

void rl__log_truncate(struct rl *rl, uint64_t index)
{
    struct log_copy *l = &rl->log;
    assert(index > rl->applied && index >= l->first && index <= rl__last_index(rl));
    free_entries(l, (uint32_t)(index - l->first), l->count);
    l->count = (uint32_t)(index - l->first);
    if (rl->stored >= index) rl->stored = index - 1;
    if (rl->members.index >= index) find_members(rl);
}

bool rl__log_note_snapshot(struct rl *rl, const struct store_snapshot *s, uint64_t keep_from)
{
    struct log_copy *l = &rl->log;
    if (!members_decode(s->members, &l->snapshot_members.list)) return false;
    l->snapshot_members.index = s->members_index;
    l->snapshot_index = s->index;
    l->snapshot_term = s->term;
    if (keep_from <= l->first) return true;
    uint32_t gone = keep_from - l->first < l->count ? (uint32_t)(keep_from - l->first) : l->count;
    free_entries(l, 0, gone);
    l->count -= gone;
    if (l->count > 0) memmove(l->entries, l->entries + gone, sizeof *l->entries * l->count);
    l->first = keep_from;
    return true;
}

bool rl__log_reset(struct rl *rl, const struct store_snapshot *s, uint64_t first)
{
    rl__log_free(rl);
    rl->log.first = first;
    if (!rl__log_note_snapshot(rl, s, first)) return false;
    rl->members = rl->log.snapshot_members;
    rl->stored = s->index;
    rl->report_changed = true;
    return true;
}

void rl__log_free(struct rl *rl)
{
    free_entries(&rl->log, 0, rl->log.count);
    mem_free(MEM_RAFT, rl->log.entries, sizeof *rl->log.entries * rl->log.cap);
    rl->log = (struct log_copy){.first = 1};
}
