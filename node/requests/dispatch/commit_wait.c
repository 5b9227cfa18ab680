/* The commit waits of a worker's connections: replies that are held back until the WAL is safe
 * (commit_wait.h). A wait lasts for one WAL write, or for one sync under `appendfsync always`, so a
 * connection has few at a time. */
#include "node/requests/dispatch/commit_wait.h"

#include "node/core/push.h"
#include "shard/resp/value.h"

/* Replies wait this long for a stuck WAL, which looks for space once a second. */
#define STUCK_PATIENCE_MS 3000u

/* A connection's output from stream offset `from` on waits for these WAL positions, and for those
 * of the earlier marks. Replies of one loop iteration share a mark. */
struct commit_mark {
    struct commit_mark *next;
    struct commit_mark *last; /* Only in a connection's first mark: its newest mark. */
    uint64_t from, turn;
    /* Mask of the shards whose WAL is not yet known to have reached its position. */
    uint64_t shards;
    uint64_t cut; /* Mask of the shards whose position had the COMMIT_WAIT_CUT flag. */
    uint64_t lsn[];
};
struct held_pushes {
    struct held_pushes *next;
    uint64_t lsn;
    struct push *list;
};

static _Atomic uint64_t given_up; /* Mask of the shards whose WAL has been stuck for too long. */
static uint64_t give_up_ms[SHARDS_MAX]; /* When that will be, or 0. Each belongs to its worker. */

static size_t mark_bytes(void)
{
    return sizeof(struct commit_mark) + node.shards * sizeof(uint64_t);
}

/* True if that shard's WAL is committed up to lsn. node.track is NULL if there is only one shard,
 * or if the WALs were switched off after they were written. */
static bool is_reached(const struct worker *w, uint32_t shard, uint64_t lsn)
{
    assert_slow(shard < node.shards && !(lsn & COMMIT_WAIT_CUT));
    if (shard == w->index) return shard_released(&w->shard) >= lsn;
    return node.track == NULL || journal_track_cut(journal_track_shared(node.track), shard) >= lsn;
}

/* True if some WAL has failed permanently, so that waiting is of no use. */
static bool disk_has_failed(void)
{
    return node.shared.refuse_rc == RC_IO;
}

/* True if a reply should stop waiting and fail. A full disk may recover, so a reply waits a while
 * for that WAL. But while any WAL is broken, the cut may never advance. The worker handles failures
 * of its own WAL (commit_wait_fail()). */
static bool is_hopeless(const struct worker *w, const struct commit_mark *m)
{
    uint64_t stuck = given_up;
    if (unlikely(stuck != 0) && (m->shards & (stuck | m->cut)) != 0) return true;
    uint64_t broken =
        node.track != NULL ? journal_track_broken(journal_track_shared(node.track)) : 0;
    uint64_t others = m->shards & ~shard_bit(w->index);
    return unlikely(broken != 0) &&
           ((others & m->cut) != 0 || ((others & broken) != 0 && disk_has_failed()));
}

static uint64_t unreached(const struct worker *w, const struct commit_mark *m)
{
    uint64_t shards = m->shards;
    EACH_SHARD (i, m->shards)
        if (is_reached(w, i, m->lsn[i])) shards &= ~shard_bit(i);
    return shards;
}

/* ---- A WAL that is stuck on a full or failed disk */

void commit_wait_watch_wal(struct worker *w)
{
    const struct journal *j = w->shard.journal;
    uint64_t bit = shard_bit(w->index), *due_ms = &give_up_ms[w->index];
    /* Writes are refused now, so they need not wait their turn. */
    if (shard_wal_is_stuck(&w->shard)) w->behind_lsn = 0;
    if (j == NULL || !w->refuses || journal_safe_lsn(j) == journal_lsn(j)) {
        *due_ms = 0;
        given_up &= ~bit;
    } else if (journal_is_stuck(j)) {
        uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
        if (*due_ms == 0) *due_ms = now_ms + STUCK_PATIENCE_MS;
        if (now_ms < *due_ms && !disk_has_failed()) return;
        if ((atomic_fetch_or(&given_up, bit) & bit) != 0) return;
        EACH_SHARD (i, shards_all())
            reactor_wake(&node.workers[i]->shard.reactor);
    }
}

