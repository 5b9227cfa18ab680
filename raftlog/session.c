/* raftlog/session.c: applies entries to the state machine, each proposal exactly once. An entry is
 * {u8 version, 3 zeros, u32 zero, u64 node, u64 incarnation, u64 counter, u64 done below}, followed
 * by the payload. A session keeps one proposer's results from `done below` on, so a repeated
 * proposal gets its first result again. Every snapshot holds the sessions before the machine's own
 * bytes. Both apply.c (libraft) and solo.c (a single node) use this file. */
#include "raftlog/session_priv.h"

#include "shard/base/assert.h"

#define ENVELOPE_VERSION 1u
#define SAVED_VERSION 1u

void envelope_put(uint8_t *out, const struct rl_request *r, struct bytes payload)
{
    memset(out, 0, ENVELOPE_BYTES);
    out[0] = ENVELOPE_VERSION;
    memcpy(out + 8, &r->node, 8);
    memcpy(out + 16, &r->incarnation, 8);
    memcpy(out + 24, &r->counter, 8);
    memcpy(out + 32, &r->done_below, 8);
    if (payload.len > 0) memcpy(out + ENVELOPE_BYTES, payload.data, payload.len);
}

static bool envelope_get(struct bytes in, struct rl_request *r, struct bytes *payload)
{
    if (in.len < ENVELOPE_BYTES || in.data[0] != ENVELOPE_VERSION) return false;
    memcpy(&r->node, in.data + 8, 8);
    memcpy(&r->incarnation, in.data + 16, 8);
    memcpy(&r->counter, in.data + 24, 8);
    memcpy(&r->done_below, in.data + 32, 8);
    *payload = bytes_view(in.data + ENVELOPE_BYTES, in.len - ENVELOPE_BYTES);
    return true;
}

/* ---- The sessions, sorted by node. */

