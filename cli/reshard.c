#include "cli/reshard.h"

#include <stdio.h>

#include "cli/output.h"
#include "shard/base/num.h"

/* The maximum number of slots in one migration. It limits the work repeated after a failure, and
 * the data held on both nodes. */
#define BATCH_SLOTS 1024u
/* Attempts per migration. The pauses between them add up to 13 s, which outlasts a failover. */
#define ATTEMPTS 8u
#define POLL_S 0.02
#define GO_ON "Every slot has one owner with all its keys. Run the command again to go on."

bool reshard_set(struct member **owners, struct bytes ranges, char separator, struct member *m)
{
    for (uint64_t first, last; ranges.len > 0;) {
        struct bytes range = fields_cut(&ranges, separator);
        if (!num_parse_u64(fields_cut(&range, '-'), &first)) return false;
        last = first;
        if ((range.len > 0 && !num_parse_u64(range, &last)) || first > last || last >= SLOT_COUNT)
            return false;
        while (first <= last)
            owners[first++] = m;
    }
    return true;
}

void reshard_await_idle(struct peer *node)
{
    while (fields_number(PEER_TRY(node, "CLUSTER", "INFO")->text, "cluster_migrations_active") >
           0) {
        cli_progress("waiting for the end of a migration that is in progress");
        cli_sleep(POLL_S);
        peer_forget(node);
    }
    cli_progress_end();
}

struct reshard *reshard_new(struct members *members)
{
    struct reshard *r = mem_zalloc(MEM_CONN, sizeof *r);
    r->members = members;
    EACH_MEMBER (m, members) {
        /* The result is ignored: parsing stops at the migration markers that follow the slot
         * ranges. */
        (void)reshard_set(r->from, m->ranges, ' ', m);
    }
    return r;
}

void reshard_free(struct reshard *r)
{
    mem_free(MEM_CONN, r, sizeof *r);
}

/* ---- Planning the moves. */

static bool takes_slots(const struct member *m)
{
    return !m->leaves && m->primary_id[0] == 0 && (!m->failed || m->slots > 0);
}

/* Returns a primary's share of the slots. The remainder of the division stays with the primaries
 * that have the most. */
static uint32_t share_of(const struct members *all, const struct member *m)
{
    uint32_t slots = 0, takers = 0, rank = 0;
    EACH_MEMBER (other, all) {
        slots += other->slots;
        if (!takes_slots(other)) continue;
        takers++;
        rank += other->slots > m->slots || (other->slots == m->slots && other < m);
    }
    return takers > 0 && takes_slots(m) ? slots / takers + (rank < slots % takers) : 0;
}

bool reshard_balance(struct reshard *r)
{
    struct member *to = NULL, *next = r->members->all;
    int64_t room = 0;
    EACH_MEMBER (from, r->members) {
        int64_t surplus = (int64_t)from->slots - share_of(r->members, from);
        for (uint32_t slot = 0; slot < SLOT_COUNT && surplus > 0; slot++) {
            if (r->from[slot] != from) continue;
            while (room <= 0) {
                if (next == r->members->all + r->members->count) return false;
                to = next++;
                room = (int64_t)share_of(r->members, to) - to->slots;
            }
            r->to[slot] = to;
            room--;
            surplus--;
        }
    }
    return true;
}

struct move {
    uint32_t first, end;
    struct member *from, *to;
};

/* Finds the next run of slots after *m that have the same source and target. */
static bool next_move(const struct reshard *r, uint32_t max, struct move *m)
{
    uint32_t at = m->end;
    while (at < SLOT_COUNT && (r->to[at] == NULL || r->to[at] == r->from[at]))
        at++;
    if (at == SLOT_COUNT) return false;
    *m = (struct move){at, at, r->from[at], r->to[at]};
    while (m->end < SLOT_COUNT && m->end - at < max && r->from[m->end] == m->from &&
           r->to[m->end] == m->to)
        m->end++;
    return true;
}

static uint32_t count_moved(const struct reshard *r)
{
    uint32_t count = 0;
    for (struct move m = {0}; next_move(r, SLOT_COUNT, &m);)
        count += m.end - m.first;
    return count;
}

uint32_t reshard_show(const struct reshard *r)
{
    output_begin("slots.plan");
    output_fact("slots_to_move", AS_NUMBER(count_moved(r)));
    output_table("moves", "first last from to");
    for (struct move m = {0}; next_move(r, SLOT_COUNT, &m);)
        OUTPUT_ROW(AS_NUMBER(m.first), AS_NUMBER(m.end - 1), AS_WORDS(m.from->address, STYLE_PLAIN),
                   AS_WORDS(m.to->address, STYLE_PLAIN));
    output_end();
    (void)fflush(stdout);
    return count_moved(r);
}

