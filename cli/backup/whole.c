/* A transaction across nodes leaves steps in the WALs of its groups: each part but the home is
 * PREPARED, then the home is DECIDED, then the others are APPLIED. The last two stages include the
 * part's writes. A cut is whole if a transaction with any writes before it has its DECIDED and all its
 * PREPARED before it too, because the scratch nodes can then finish it.
 *
 * Any real instant is such a cut, but the clocks differ and the archived WALs end at different
 * times. So the WALs that have the writes of a halved transaction are cut earlier, until none is
 * left. That goes back no further than the slowest clock, or the shortest WAL. */
#include "cli/backup/whole.h"

#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/clocks.h"
#include "cli/backup/owners.h"
#include "cli/moon.h"
#include "shard/base/time_text.h"
#include "shard/journal/part_record.h"

#define SKEW_US (2 * CLOCKS_AGREE_US) /* The most by which the times of two parts differ. */
#define WINDOW_US (5 * SKEW_US)       /* How far before the earliest cut the steps are listed. */
#define BACK_US_MAX INT64_C(60000000) /* No WAL is cut further back than this. */

struct step {
    struct part_step is;
    uint32_t wal;     /* An index into cutting.wals. */
    bool is_replayed; /* The last listing up to the WAL's cut had the step. */
};
struct wal {
    struct staged *staged;
    int64_t wanted_us; /* The cut that was asked for. It is INT64_MAX for a whole directory. */
    int64_t cut_us, listed_us; /* The current cut, and the one of the last listing. */
    int64_t since_us;          /* Steps of records that were deleted before this are not listed. */
    struct slot_set owned;     /* The slots that the node believed to own at the wanted cut. */
    bool has_steps;
};
struct cutting {
    struct store *work;
    struct buf wals, steps, file;
    int64_t earliest_us;  /* The time of the earliest wanted cut. */
    const char *obstacle; /* Why no whole cut was found, or NULL. */
    bool has_moved;
};

static struct wal *wal_at(const struct cutting *c, uint32_t i)
{
    return (struct wal *)(void *)c->wals.data + i;
}

static int64_t time_of(const struct wal *w, int64_t stamp_us)
{
    return w->staged->part != NULL ? part_time_of(w->staged->part, stamp_us) : stamp_us;
}

static int64_t stamp_of(const struct wal *w, int64_t time_us)
{
    return w->staged->part != NULL ? part_stamp_of(w->staged->part, time_us) : time_us;
}

/* Returns a stamp that is at least so much earlier, even if the clock was set forward in between. */
static int64_t stamp_before(const struct wal *w, int64_t stamp_us, int64_t by_us)
{
    int64_t by_time_us = stamp_of(w, time_of(w, stamp_us) - by_us);
    return by_time_us < stamp_us - by_us ? by_time_us : stamp_us - by_us;
}

/* True if the clock was set between that stamp and the wanted cut. The stamp's time is then in doubt. */
static bool precedes_jump(const struct wal *w, int64_t stamp_us)
{
    int64_t passed_us = time_of(w, w->wanted_us) - time_of(w, stamp_us);
    return stamp_us != 0 && stamp_us <= w->wanted_us &&
           llabs(w->wanted_us - stamp_us - passed_us) > SKEW_US;
}

/* ---- Listing the steps */

static int by_place(const void *one, const void *other)
{
    const struct step *a = one, *b = other;
    int order = memcmp(a->is.id, b->is.id, sizeof a->is.id);
    if (order == 0) order = a->is.slot - b->is.slot;
    if (order == 0) order = a->is.stage - b->is.stage;
    if (order == 0) order = (a->wal > b->wal) - (a->wal < b->wal);
    return order != 0 ? order
                      : (a->is.stamp_us > b->is.stamp_us) - (a->is.stamp_us < b->is.stamp_us);
}

/* Reads the steps that a replay up to until_us would apply into c->file. */
static enum cli_exit list_steps(struct cutting *c, const struct wal *w, int64_t until_us)
{
    char folder[STORE_PATH_BYTES + 32], since[24], until[24], said[8];
    snprintf(folder, sizeof folder, "%s/%zu", c->work->root, w->staged->folder);
    snprintf(since, sizeof since, "%lld", (long long)w->since_us);
    snprintf(until, sizeof until, "%lld", (long long)until_us);
    cli_progress("looking for transactions across nodes");
    const char *const words[] = {
        "--check-log", folder, "--list-commits-since", since, "--log-discard-after", until, NULL};
    enum cli_exit code = moon_ask(words, said, sizeof said);
    cli_progress_end();
    if (code != CLI_OK) /* The second run lets `moon` print its reason. */
        return cli_fail(moon_run(words) == CLI_UNHEALTHY ? CLI_UNHEALTHY : CLI_REFUSED,
                        "If the backup is encrypted, give the file with its key by --key-file.",
                        "restore: the WAL of the backup cannot be read");
    code = store_get(c->work, store_path("%zu/" PART_STEPS_FILE, w->staged->folder).text, &c->file);
    return code == CLI_OK ? CLI_OK : store_fail(c->work, code, "restore");
}

