/* The replies of a worker that wait for several WALs (commit_wait.h). There are few, and they wait only
 * for a write, or for a sync under `appendfsync always`. They are checked again whenever one of
 * those WALs advances (journal_track_watch()). */
#include "node/dispatch/commit_wait.h"

#include "node/dispatch/dispatch_priv.h"

struct commit_waits { /* Per-worker state. */
    struct waiting_reply *replies;
};
struct waiting_reply {
    struct waiting_reply *next;
    uint64_t conn_id;
    uint32_t conn_index, place;
    struct commit_wait commit_wait;
    size_t len;
    uint8_t wire[];
};

/* A connection's output from stream offset `from` on waits for this mark's commit wait (its WAL
 * positions), and for those of the earlier marks. */
struct far_mark {
    struct far_mark *next;
    uint64_t from;
    /* The loop iteration that made the mark. Replies of one iteration share a mark. */
    uint64_t turn;
    struct commit_wait commit_wait;
};

enum verdict { COMMIT_WAIT_WAITS, COMMIT_WAIT_INSIDE, COMMIT_WAIT_BROKEN };

static struct commit_waits *commit_waits_of(const struct worker *w)
{
    return part_state(w, commit_wait);
}

bool commit_wait_holds(const struct worker *w)
{
    return commit_waits_of(w)->replies != NULL || w->far_commit_waits != NULL;
}

/* With one shard there is no tracker, and the cut is that shard's own WAL. */
static bool reached(const struct worker *w, const struct commit_wait *h, uint32_t shard)
{
    if (node.track == NULL) return shard_released(&w->shard) >= h->lsn[shard];
    return journal_track_cut(journal_track_shared(node.track), shard) >= h->lsn[shard];
}

static enum verdict judge(const struct worker *w, const struct commit_wait *h)
{
    uint64_t broken =
        node.track != NULL ? journal_track_broken(journal_track_shared(node.track)) : 0;
    enum verdict v = COMMIT_WAIT_INSIDE;
    for (uint64_t left = h->shards; left != 0; left &= left - 1) {
        uint32_t shard = (uint32_t)__builtin_ctzll(left);
        if (reached(w, h, shard)) continue;
        if (broken != 0) return COMMIT_WAIT_BROKEN;
        v = COMMIT_WAIT_WAITS;
    }
    return v;
}

/* Checks the commit wait's WAL positions. If the reply must wait, subscribes to those WALs and checks
 * again, so that no progress is missed. */
static enum verdict watch(struct worker *w, const struct commit_wait *h)
{
    enum verdict v = judge(w, h);
    if (v != COMMIT_WAIT_WAITS || node.track == NULL) return v;
    journal_track_watch(node.track, h->shards, w->index);
    return judge(w, h);
}

/* Fills the placeholder. An EXEC that includes connection commands runs those next. */
static void answer(struct conn *c, uint32_t place, struct bytes wire)
{
    assert(conn_pend_at(c, place) != NULL && conn_pend_at(c, place)->parts_left > 0);
    if (unlikely(conn_pend_at(c, place)->join != NULL))
        multi__join(c, place, wire);
    else
        conn_answer(c, place, wire);
}

static void answer_unknown(struct conn *c, uint32_t place)
{
    static const char text[] = OUTCOME_UNKNOWN;
    shard_count_error(&c->worker->shard, (const uint8_t *)text, sizeof text - 1);
    answer(c, place, bytes_view(text, sizeof text - 1));
}

void hold_answer(struct conn *c, uint32_t place, const struct commit_wait *h, struct bytes wire)
{
    assert(worker_is_held(c->worker) && h->shards >> (node.shards - 1) <= 1);
    struct worker *w = c->worker;
    enum verdict v = likely(h->shards == 0) ? COMMIT_WAIT_INSIDE : watch(w, h);
    if (v == COMMIT_WAIT_INSIDE) {
        answer(c, place, wire);
        return;
    }
    if (v == COMMIT_WAIT_BROKEN) {
        answer_unknown(c, place);
        return;
    }
    struct waiting_reply *r = mem_alloc(MEM_REPLY, sizeof *r + wire.len);
    struct commit_waits *commit_waits = commit_waits_of(w);
    *r = (struct waiting_reply){.next = commit_waits->replies,
                                .conn_id = c->id,
                                .conn_index = c->index,
                                .place = place,
                                .commit_wait = *h,
                                .len = wire.len};
    if (wire.len > 0) memcpy(r->wire, wire.data, wire.len);
    commit_waits->replies = r;
}

static void drop_mark(struct conn *c)
{
    assert(c->far_marks != NULL && worker_is_held(c->worker));
    struct far_mark *m = c->far_marks;
    c->far_marks = m->next;
    if (m->next != NULL)
        c->far_from = m->next->from;
    else
        c->far_newest = NULL;
    mem_free(MEM_CONN, m, sizeof *m);
}

static void drop_marks(struct conn *c)
{
    if (c->far_marks == NULL) return;
    struct conn **link = &c->worker->far_commit_waits;
    while (*link != c)
        link = &(*link)->far_next;
    *link = c->far_next;
    while (c->far_marks != NULL)
        drop_mark(c);
}

