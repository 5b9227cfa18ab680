#include "cli/backup/target.h"

#include <stdio.h>

#include "cli/backup/source.h"

#define RENEW_S 20.0
#define PATIENCE_S 120.0
/* Make at least this many attempts, since a single one may outlast PATIENCE_S. */
#define FAILURES_MIN 5u
#define REOPENED_MAX 200u
#define MARK_MASK ((UINT64_C(1) << 48) - 2)

bool restore_target_open(struct restore_target *t, const struct peer *given, uint64_t mark)
{
    bool is_marked = false;
    *t = (struct restore_target){.sink = sink_open(given),
                                 .given = given,
                                 .seeds.tag = MEM_CONN,
                                 .mark = (mark & MARK_MASK) | 2};
    seeds_remember(&t->seeds, &t->sink->members);
    EACH_LANE (l, t->sink) {
        struct bytes info =
            SINK_CALL(t->sink, l, 0, BYTES_LIT("INFO"), BYTES_LIT("persistence"))->text;
        uint64_t theirs = (uint64_t)fields_number(info, "backup_unfinished_restore");
        if ((theirs & MARK_MASK) != (t->mark & MARK_MASK)) continue;
        t->mark |= theirs;
        is_marked = true;
    }
    return is_marked;
}

void restore_target_close(struct restore_target *t)
{
    sink_close(t->sink);
    buf_free(&t->seeds);
}

/* Sets the "restore in progress" mark on the target. A 0.1.0 node refuses it, which only means that
 * its agent is not paused. */
static void set_mark(struct restore_target *t, uint64_t mark)
{
    const struct bytes words[] = {BYTES_LIT("BACKUP.NOTE"), BYTES_LIT("0"), BYTES_LIT("0"),
                                  BYTES_LIT("RESTORING"), NUMBER(mark)};
    EACH_LANE (l, t->sink) {
        (void)sink_call(t->sink, l, l->db, words, COUNT_OF(words));
    }
    EACH_MEMBER (m, &t->sink->members) {
        if (m->failed || (m->primary_id[0] == 0 && m->slots > 0) || m->peer == &t->sink->entry)
            continue;
        link_add(&member_peer(m)->link, words, COUNT_OF(words));
        (void)peer_read(m->peer);
    }
    if (t->sink->members.self != NULL && t->sink->members.self->peer == &t->sink->entry) {
        link_add(&t->sink->entry.link, words, COUNT_OF(words));
        t->sink->may_pass |= sink_is_ok(t->sink) && peer_read(&t->sink->entry)->null;
    }
}

void restore_target_mark(struct restore_target *t)
{
    t->marked_s = cli_now_s();
    set_mark(t, t->mark);
}

void restore_target_renew(void *target)
{
    struct restore_target *t = target;
    if (t->marked_s != 0 && cli_now_s() > t->marked_s + RENEW_S) restore_target_mark(t);
}

void restore_target_unmark(struct restore_target *t)
{
    t->marked_s = 0;
    set_mark(t, 0);
}

bool restore_target_reopen(struct restore_target *t)
{
    struct peer entry = {.verb = t->given->verb, .link.fd = -1};
    if (sink_is_ok(t->sink) || !t->sink->may_pass || cli_interrupted ||
        t->reopened++ == REOPENED_MAX)
        return false;
    if (t->failures++ == 0) t->failing_s = cli_now_s();
    if (t->failures > FAILURES_MIN && cli_now_s() > t->failing_s + PATIENCE_S) return false;
    cli_progress_end();
    fprintf(stderr, "%s; going on as soon as the target is ready\n", t->sink->entry.why);
    for (double end_s = cli_now_s() + PATIENCE_S; cli_now_s() < end_s && !cli_interrupted;) {
        cli_sleep(t->reopened < 20 ? 0.05 * t->reopened : 1);
        bool is_up =
            seeds_connect(&t->seeds, &entry, &t->given->target) &&
            !bytes_is(fields_text(PEER_TRY(&entry, "INFO", "persistence")->text, "loading"), "1");
        struct sink *fresh = is_up ? sink_open(&entry) : NULL;
        peer_close(&entry);
        if (fresh == NULL || !sink_is_ok(fresh)) {
            sink_close(fresh);
            continue;
        }
        fresh->kept = t->sink->kept;
        sink_close(t->sink);
        t->sink = fresh;
        if (t->marked_s != 0) restore_target_mark(t);
        return true;
    }
    return false;
}