/* Collects the steps around the wanted cuts, including those just after them. */
static enum cli_exit collect_steps(struct cutting *c)
{
    for (uint32_t i = 0; i < COUNT_IN(struct wal, &c->wals); i++) {
        struct wal *w = wal_at(c, i);
        bool is_all = w->wanted_us == INT64_MAX;
        w->since_us = is_all ? INT64_MAX : stamp_before(w, stamp_of(w, c->earliest_us), WINDOW_US);
        if (w->since_us < 1) w->since_us = 1;
        w->listed_us = is_all ? INT64_MAX : w->wanted_us + 2 * SKEW_US;
        enum cli_exit code = list_steps(c, w, w->listed_us);
        if (code != CLI_OK) return code;
        EACH_IN (const struct part_step, s, &c->file) {
            buf_add(&c->steps, &(struct step){*s, i, true}, sizeof(struct step));
            w->has_steps |= s->stamp_us <= w->wanted_us;
        }
    }
    if (c->steps.len > 0)
        qsort(c->steps.data, COUNT_IN(struct step, &c->steps), sizeof(struct step), by_place);
    return CLI_OK;
}

/* A replay can end before its cut, because it leaves out what follows an incomplete transaction of
 * several shards. So only a listing at the very cut shows which steps are restored. */
static enum cli_exit confirm_steps(struct cutting *c, uint32_t i)
{
    struct wal *w = wal_at(c, i);
    if (!w->has_steps || w->listed_us == w->cut_us) return CLI_OK;
    enum cli_exit code = list_steps(c, w, w->listed_us = w->cut_us);
    if (code != CLI_OK) return code;
    EACH_IN (struct step, s, &c->steps) {
        if (s->wal == i) s->is_replayed = false;
    }
    EACH_IN (const struct part_step, s, &c->file) {
        struct step *found = bsearch(&(struct step){*s, i, true}, c->steps.data,
                                     COUNT_IN(struct step, &c->steps), sizeof *found, by_place);
        if (found != NULL) found->is_replayed = true;
    }
    return CLI_OK;
}

/* ---- Judging one transaction */

static bool is_restored(const struct cutting *c, const struct step *s)
{
    return s->is.stage != PART_NAMED && s->is_replayed &&
           s->is.stamp_us <= wal_at(c, s->wal)->cut_us;
}

static int64_t time_of_step(const struct cutting *c, const struct step *s)
{
    const struct wal *w = wal_at(c, s->wal);
    return time_of(w, s->is.stamp_us != 0 ? s->is.stamp_us : w->staged->from_us);
}

static const struct wal *wal_of_slot(const struct cutting *c, uint16_t slot)
{
    EACH_IN (const struct wal, w, &c->wals) {
        if (w->staged->part != NULL && slot_set_has(&w->staged->slots, slot)) return w;
    }
    return NULL;
}

enum standing { /* What the restored data has of one part. */
                HAS_NOTHING,
                HAS_PREPARED,
                HAS_WRITES,
                HAS_WRITES_ANYWAY, /* The writes are in a checkpoint or a moved slot. */
                IS_LEFT_OUT,       /* The backup lacks the part's group. */
                IS_UNKNOWN,
};

/* Every part has logged a step before another logs its writes. True if the WAL was listed so far past
 * that stamp, with the same slots, that it cannot lack the step for being too short. */
static bool is_listed_past(const struct cutting *c, const struct wal *w, uint16_t slot,
                           int64_t stamp_us)
{
    const struct group_copy *p = w->staged->part;
    int64_t end_us = stamp_us + SKEW_US + ASYNC_LAG_US;
    EACH_IN (const struct wal, other, &c->wals) { /* A slot that moves key by key is in two. */
        if (other != w && slot_set_has(&other->staged->slots, slot)) return false;
    }
    return slot_set_has(&w->owned, slot) && end_us <= p->until_us &&
           end_us <= w->wanted_us + 2 * SKEW_US &&
           owners_equal(owners_line(&p->slots, w->wanted_us), owners_line(&p->slots, end_us));
}

/* Judges a part of which no WAL has a step. It has ended before the listing begins, or it was
 * prepared after the WAL ends. `known` is the earliest step with writes of the other parts. */