static struct far_mark *mark_from(struct conn *c, size_t start)
{
    struct worker *w = c->worker;
    /* These marks are stale, because their replies have already failed. */
    if (unlikely(c->far_marks != NULL && c->far_from == FAR_NONE)) drop_marks(c);
    if (c->far_newest != NULL && c->far_newest->turn == w->shard.reactor.turns)
        return c->far_newest;
    struct far_mark *m = mem_alloc(MEM_CONN, sizeof *m);
    m->next = NULL;
    m->from = c->out_begin + start;
    m->turn = w->shard.reactor.turns;
    m->commit_wait.shards = 0;
    if (c->far_newest != NULL) return c->far_newest = c->far_newest->next = m;
    c->far_from = m->from;
    c->far_next = w->far_commit_waits;
    w->far_commit_waits = c;
    return c->far_marks = c->far_newest = m;
}

void commit_wait_output(struct conn *c, const struct commit_wait *h, size_t start)
{
    assert_slow(c->pends_count == 0 && start <= c->out.len);
    if (likely(h->shards == 0) || (c->flags & CONN_CLOSING)) return;
    struct commit_wait *all = &mark_from(c, start)->commit_wait;
    all->shards |= h->shards;
    EACH_SHARD (i, h->shards)
        all->lsn[i] = h->lsn[i];
}

/* Releases c's output as far as its commit waits allow. With `fails`, output that still waits
 * becomes errors. Marks are stale if their replies have already failed with this shard's own
 * WAL. */
static void look_at_marks(struct worker *w, struct conn *c, bool fails)
{
    assert(c->worker == w && (c->far_from == FAR_NONE || c->far_from >= c->out_begin));
    enum verdict v = COMMIT_WAIT_INSIDE;
    while (c->far_marks != NULL && c->far_from != FAR_NONE &&
           (v = watch(w, &c->far_marks->commit_wait)) == COMMIT_WAIT_INSIDE) {
        drop_mark(c);
        conn__dirty(c);
    }
    if (v == COMMIT_WAIT_WAITS && !fails) return;
    if (v != COMMIT_WAIT_INSIDE) conn__fail_output(c);
    while (c->far_marks != NULL)
        drop_mark(c);
    c->far_from = FAR_NONE;
}

static void look_at_output(struct worker *w, bool fails)
{
    for (struct conn **link = &w->far_commit_waits, *c; (c = *link) != NULL;) {
        look_at_marks(w, c, fails);
        if (c->far_marks == NULL)
            *link = c->far_next;
        else
            link = &c->far_next;
    }
}

void commit_wait_look_at_output(struct worker *w)
{
    look_at_output(w, false);
}

void commit_wait_reply(struct conn *c, const struct commit_wait *h, struct reply *reply,
                       size_t start)
{
    assert(start <= reply->out->len);
    if (likely(h->shards == 0) || reply->out == &c->out) {
        if (h->shards != 0) commit_wait_output(c, h, start);
        conn_reply_end(c, reply, start);
        return;
    }
    struct buf out;
    buf_init(&out, MEM_REPLY);
    buf_add(&out, reply->out->data + start, reply->out->len - start);
    reply->out->len = start;
    hold_answer(c, conn_pend(c, 1, NULL), h, buf_bytes(&out));
    buf_free(&out);
}

static void let_go(struct worker *w, struct waiting_reply *r, bool inside)
{
    assert(worker_is_self(w));
    struct conn *c = dispatch__conn(w, r->conn_index, r->conn_id);
    if (c != NULL) {
        if (inside)
            answer(c, r->place, bytes_view(r->wire, r->len));
        else
            answer_unknown(c, r->place);
    }
    mem_free(MEM_REPLY, r, sizeof *r + r->len);
}

void commit_wait_look(struct worker *w)
{
    struct commit_waits *commit_waits = commit_waits_of(w);
    struct waiting_reply *list = commit_waits->replies;
    if (unlikely(w->far_commit_waits != NULL)) look_at_output(w, false);
    if (likely(list == NULL)) return;
    assert(worker_is_self(w));
    commit_waits->replies = NULL;
    while (list != NULL) {
        struct waiting_reply *r = list;
        list = r->next;
        enum verdict v = watch(w, &r->commit_wait);
        if (v != COMMIT_WAIT_WAITS) {
            let_go(w, r, v == COMMIT_WAIT_INSIDE);
            continue;
        }
        r->next = commit_waits->replies;
        commit_waits->replies = r;
    }
}

bool commit_wait_pending(const struct worker *w)
{
    for (const struct waiting_reply *r = commit_waits_of(w)->replies; r != NULL; r = r->next)
        if (judge(w, &r->commit_wait) != COMMIT_WAIT_WAITS) return true;
    for (const struct conn *c = w->far_commit_waits; c != NULL; c = c->far_next)
        if (judge(w, &c->far_marks->commit_wait) != COMMIT_WAIT_WAITS) return true;
    return false;
}

void commit_wait_fail_all(struct worker *w)
{
    assert(worker_is_self(w));
    struct commit_waits *commit_waits = commit_waits_of(w);
    look_at_output(w, true);
    while (commit_waits->replies != NULL) {
        struct waiting_reply *r = commit_waits->replies;
        commit_waits->replies = r->next;
        let_go(w, r, false);
    }
}

const struct worker_part commit_wait_part = {.state_bytes = sizeof(struct commit_waits),
                                             .iteration_begin = commit_wait_look,
                                             .pending = commit_wait_pending,
                                             .conn_closed = drop_marks};