static uint32_t session_place(const struct sessions *ss, uint64_t node)
{
    uint32_t low = 0, high = ss->count;
    while (low < high) {
        uint32_t mid = (low + high) / 2;
        if (ss->at[mid].node < node)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static size_t window_bytes(void)
{
    return RAFT_SESSION_WINDOW * sizeof(struct session_entry);
}

static void session_remove(struct sessions *ss, uint32_t at)
{
    mem_free(MEM_RAFT, ss->at[at].entry, window_bytes());
    ss->count--;
    memmove(&ss->at[at], &ss->at[at + 1], (ss->count - at) * sizeof *ss->at);
}

static uint64_t last_index(const struct session *s)
{
    uint64_t last = 0;
    for (uint32_t i = 0; i < s->count; i++)
        if (s->entry[i].index > last) last = s->entry[i].index;
    return last;
}

/* Drops the session that has been idle longest, which is the same one on every member. A proposal
 * is retried for only seconds. For it to be applied twice, more nodes than a cluster can hold would
 * have to propose within that time. */
static void evict_oldest(struct sessions *ss)
{
    static_assert(RAFT_SESSIONS_MAX >= TOPOLOGY_NODES_MAX, "every node can have a session");
    uint32_t oldest = 0;
    for (uint32_t i = 1; i < ss->count; i++)
        if (last_index(&ss->at[i]) < last_index(&ss->at[oldest])) oldest = i;
    session_remove(ss, oldest);
}

static struct session *session_of(struct sessions *ss, uint64_t node)
{
    uint32_t at = session_place(ss, node);
    if (at < ss->count && ss->at[at].node == node) return &ss->at[at];
    if (ss->count == RAFT_SESSIONS_MAX) {
        evict_oldest(ss);
        at = session_place(ss, node);
    }
    if (ss->count == ss->cap) {
        uint32_t cap = ss->cap * 2 + 8;
        ss->at = mem_resize(MEM_RAFT, ss->at, ss->cap * sizeof *ss->at, cap * sizeof *ss->at);
        ss->cap = cap;
    }
    struct session *s = &ss->at[at];
    memmove(s + 1, s, (ss->count - at) * sizeof *s);
    ss->count++;
    *s = (struct session){.node = node, .entry = mem_alloc(MEM_RAFT, window_bytes())};
    return s;
}

static void sessions_clear(struct sessions *ss)
{
    while (ss->count > 0)
        session_remove(ss, ss->count - 1);
}

void sessions_free(struct sessions *ss)
{
    sessions_clear(ss);
    mem_free(MEM_RAFT, ss->at, ss->cap * sizeof *ss->at);
    ss->at = NULL;
    ss->cap = 0;
}

static void forget_done(struct session *s, uint64_t below)
{
    if (below <= s->done_below) return;
    s->done_below = below;
    uint32_t n = 0;
    while (n < s->count && s->entry[n].counter < below)
        n++;
    s->count -= n;
    memmove(s->entry, s->entry + n, s->count * sizeof *s->entry);
}

/* Returns the position at which the counter is stored or would be inserted. */
static uint32_t answer_place(const struct session *s, uint64_t counter)
{
    uint32_t at = s->count;
    while (at > 0 && s->entry[at - 1].counter >= counter)
        at--;
    return at;
}

static struct rl_result outcome(enum rl_outcome outcome, uint64_t index, uint32_t code)
{
    return (struct rl_result){.outcome = outcome, .index = index, .code = code};
}

static struct rl_result apply_command(struct sessions *ss, const struct rl_machine *machine,
                                      uint64_t index, const struct rl_request *r,
                                      struct bytes payload)
{
    struct session *s = session_of(ss, r->node);
    if (r->incarnation > s->incarnation) {
        s->incarnation = r->incarnation;
        s->count = 0;
        s->done_below = 0;
    }
    if (r->incarnation < s->incarnation || r->counter < s->done_below)
        return outcome(RL_STALE, index, 0);
    forget_done(s, r->done_below);
    uint32_t at = answer_place(s, r->counter);
    if (at < s->count && s->entry[at].counter == r->counter)
        return outcome(RL_APPLIED, s->entry[at].index, s->entry[at].code);
    if (s->count == RAFT_SESSION_WINDOW) return outcome(RL_REFUSED, index, 0);
    memmove(&s->entry[at + 1], &s->entry[at], (s->count - at) * sizeof *s->entry);
    s->count++;
    s->entry[at] = (struct session_entry){.counter = r->counter, .index = index};
    s->entry[at].code = machine->apply(machine->ctx, index, payload);
    return outcome(RL_APPLIED, index, s->entry[at].code);
}

bool sessions_apply(struct sessions *ss, const struct rl_machine *machine, uint64_t index,
                    struct bytes entry, struct rl_result *out)
{
    struct rl_request request;
    struct bytes payload;
    if (!envelope_get(entry, &request, &payload)) return false;
    *out = apply_command(ss, machine, index, &request, payload);
    return true;
}

uint64_t sessions_incarnation(const struct sessions *ss, uint64_t node)
{
    uint32_t at = session_place(ss, node);
    return at < ss->count && ss->at[at].node == node ? ss->at[at].incarnation : 0;
}

/* ---- Snapshots */

void sessions_save(const struct sessions *ss, struct buf *out)
{
    uint32_t version = SAVED_VERSION;
    buf_add(out, &version, sizeof version);
    buf_add(out, &ss->count, sizeof ss->count);
    for (uint32_t i = 0; i < ss->count; i++) {
        const struct session *s = &ss->at[i];
        buf_add(out, &s->node, 8);
        buf_add(out, &s->incarnation, 8);
        buf_add(out, &s->done_below, 8);
        buf_add(out, &s->count, 4);
        for (uint32_t j = 0; j < s->count; j++) {
            buf_add(out, &s->entry[j].counter, 8);
            buf_add(out, &s->entry[j].index, 8);
            buf_add(out, &s->entry[j].code, 4);
        }
    }
}

static bool session_load(struct sessions *ss, struct bytes *in)
{
    struct session head = {0};
    bool good = bytes_take_into(in, &head.node, 8) && bytes_take_into(in, &head.incarnation, 8) &&
                bytes_take_into(in, &head.done_below, 8) && bytes_take_into(in, &head.count, 4) &&
                head.count <= RAFT_SESSION_WINDOW;
    if (!good) return false;
    struct session *s = session_of(ss, head.node);
    if (s->count != 0) return false;
    head.entry = s->entry;
    *s = head;
    for (uint32_t j = 0; j < s->count; j++) {
        struct session_entry *e = &s->entry[j];
        *e = (struct session_entry){0};
        if (!bytes_take_into(in, &e->counter, 8) || !bytes_take_into(in, &e->index, 8) ||
            !bytes_take_into(in, &e->code, 4))
            return false;
        if (j > 0 && e->counter <= s->entry[j - 1].counter) return false;
    }
    return true;
}

bool sessions_load(struct sessions *ss, struct bytes *in)
{
    uint32_t version, count;
    sessions_clear(ss);
    if (!bytes_take_into(in, &version, 4) || version != SAVED_VERSION) return false;
    if (!bytes_take_into(in, &count, 4) || count > RAFT_SESSIONS_MAX) return false;
    for (uint32_t i = 0; i < count; i++)
        if (!session_load(ss, in)) return false;
    return true;
}
