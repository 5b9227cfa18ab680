/* shard/journal/place.c: finds one change in the WAL by its LSN and cuts a copy of the WAL there
 * (see place.h). It blocks, and runs before the node serves. */
#include "shard/journal/place.h"

#include <inttypes.h>

#include "shard/journal/journal_priv.h"

struct search { /* The state of a search in one log. */
    const struct journal_place *place;
    uint64_t next; /* The LSN that change capture reports for the next change. */
    uint64_t end;
    bool found;
};

/* Record callback that finds the target change, and then the next record group, where the log will
 * be truncated. A cross-shard transaction cannot be dropped from one log alone, so the end moves
 * past such a transaction. */
static bool see_record(void *search, const struct journal_record_raw *raw,
                       const struct journal_record *record, uint64_t group_at)
{
    struct search *s = search;
    if (s->found && !record->joined && s->end == UINT64_MAX) s->end = group_at;
    if (raw->flags & RECORD_TX) s->end = UINT64_MAX;
    if (s->found) return true;
    uint64_t first = s->next;
    s->next += s->place->changes_of(record);
    s->found = first <= s->place->lsn && s->place->lsn < s->next;
    return true;
}

/* Searches log p->log of generation `g`. Returns RC_NOTFOUND if no change in it has the LSN. */
static enum rc search_log(struct journal_set *set, const struct journal__generation *g,
                          struct journal_place *p)
{
    struct search s = {.place = p, .end = UINT64_MAX};
    struct journal__walk w;
    enum rc rc = journal__walk_open(&w, set->io, set, g, p->log);
    if (rc != RC_OK) return rc;
    while (rc == RC_OK && w.lsn < g->log[p->log].apply_end) {
        rc = journal__walk_frame(&w);
        if (rc != RC_OK || (s.found && w.head.hlc_us > p->until_us)) break;
        if (!s.found && (w.head.flags & FRAME_FIRST)) s.next = w.head.lsn;
        if (!s.found && s.next > p->lsn) break;
        p->until_us = w.head.hlc_us;
        rc = journal__walk_records(&w, g->logs, see_record, &s);
    }
    journal__walk_close(&w);
    p->generation = g->number;
    p->end = s.end;
    return rc != RC_OK || s.found ? rc : RC_NOTFOUND;
}

static enum rc search_all(struct journal_set *set, struct journal_place *place, struct buf *why)
{
    const struct journal_place asked = *place;
    uint32_t found = 0;
    for (uint32_t i = 0; i < set->manifest.count; i++) {
        const struct journal__generation *g = &set->manifest.generations[i];
        if (g->checkpoint || (asked.generation != JOURNAL_ANY && asked.generation != g->number))
            continue;
        for (uint32_t l = 0; l < g->logs; l++) {
            struct journal_place p = asked;
            p.log = l;
            enum rc rc =
                asked.log == JOURNAL_ANY || asked.log == l ? search_log(set, g, &p) : RC_NOTFOUND;
            if (rc == RC_NOTFOUND) continue;
            if (rc != RC_OK) return rc;
            *place = p;
            found++;
        }
    }
    if (found == 1) return RC_OK;
    buf_addf(
        why, "%s the LSN %" PRIu64 "%s",
        found == 0 ? "no change since the last checkpoint has" : "several changes have", asked.lsn,
        found == 0 ? "" : ": write generation:shard:lsn, from the `source` of the change event");
    return found == 0 ? RC_NOTFOUND : RC_INVALID;
}

enum rc journal_place_find(const struct journal_opts *opts, struct io *io,
                           struct journal_place *place, struct buf *why)
{
    struct journal_opts reading = *opts;
    struct journal_set *set;
    reading.beside = true;
    enum rc rc = journal_set_open(&reading, io, &set, why);
    if (rc != RC_OK) return rc;
    rc = search_all(set, place, why);
    journal_set_close(set);
    return rc;
}

enum rc journal_place_cut(const char *dir, struct io *io, const struct journal_place *place,
                          struct buf *why)
{
    char logs[JOURNAL_PATH_MAX];
    struct journal__manifest m = {.count = 0};
    bool swapped;
    journal__path(logs, dir, "log");
    enum rc rc = journal__manifest_read(io, logs, "MANIFEST", &m, why);
    struct journal__log *log = journal__find_log(
        &m, &(struct journal__name){.generation = place->generation, .log = place->log});
    if (rc == RC_OK && log != NULL && log->end != JOURNAL_LSN_OPEN && place->end < log->end) {
        log->end = place->end;
        rc = journal__manifest_write(io, logs, "MANIFEST", &m, &swapped, why);
    }
    journal__manifest_free(&m);
    return rc;
}