/* ---- Running the migrations */

enum outcome { MOVED, CANCELLED, FAILED };

/* Runs one migration. *why_out is valid until the next call. */
static enum outcome migrate(const struct move *m, struct peer *target, const char *progress,
                            struct bytes *why_out)
{
    char first[12], last[12], id[41];
    snprintf(first, sizeof first, "%u", m->first);
    snprintf(last, sizeof last, "%u", m->end - 1);
    const struct resp_value *reply =
        PEER_TRY(target, "CLUSTER", "MIGRATION", "IMPORT", first, last);
    *why_out = reply->text;
    if (reply->type == RESP_ERROR) return FAILED;
    snprintf(id, sizeof id, "%.*s", BYTES_ARG(reply->text));
    for (;; cli_sleep(POLL_S)) {
        peer_forget(target);
        if (cli_interrupted) PEER_TRY(target, "CLUSTER", "MIGRATION", "CANCEL", "ID", id);
        reply = PEER_CALL(target, "CLUSTER", "MIGRATION", "STATUS", "ID", id);
        *why_out = BYTES_LIT("the target does not know the migration");
        if (reply->count == 0) return FAILED;
        struct bytes state = fields_get(reply->items, "state")->text;
        *why_out = fields_get(reply->items, "last_error")->text;
        if (bytes_is(state, "completed")) return MOVED;
        if (bytes_is(state, "canceled")) return CANCELLED;
        if (bytes_is(state, "failed")) return FAILED;
        cli_progress("%s; %s-%s to %s: %.*s", progress, first, last, target->address,
                     BYTES_ARG(state));
    }
}

static struct peer *reconnected(struct member *m)
{
    struct peer *p = member_peer(m);
    if (p->failure != CLI_OK) (void)peer_connect(p);
    return p;
}

/* Returns the planned target, or the replica that has taken over from it. */
static struct peer *primary_now(const struct members *all, struct member *planned)
{
    EACH_MEMBER (m, all) {
        if (members_primary_of(all, m) != planned) continue;
        const struct resp_value *role = PEER_TRY(reconnected(m), "ROLE");
        if (role->count > 0 && bytes_is(role->items[0].text, "master")) return m->peer;
    }
    return reconnected(planned);
}

/* True if the target owns all slots of the move. It may have failed after committing the migration,
 * but before reporting that. */
static bool has_arrived(const struct move *m, struct peer *target)
{
    struct members view = members_read(target, false);
    struct reshard *now = reshard_new(&view);
    bool all = true;
    for (uint32_t slot = m->first; slot < m->end; slot++)
        all &= now->from[slot] == view.self;
    reshard_free(now);
    members_free(&view);
    return all;
}

static enum cli_exit move_with_retries(const struct members *all, const struct move *m,
                                       const char *progress)
{
    struct peer *target = member_peer(m->to);
    for (uint32_t attempt = 1;; attempt++) {
        struct bytes why = BYTES_LIT("");
        enum outcome outcome = cli_interrupted ? CANCELLED : migrate(m, target, progress, &why);
        if (outcome == MOVED) return CLI_OK;
        cli_progress_end();
        if (outcome == CANCELLED) return cli_fail(CLI_FAILED, GO_ON, "the move was cancelled");
        if (target->failure != CLI_OK &&
            (attempt == ATTEMPTS || target->failure == CLI_AUTH || cli_interrupted))
            return peer_check(target);
        if (attempt == ATTEMPTS)
            return cli_fail(CLI_FAILED, GO_ON, "slots %u-%u stay at %s: %.*s", m->first, m->end - 1,
                            m->from->address, BYTES_ARG(why));
        cli_sleep(0.05 * (1u << attempt));
        target = primary_now(all, m->to);
        if (has_arrived(m, target)) return CLI_OK;
    }
}

enum cli_exit reshard_run(struct reshard *r)
{
    uint32_t total = count_moved(r), done = 0;
    double begin_s = cli_now_s();
    char progress[96];
    snprintf(progress, sizeof progress, "0 of %u slots", total);
    cli_catch_interrupt();
    for (struct move m = {0}; next_move(r, BATCH_SLOTS, &m);) {
        enum cli_exit code = move_with_retries(r->members, &m, progress);
        if (code != CLI_OK) return code;
        done += m.end - m.first;
        snprintf(progress, sizeof progress, "%u of %u slots, about %.0f s left", done, total,
                 (cli_now_s() - begin_s) / done * (total - done));
    }
    cli_progress_end();
    if (done > 0) fprintf(stderr, "%u slots moved in %.1f s.\n", done, cli_now_s() - begin_s);
    return CLI_OK;
}
