/* node/across/outcome.c: finds out how a commit has ended whose home was lost during the decision.
 * The prepared parts learn that from the home's successor in any case. Their nodes remember it for a
 * while, and the coordinator asks them with @OUTCOME. Any worker may use the table. */
#include "node/across/across_priv.h"

#define POLL_MS 10u

static struct remembered {
    struct commit_id id;
    enum commit_outcome outcome;
} table[4096];
static pthread_mutex_t table_lock = PTHREAD_MUTEX_INITIALIZER;

static struct remembered *entry_of(struct commit_id id)
{
    return &table[(id.origin + id.serial) % COUNT_OF(table)];
}

void outcome__remember(struct commit_id id, enum commit_outcome outcome)
{
    (void)pthread_mutex_lock(&table_lock);
    *entry_of(id) = (struct remembered){id, outcome};
    (void)pthread_mutex_unlock(&table_lock);
}

void outcome__answer(struct conn *c, struct bytes id_bytes)
{
    struct commit_id id = {0};
    size_t start;
    if (id_bytes.len == sizeof id) memcpy(&id, id_bytes.data, sizeof id);
    (void)pthread_mutex_lock(&table_lock);
    struct remembered found = *entry_of(id);
    (void)pthread_mutex_unlock(&table_lock);
    struct reply reply = conn__reply_begin(c, &start);
    reply_i64(&reply, memcmp(&found.id, &id, sizeof id) == 0 ? found.outcome : COMMIT_UNKNOWN);
    conn_reply_end(c, &reply, start);
}

/* The prepared part may have a new primary too, so the request goes to its slot. */
static enum commit_outcome ask(struct attempt *a, struct member *m)
{
    const struct bytes argv[] = {BYTES_LIT("@OUTCOME"), bytes_view(&a->id, sizeof a->id)};
    struct proxy_job *j = job__new(a->conn, 0, NULL);
    int64_t outcome = COMMIT_UNKNOWN;
    fragment__add_command(job__add(j, m->slot), argv, COUNT_OF(argv));
    attempt__await(a, j, &m);
    if (proxy__begins(buf_bytes(&m->reply), ":"))
        (void)dispatch_wire_head(buf_bytes(&m->reply), &outcome);
    return outcome == COMMIT_COMMITTED || outcome == COMMIT_ABORTED ? (enum commit_outcome)outcome
                                                                    : COMMIT_UNKNOWN;
}

enum commit_outcome outcome__find(struct attempt *a, struct member *prepared)
{
    uint64_t until_ms = attempt__now_ms(a) + ACROSS_PATIENCE_MS;
    enum commit_outcome outcome = COMMIT_UNKNOWN;
    while (outcome == COMMIT_UNKNOWN && attempt__now_ms(a) < until_ms && a->conn != NULL) {
        attempt__sleep(a, POLL_MS);
        if (a->conn == NULL) break;
        outcome = ask(a, prepared);
    }
    return outcome;
}