bool commit_wait_spares_refusal(const struct shard *s, struct bytes reply)
{
    return shard_wal_is_stuck(s) &&
           (bytes_begins(reply, "-MISCONF") || bytes_begins(reply, "-EXECABORT"));
}

/* Returns the WAL position up to which push messages may leave. They wait as reads do, but not for
 * a failed disk, because they cannot become errors and would pile up. */
static uint64_t released_for_pushes(const struct worker *w)
{
    const struct shard *s = &w->shard;
    bool passes = unlikely(w->refuses || s->wal_failed) &&
                  (disk_has_failed() ? shard_wal_is_stuck(s) : shard_reads_past_wal(s));
    return passes ? UINT64_MAX : shard_released(s);
}

/* ---- Beginning to wait */

static struct commit_mark *add_mark(struct conn *c, uint64_t from)
{
    assert_slow(c->marks == NULL || c->marks->last->from <= from);
    struct worker *w = c->worker;
    struct commit_mark *m = mem_alloc(MEM_CONN, mark_bytes());
    *m = (struct commit_mark){.last = m, .from = from, .turn = w->shard.reactor.turns};
    if (c->marks != NULL) return c->marks->last = c->marks->last->next = m;
    c->open_end = from;
    c->commit_next = w->awaits_commit;
    w->awaits_commit = c;
    return c->marks = m;
}

__attribute__((noinline)) void commit_wait_begin(struct conn *c, size_t from, uint32_t shard,
                                                 uint64_t lsn)
{
    assert_slow(worker_is_held(c->worker) && from <= c->out.len && shard < node.shards);
    if (c->flags & CONN_CLOSING) return;
    struct commit_mark *m = c->marks != NULL ? c->marks->last : NULL;
    if (m == NULL || m->turn != c->worker->shard.reactor.turns)
        m = add_mark(c, c->out_begin + from);
    assert_slow(m->from <= c->out_begin + from);
    if (lsn & COMMIT_WAIT_CUT) m->cut |= shard_bit(shard);
    lsn &= ~COMMIT_WAIT_CUT;
    if (!(m->shards >> shard & 1) || lsn > m->lsn[shard]) m->lsn[shard] = lsn;
    m->shards |= shard_bit(shard);
}

/* The push messages were created in this loop iteration, so the writes that caused them are before
 * the WAL's current end. */
bool commit_wait_hold_pushes(struct worker *w, struct push *list)
{
    assert_slow(worker_is_held(w));
    uint64_t lsn = shard_commit_lsn(&w->shard);
    /* The WAL can be safe before this worker has heard so, and has let the earlier pushes go. */
    if (likely(!w->shard.waits) || (w->held_pushes == NULL && lsn <= released_for_pushes(w)))
        return false;
    struct held_pushes *h = mem_alloc(MEM_REPLY, sizeof *h);
    *h = (struct held_pushes){.lsn = lsn, .list = list};
    *w->held_pushes_tail = h;
    w->held_pushes_tail = &h->next;
    return true;
}

/* ---- Ending a wait */

static void release_pushes(struct worker *w, uint64_t lsn)
{
    assert_slow(*w->held_pushes_tail == NULL);
    for (struct held_pushes *h; (h = w->held_pushes) != NULL && h->lsn <= lsn;) {
        w->held_pushes = h->next;
        if (h->next == NULL) w->held_pushes_tail = &w->held_pushes;
        push_let_go(w, h->list);
        mem_free(MEM_REPLY, h, sizeof *h);
    }
}

static void drop_mark(struct conn *c)
{
    assert_slow(c->marks != NULL && c->open_end >= c->out_begin);
    struct commit_mark *m = c->marks;
    c->marks = m->next;
    if (m->next != NULL) {
        m->next->last = m->last;
        c->open_end = m->next->from;
    }
    mem_free(MEM_CONN, m, mark_bytes());
}

