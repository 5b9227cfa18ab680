/* cli/copy/commits.c: see commits.h. The lock guards the table and all gates. */
#include "cli/copy/commits.h"

#include <pthread.h>

#include "cli/backup/store.h"
#include "cli/copy/site.h"
#include "cli/copy/source_rules.h"
#include "shard/journal/part_record.h"

#define BUCKETS 4096u
/* A step stops waiting when its own stream has gone on for this long. Another group is then down for
 * good, and holding this one back would lose its later writes. */
#define PATIENCE_S 30.0
/* A source has finished a decided transaction after this long, even across a failover. */
#define FINISHED_S 15.0

/* The opcodes of the effects on all keys of a group. A record has them before any others. */
enum { EFFECT_FLUSHDB = 8, EFFECT_FLUSHALL, EFFECT_SWAPDB };

struct gate_step {
    struct gate_step *next;
    uint64_t offset;
    uint16_t slot;
    struct part_record record; /* Its stage is PART_NAMED if the record was deleted. */
    const struct gate *gate;
    double arrived_s;
    /* The step's effects must not be applied, for example because its keys were copied since. */
    bool is_stale;
    struct slot_set *flushed; /* The group's slots, if the step's effects begin with a flush. */
    size_t bytes;
    uint8_t landmark[];
};
struct transaction {
    struct transaction *next;
    struct gate_step *parts; /* The last step that each part has passed. */
    double seen_s;
};