static enum standing standing_of_unlisted(const struct cutting *c, uint16_t slot,
                                          const struct step *known)
{
    const struct wal *w = wal_of_slot(c, slot), *other = wal_at(c, known->wal);
    if (w == NULL) return IS_LEFT_OUT;
    int64_t stamp_us = stamp_of(w, time_of_step(c, known));
    if (stamp_us < stamp_before(w, w->wanted_us, SKEW_US)) return HAS_WRITES_ANYWAY;
    if (precedes_jump(other, known->is.stamp_us)) return IS_UNKNOWN;
    struct bytes then = owners_line(&w->staged->part->slots, stamp_before(w, stamp_us, SKEW_US));
    struct slot_set owned = owners_owned(then);
    bool has_arrived = then.len > 0 && !slot_set_has(&owned, slot);
    if (stamp_us >= w->staged->from_us + SKEW_US && !has_arrived) return HAS_NOTHING;
    bool share_pause = w->staged->backup == other->staged->backup &&
                       w->staged->part->base[0] == 0 && other->staged->part->base[0] == 0;
    if (!share_pause) return is_listed_past(c, w, slot, stamp_us) ? HAS_WRITES_ANYWAY : IS_UNKNOWN;
    /* No transaction was under way when the backup paused the writes. */
    if (known->is.stamp_us <= part_paused_us(other->staged->part)) return HAS_WRITES_ANYWAY;
    return has_arrived ? IS_UNKNOWN : HAS_NOTHING;
}

/* Judges the part whose steps begin at *at, and advances *at past them. */
static enum standing standing_of_part(const struct cutting *c, const struct step **at,
                                      const struct step *end, const struct step *known)
{
    enum standing standing = HAS_NOTHING;
    uint16_t slot = (*at)->is.slot;
    bool is_listed = false;
    for (; *at < end && (*at)->is.slot == slot; ++*at) {
        const struct step *s = *at;
        const struct wal *w = wal_at(c, s->wal);
        bool writes = s->is.stage >= PART_DECIDED;
        /* The slot's next owner got these writes, and its clock puts the move before the moment. */
        bool has_left = slot_set_has(&w->owned, slot) && !slot_set_has(&w->staged->slots, slot);
        enum standing own = writes && has_left   ? HAS_WRITES_ANYWAY
                            : !is_restored(c, s) ? HAS_NOTHING
                            : writes             ? HAS_WRITES
                                                 : HAS_PREPARED;
        is_listed |= s->is.stage != PART_NAMED;
        if (own > standing) standing = own;
    }
    return is_listed ? standing : standing_of_unlisted(c, slot, known);
}

/* Cuts a WAL just before the step. */
static void leave_out(struct cutting *c, const struct step *s)
{
    struct wal *w = wal_at(c, s->wal);
    const struct group_copy *p = w->staged->part;
    int64_t cut_us = s->is.stamp_us - 1;
    if (cut_us < w->staged->from_us || cut_us < w->since_us + 2 * SKEW_US)
        c->obstacle = "the backup does not reach back to before it";
    else if (p != NULL &&
             !owners_equal(owners_line(&p->slots, cut_us), owners_line(&p->slots, w->wanted_us)))
        c->obstacle = "slots have moved since";
    else if (cut_us < w->wanted_us - BACK_US_MAX)
        c->obstacle = "leaving it out would lose more than a minute of other groups' writes";
    w->cut_us = cut_us;
    c->has_moved = true;
}

/* Returns a mask with a bit for the standing of each part, or 0 if no part has logged its writes. */
static uint32_t standings_of(const struct cutting *c, const struct step *first,
                             const struct step *end)
{
    const struct step *known = NULL;
    uint32_t mask = 0;
    for (const struct step *s = first; s < end; s++)
        if (s->is.stage >= PART_DECIDED &&
            (known == NULL || time_of_step(c, s) < time_of_step(c, known)))
            known = s;
    while (known != NULL && first < end)
        mask |= 1u << standing_of_part(c, &first, end, known);
    return mask;
}

static void make_whole(struct cutting *c, const struct step *first, const struct step *end)
{
    uint32_t mask = standings_of(c, first, end);
    if (mask & 1u << IS_UNKNOWN)
        c->obstacle = "the backups do not show whether a group has its part";
    if (!(mask & 1u << HAS_NOTHING)) return;
    if (mask & 1u << HAS_WRITES_ANYWAY) c->obstacle = "the backup does not reach back to before it";
    for (const struct step *s = first; s < end && c->obstacle == NULL; s++)
        if (s->is.stage >= PART_DECIDED && is_restored(c, s)) leave_out(c, s);
}

/* ---- All transactions */