/* Appends one OUTCOME_UNKNOWN error to `out` for each reply in `replies`. Push messages are
 * copied unchanged. */
static void add_unknown(struct conn *c, const uint8_t *replies, size_t len, struct buf *out)
{
    for (size_t at = 0; at < len;) {
        int64_t one = resp_value_skip(replies + at, len - at);
        assert(one > 0);
        bool is_push = replies[at] == '>';
        struct bytes wire =
            is_push ? bytes_view(replies + at, (size_t)one) : BYTES_LIT(OUTCOME_UNKNOWN);
        buf_add_bytes(out, wire);
        if (!is_push) shard_count_error(&c->worker->shard, wire.data, wire.len);
        at += (size_t)one;
    }
}

/* Replaces the replies that wait for the WAL with errors, including those that are queued after an
 * unanswered request. */
COLD static void fail_output(struct conn *c)
{
    size_t at = (size_t)(c->open_end - c->out_begin);
    struct buf out = {.tag = MEM_CONN}, held = {.tag = MEM_CONN};
    assert(at <= c->out.len);
    buf_add(&out, c->out.data, at);
    if (at < c->out.len) add_unknown(c, c->out.data + at, c->out.len - at, &out);
    for (uint32_t i = 0; i < c->pends_count; i++) {
        struct pend *p = conn_pend_at(c, c->pends_head + i);
        size_t start = held.len;
        p->failed = p->join != NULL;
        if (!p->is_ready) continue;
        if (p->len > 0) add_unknown(c, c->held.data + p->off, p->len, &held);
        p->off = start;
        p->len = held.len - start;
    }
    buf_free(&c->out);
    buf_free(&c->held);
    c->out = out;
    c->held = held;
    c->held_bytes = held.len;
    while (c->marks != NULL)
        drop_mark(c);
    conn__dirty(c);
}

static void look_at_marks(struct conn *c, uint64_t failed)
{
    assert_slow(c->marks != NULL && c->open_end == c->marks->from);
    for (struct commit_mark *m = c->marks; m != NULL; m = m->next) {
        /* Keep failed WALs in the mask. A failed WAL stops making replies wait, which must not be
         * mistaken for having reached the position. */
        m->shards = unreached(c->worker, m) | (m->shards & failed);
    }
    while (c->marks != NULL && c->marks->shards == 0) {
        drop_mark(c);
        conn__dirty(c);
    }
    for (const struct commit_mark *m = c->marks; m != NULL; m = m->next) {
        if (likely(!(m->shards & failed)) && !is_hopeless(c->worker, m)) continue;
        fail_output(c);
        return;
    }
}

static void look(struct worker *w, uint64_t failed)
{
    assert_slow(worker_is_held(w));
    for (struct conn **link = &w->awaits_commit, *c; (c = *link) != NULL;) {
        look_at_marks(c, failed);
        if (c->marks == NULL)
            *link = c->commit_next;
        else
            link = &c->commit_next;
    }
    release_pushes(w, failed >> w->index & 1 ? UINT64_MAX : released_for_pushes(w));
}

void commit_wait_look(struct worker *w)
{
    look(w, 0);
}

void commit_wait_fail(struct worker *w, uint64_t shards)
{
    look(w, shards);
}

/* Subscribes to each WAL's progress before reading its position, so that no progress is missed. */
bool commit_wait_pending(const struct worker *w)
{
    uint64_t watched = shard_bit(w->index);
    for (const struct conn *c = w->awaits_commit; c != NULL; c = c->commit_next) {
        if (node.track != NULL)
            journal_track_watch(node.track, c->marks->shards & ~watched, w->index);
        watched |= c->marks->shards;
        if (unreached(w, c->marks) == 0 || is_hopeless(w, c->marks)) return true;
    }
    return false;
}

void commit_wait_forget(struct conn *c)
{
    assert_slow(worker_is_held(c->worker));
    if (c->marks == NULL) return;
    struct conn **link = &c->worker->awaits_commit;
    while (*link != c)
        link = &(*link)->commit_next;
    *link = c->commit_next;
    while (c->marks != NULL)
        drop_mark(c);
}