static struct {
    pthread_mutex_t lock;
    struct gate *gates; /* The gates at which steps are queued. */
    struct transaction *bucket[BUCKETS];
    double equal_s, copied_s, swept_s;
    double applied_s; /* When the parts from before the last copy were first seen to be gone. */
    uint32_t giving_way;
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- The table of transactions */

static struct transaction **find_transaction(const uint8_t *id)
{
    uint64_t halves[2];
    memcpy(halves, id, sizeof halves);
    struct transaction **link = &table.bucket[(halves[0] + halves[1]) % BUCKETS];
    while (*link != NULL && memcmp((*link)->parts->record.id, id, PART_ID_BYTES) != 0)
        link = &(*link)->next;
    return link;
}

static struct gate_step *find_part(const struct transaction *t, uint16_t slot)
{
    struct gate_step *p = t != NULL ? t->parts : NULL;
    while (p != NULL && p->slot != slot)
        p = p->next;
    return p;
}

static uint16_t peer_at(const struct gate_step *s, size_t i)
{
    uint16_t slot;
    memcpy(&slot, s->record.peers.data + i * sizeof slot, sizeof slot);
    return slot;
}

static void free_steps(struct gate_step *s)
{
    for (struct gate_step *next; s != NULL; s = next) {
        next = s->next;
        if (s->flushed != NULL) mem_free(MEM_CONN, s->flushed, sizeof *s->flushed);
        mem_free(MEM_CONN, s, s->bytes);
    }
}

static void drop_transaction(struct transaction **link)
{
    struct transaction *t = *link;
    *link = t->next;
    free_steps(t->parts);
    mem_free(MEM_CONN, t, sizeof *t);
}

struct tally {
    uint32_t written, prepared; /* The parts whose writes were sent, and those that could be. */
};
static struct tally tally_of(const struct transaction *t)
{
    struct tally n = {0, 0};
    for (const struct gate_step *p = t->parts; p != NULL; p = p->next) {
        n.written += p->record.stage >= PART_DECIDED;
        n.prepared += p->record.stage == PART_PREPARED && !p->is_stale;
    }
    return n;
}

/* Takes over a step that has passed its gate. The deletion of a record ends only a prepared part,
 * which was then aborted. */
static void take_step(struct gate_step *s)
{
    struct transaction **link = find_transaction(s->record.id), *t = *link;
    struct gate_step *before = find_part(t, s->slot);
    bool is_deletion = s->record.stage == PART_NAMED;
    s->next = NULL;
    if (is_deletion) free_steps(s);
    if (is_deletion && (before == NULL || before->record.stage != PART_PREPARED)) return;
    if (t == NULL) t = *link = mem_zalloc(MEM_CONN, sizeof *t);
    for (struct gate_step **at = &t->parts; before != NULL; at = &(*at)->next) {
        if (*at != before) continue;
        *at = before->next;
        before->next = NULL;
        free_steps(before);
        break;
    }
    if (!is_deletion) {
        s->next = t->parts;
        t->parts = s;
    }
    t->seen_s = cli_now_s();
    if (t->parts == NULL || tally_of(t).written >= part_record_writers(&t->parts->record))
        drop_transaction(link);
}

static bool is_complete(void)
{
    return table.applied_s >= table.copied_s && table.equal_s >= table.applied_s;
}

/* Forgets the transactions whose other steps were skipped by a copy. */
static void sweep(void)
{
    if (cli_now_s() < table.swept_s + 1 || !is_complete()) return;
    table.swept_s = cli_now_s();
    for (uint32_t i = 0; i < BUCKETS; i++)
        for (struct transaction **link = &table.bucket[i]; *link != NULL;)
            if ((*link)->seen_s + FINISHED_S < table.equal_s && tally_of(*link).prepared == 0)
                drop_transaction(link);
            else
                link = &(*link)->next;
}

/* ---- The gates */

static bool may_pass(const struct gate_step *s)
{
    if (s->record.stage < PART_DECIDED) return true;
    const struct transaction *t = *find_transaction(s->record.id);
    if (s->record.stage == PART_APPLIED) {
        const struct gate_step *own = find_part(t, s->slot);
        return own == NULL || own->is_stale || find_part(t, peer_at(s, 0)) != NULL;
    }
    for (size_t i = 0; i < s->record.peers.len / sizeof s->slot; i++)
        if (find_part(t, peer_at(s, i)) == NULL) return false;
    return true;
}

/* Returns true if a step has passed. A gate that has lost its patience stays open for as long as each
 * of its steps would wait. */
static bool advance(struct gate *g)
{
    bool is_open = !is_complete() || table.giving_way > 0, has_moved = false;
    for (struct gate_step *s; (s = g->first) != NULL; has_moved = true) {
        bool passes = is_open || may_pass(s);
        if (!passes && g->waits_s == 0) g->waits_s = cli_now_s();
        if (!passes && g->heard_s < g->waits_s + PATIENCE_S) break;
        if (passes && s->record.stage >= PART_DECIDED) g->waits_s = 0;
        g->first = s->next;
        take_step(s);
    }
    if (g->first == NULL) g->waits_s = 0;
    return has_moved;
}

/* Any follower advances all gates, so that a chain of transactions needs no turn for each. */
static uint64_t limit_of(const struct gate *own)
{
    for (bool has_moved = true; has_moved;) {
        has_moved = false;
        for (struct gate *g = table.gates; g != NULL; g = g->next)
            has_moved |= advance(g);
    }
    return own->first != NULL ? own->first->offset : UINT64_MAX;
}

static struct gate **find_gate(const struct gate *g)
{
    struct gate **link = &table.gates;
    while (*link != NULL && *link != g)
        link = &(*link)->next;
    return link;
}

void gate_add(struct gate *g, uint64_t offset, const struct slot_set *owned, struct bytes landmark)
{
    const size_t head = sizeof(uint16_t) + PART_ID_BYTES;
    if (landmark.len < head) return;
    struct gate_step *s = mem_alloc(MEM_CONN, sizeof *s + landmark.len);
    *s = (struct gate_step){
        .offset = offset, .gate = g, .arrived_s = cli_now_s(), .bytes = sizeof *s + landmark.len};
    memcpy(s->landmark, landmark.data, landmark.len);
    memcpy(&s->slot, s->landmark, sizeof s->slot);
    if (!part_record_of(bytes_view(s->landmark, head),
                        bytes_view(s->landmark + head, landmark.len - head), &s->record))
        memcpy(s->record.id, s->landmark + sizeof s->slot, PART_ID_BYTES);
    uint8_t first = s->record.effects.len > 0 ? s->record.effects.data[0] : 0;
    if (first == EFFECT_FLUSHDB || first == EFFECT_FLUSHALL)
        s->flushed = memcpy(mem_alloc(MEM_CONN, sizeof *owned), owned, sizeof *owned);
    s->is_stale = first == EFFECT_SWAPDB; /* The target cannot swap the slots of one group. */
    (void)pthread_mutex_lock(&table.lock);
    *find_gate(g) = g;
    *(g->first != NULL ? &g->last->next : &g->first) = s;
    g->last = s;
    (void)pthread_mutex_unlock(&table.lock);
}

uint64_t gate_limit(struct gate *g, double heard_s)
{
    (void)pthread_mutex_lock(&table.lock);
    g->heard_s = heard_s;
    uint64_t limit = limit_of(g);
    sweep();
    (void)pthread_mutex_unlock(&table.lock);
    return limit;
}

uint64_t gate_close(struct gate *g)
{
    (void)pthread_mutex_lock(&table.lock);
    uint64_t limit = limit_of(g);
    free_steps(g->first);
    *find_gate(g) = g->next;
    *g = (struct gate){.next = NULL};
    (void)pthread_mutex_unlock(&table.lock);
    return limit;
}

void gate_note_copy(const struct gate *g)
{
    (void)pthread_mutex_lock(&table.lock);
    table.copied_s = cli_now_s();
    for (uint32_t i = 0; i < BUCKETS; i++)
        for (struct transaction *t = table.bucket[i]; t != NULL; t = t->next)
            for (struct gate_step *p = t->parts; p != NULL; p = p->next)
                p->is_stale |= p->gate == g;
    (void)pthread_mutex_unlock(&table.lock);
}

void gates_give_way(bool on)
{
    (void)pthread_mutex_lock(&table.lock);
    table.giving_way += on ? 1 : UINT32_MAX;
    (void)pthread_mutex_unlock(&table.lock);
}

double commits_copied_s(void)
{
    (void)pthread_mutex_lock(&table.lock);
    double copied_s = table.copied_s;
    (void)pthread_mutex_unlock(&table.lock);
    return copied_s;
}

void commits_note_applied(double asked_s)
{
    (void)pthread_mutex_lock(&table.lock);
    if (table.applied_s < table.copied_s) table.applied_s = asked_s;
    (void)pthread_mutex_unlock(&table.lock);
}

/* The target has the outcome of every part from before the last copy. If the part's group has left,
 * another follower has copied that, so its own gate has not heard of it. */
static void retire_old_steps(void)
{
    for (uint32_t i = 0; i < BUCKETS; i++)
        for (struct transaction *t = table.bucket[i]; t != NULL; t = t->next)
            for (struct gate_step *p = t->parts; p != NULL; p = p->next)
                p->is_stale |= p->arrived_s < table.copied_s;
}

void commits_note_equal(double equal_s)
{
    (void)pthread_mutex_lock(&table.lock);
    table.equal_s = equal_s;
    if (is_complete()) retire_old_steps();
    (void)pthread_mutex_unlock(&table.lock);
}

bool commits_are_known(void)
{
    (void)pthread_mutex_lock(&table.lock);
    bool are_known = is_complete();
    (void)pthread_mutex_unlock(&table.lock);
    return are_known;
}

/* ---- The cutover */

/* Reads an effect of a prepared record (docs/internals/formats/README.md). */
static bool take_effect(struct bytes *in, struct buf *args, struct wal_record *out)
{
    struct bytes head, arg;
    if (!bytes_take(in, 3 + sizeof out->argc, &head)) return false;
    *out = (struct wal_record){.kind = head.data[0], .db = head.data[1]};
    memcpy(&out->argc, head.data + 3, sizeof out->argc);
    args->len = 0;
    for (uint32_t i = 0, len; i < out->argc; i++) {
        if (!bytes_take(in, sizeof len, &arg)) return false;
        memcpy(&len, arg.data, sizeof len);
        if (!bytes_take(in, len, &arg)) return false;
        buf_add(args, &arg, sizeof arg);
    }
    out->args = (const void *)args->data;
    return out->argc > 0 || out->kind == EFFECT_FLUSHDB || out->kind == EFFECT_FLUSHALL;
}

struct flush {
    const struct slot_set *slots;
    const struct wal_record *effect;
};
static bool is_flushed(void *flush, uint32_t db, struct bytes key)
{
    const struct flush *f = flush;
    return (f->effect->kind == EFFECT_FLUSHALL || db == f->effect->db) &&
           slot_set_has(f->slots, source_slot(key));
}

static void apply_prepared(struct sink *sink, const struct transaction *t)
{
    struct buf args = {.tag = MEM_CONN};
    struct wal_record u;
    for (const struct gate_step *p = t->parts; p != NULL; p = p->next) {
        if (p->record.stage != PART_PREPARED || p->is_stale) continue;
        for (struct bytes rest = p->record.effects; take_effect(&rest, &args, &u);)
            if (u.argc > 0)
                sink_apply(sink, &u);
            else if (p->flushed != NULL)
                (void)sink_scan(sink, BYTES_LIT(""), is_flushed, &(struct flush){p->flushed, &u});
    }
    buf_free(&args);
}

static struct sink *open_target(const struct peer *target, uint64_t epoch)
{
    struct sink *sink = sink_open(target);
    site_attach(sink, epoch);
    EACH_LANE (l, sink) {
        (void)SINK_CALL(sink, l, 0, BYTES_LIT("CLIENT"), BYTES_LIT("IMPORT-SOURCE"),
                        BYTES_LIT("ON"));
    }
    return sink;
}

/* All parts are prepared before any is written. So once the target has caught up with a later time,
 * a part of which no step has arrived was prepared before the last copy, and has been applied. */
static bool has_rest_from_copy(const struct transaction *t)
{
    return is_complete() && t->seen_s < table.equal_s;
}

bool commits_finish(const struct peer *target, uint64_t epoch, struct buf *said)
{
    struct sink *sink = NULL;
    uint32_t finished = 0, doubtful = 0;
    for (uint32_t i = 0; i < BUCKETS; i++)
        for (struct transaction *t; (t = table.bucket[i]) != NULL;
             drop_transaction(&table.bucket[i])) {
            struct tally n = tally_of(t);
            if (n.written == 0) continue;
            if (n.prepared > 0 && sink == NULL) sink = open_target(target, epoch);
            if (n.prepared > 0) apply_prepared(sink, t);
            bool is_whole = n.written + n.prepared >= part_record_writers(&t->parts->record) ||
                            has_rest_from_copy(t);
            finished += is_whole && n.prepared > 0;
            doubtful += !is_whole;
        }
    bool ok = sink == NULL || sink_drain(sink);
    if (!ok)
        buf_addf(
            said,
            "WARNING: %u transactions across nodes could not be finished, and are in part: %s\n",
            finished, sink->entry.why);
    else if (finished > 0)
        buf_addf(said, "%u transactions across nodes were finished on the target\n", finished);
    if (doubtful > 0)
        buf_addf(said,
                 "WARNING: %u transactions across nodes may be in part, because a group was lost "
                 "early or was copied again at that time\n",
                 doubtful);
    sink_close(sink);
    return ok;
}