static const struct step *end_of_transaction(const struct cutting *c, const struct step *first)
{
    const struct step *end = first, *all_end = (const void *)(c->steps.data + c->steps.len);
    while (end < all_end && memcmp(end->is.id, first->is.id, sizeof end->is.id) == 0)
        end++;
    return end;
}
#define EACH_TRANSACTION(first, end, c)                                                            \
    for (const struct step *first = (const void *)(c)->steps.data, *end;                           \
         first != NULL && (end = end_of_transaction(c, first)) > first; first = end)

static enum cli_exit find_cuts(struct cutting *c, bool may_move)
{
    for (bool is_confirmed = false; !is_confirmed && c->obstacle == NULL;) {
        for (uint32_t i = 0; i < COUNT_IN(struct wal, &c->wals); i++) {
            enum cli_exit code = confirm_steps(c, i);
            if (code != CLI_OK) return code;
        }
        is_confirmed = true;
        for (c->has_moved = may_move; c->has_moved && c->obstacle == NULL;) {
            c->has_moved = false;
            EACH_TRANSACTION(first, end, c)
            make_whole(c, first, end);
            is_confirmed &= !c->has_moved;
        }
    }
    return CLI_OK;
}

static void note_unfinished(const struct cutting *c, const struct step *first,
                            const struct step *end, struct buf *committed)
{
    bool is_noted = false;
    if (!(standings_of(c, first, end) & (1u << HAS_WRITES | 1u << HAS_WRITES_ANYWAY))) return;
    for (const struct step *s = first; s < end; s++) {
        bool waits = s->is.stage == PART_PREPARED && is_restored(c, s);
        for (const struct step *later = s; later < end && later->is.slot == s->is.slot; later++)
            waits &=
                later->wal != s->wal || later->is.stage != PART_APPLIED || !is_restored(c, later);
        wal_at(c, s->wal)->staged->must_finish |= waits;
        if (waits && !is_noted) buf_add(committed, s->is.id, sizeof s->is.id);
        is_noted |= waits;
    }
}

static void add_wal(struct cutting *c, struct staged *s)
{
    struct wal w = {.staged = s, .wanted_us = s->until_us};
    if (w.wanted_us == 0) w.wanted_us = s->part != NULL ? s->part->until_us : INT64_MAX;
    if (s->part != NULL) w.owned = owners_owned(owners_line(&s->part->slots, w.wanted_us));
    w.cut_us = w.wanted_us;
    if (time_of(&w, w.cut_us) < c->earliest_us) c->earliest_us = time_of(&w, w.cut_us);
    buf_add(&c->wals, &w, sizeof w);
}

static enum cli_exit meet_obstacle(struct cutting *c, bool approximates)
{
    if (!approximates)
        return cli_fail(
            CLI_REFUSED,
            store_path(
                "Choose another moment, such as --at %s. With --approximate, the transaction "
                "is restored in part.",
                time_text_of(c->earliest_us - 2 * SKEW_US).text)
                .text,
            "restore: that moment halves a transaction across nodes, and %s", c->obstacle);
    fprintf(stderr, "WARNING: transactions across nodes may be restored in part\n");
    c->obstacle = NULL;
    EACH_IN (struct wal, w, &c->wals) {
        w->cut_us = w->wanted_us;
    }
    return find_cuts(c, false);
}

static void take_cuts(const struct cutting *c)
{
    int64_t back_us = 0;
    EACH_IN (const struct wal, w, &c->wals) {
        if (w->cut_us < w->wanted_us) w->staged->until_us = w->cut_us;
        if (w->wanted_us - w->cut_us > back_us) back_us = w->wanted_us - w->cut_us;
    }
    if (back_us > 0)
        fprintf(
            stderr,
            "to keep transactions across nodes whole, some groups are restored to up to %.1f ms "
            "earlier\n",
            (double)back_us / 1e3);
}

enum cli_exit whole_cut(struct store *work, struct buf *parts, bool approximates,
                        struct buf *committed)
{
    struct cutting c = {.work = work, .earliest_us = INT64_MAX};
    c.wals.tag = c.steps.tag = c.file.tag = MEM_CONN;
    EACH_IN (struct staged, s, parts) {
        add_wal(&c, s);
    }
    enum cli_exit code = collect_steps(&c);
    if (code == CLI_OK) code = find_cuts(&c, true);
    if (code == CLI_OK && c.obstacle != NULL) code = meet_obstacle(&c, approximates);
    if (code == CLI_OK) {
        take_cuts(&c);
        EACH_TRANSACTION(first, end, &c)
        note_unfinished(&c, first, end, committed);
    }
    buf_free(&c.wals);
    buf_free(&c.steps);
    buf_free(&c.file);
    return code;
}
