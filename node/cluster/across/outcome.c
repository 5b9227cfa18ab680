/* node/cluster/across/outcome.c: finds out how a commit has ended whose home was lost during the decision.
 * The prepared parts learn that from the home's successor in any case. Their nodes remember it for a
 * while, and the coordinator asks them with @OUTCOME. Any worker may use the table. */
#include "node/cluster/across/across_priv.h"

#define POLL_MS 10u
static_assert(COMMIT_COMMITTED == 1 && COMMIT_ABORTED == 2, "these are the replies of @OUTCOME");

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
    assert_slow(memcmp(&entry_of(id)->id, &id, sizeof id) != 0 || entry_of(id)->outcome == outcome);
    *entry_of(id) = (struct remembered){id, outcome};
    (void)pthread_mutex_unlock(&table_lock);
}

static void run_outcome(struct call *c)
{
    struct commit_id id = {0};
    (void)READ_AS(id, c->argv[1]);
    (void)pthread_mutex_lock(&table_lock);
    struct remembered found = *entry_of(id);
    (void)pthread_mutex_unlock(&table_lock);
    reply_i64(c->reply, memcmp(&found.id, &id, sizeof id) == 0 ? found.outcome : COMMIT_UNKNOWN);
}

struct cmd_spec outcome__command;

void outcome__init(void)
{
    outcome__command = peer__derive("hello", "@OUTCOME", 2, run_outcome);
}

/* The prepared part may have a new primary too, so the request goes to its slot. */
enum commit_outcome outcome__find(struct attempt *a, struct member *prepared)
{
    const struct bytes argv[] = {BYTES_LIT("@OUTCOME"), bytes_view(&a->id, sizeof a->id)};
    for (uint64_t until_ms = attempt__now_ms(a) + ACROSS_PATIENCE_MS;
         attempt__now_ms(a) < until_ms;) {
        attempt__sleep(a, POLL_MS);
        if (a->conn == NULL) break;
        attempt__ask(a, prepared->slot, argv, COUNT_OF(argv), &prepared->reply);
        if (bytes_equal(buf_bytes(&prepared->reply), BYTES_LIT(":1\r\n"))) return COMMIT_COMMITTED;
        if (bytes_equal(buf_bytes(&prepared->reply), BYTES_LIT(":2\r\n"))) return COMMIT_ABORTED;
    }
    return COMMIT_UNKNOWN;
}
