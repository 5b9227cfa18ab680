#include "shard/cmd/store.h"

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/scope.h"
#include "shard/types/cold.h"

#define UNCHECKED_BYTES (256u << 10)
#define UNCHECKED_BYTES_MIN (4u << 10)
#define SLACK_BYTES (1u << 20)

bool (*store_has_room)(const struct shard *s, struct bytes scope, int64_t bytes);
bool (*store_takes_value)(struct exec *x, const struct record *r, const struct db_key *key);

static bool has_room(struct exec *x, uint64_t bytes, struct bytes key,
                     const struct db_key *replaced)
{
    const struct record *old = replaced != NULL ? exec_peek(x, replaced) : NULL;
    int64_t growth = (int64_t)bytes - (old != NULL ? (int64_t)value_stored_bytes(old) : 0);
    return growth <= 0 || store_has_room == NULL || store_has_room(x->shard, scope_of(key), growth);
}

/* Hundreds of workspaces can each exceed their quota once, until that has used up what maxmemory leaves out. */
uint64_t store_unchecked_bytes(void)
{
    int64_t max = (int64_t)memory_budget.maxmemory;
    return max > 0 && memory_budget.keys_excess > max / 16 ? UNCHECKED_BYTES_MIN : UNCHECKED_BYTES;
}

bool store_fits_quota(struct exec *x, uint64_t bytes, struct bytes key,
                      const struct db_key *replaced)
{
    if (likely(!(x->access & ACCESS_SCOPED) || bytes <= store_unchecked_bytes())) return true;
    uint64_t quota = account_quota(work_memory_for(key).tenant);
    if (quota == 0) return true;
    bool is_alone = bytes > quota + SLACK_BYTES;
    if (!is_alone && has_room(x, bytes, key, replaced)) return true;
    reply_errorf(x->reply,
                 "ERR workspace quota of %llu bytes exceeded %s. Ask for less at once, or "
                 "have it raised with WS QUOTA id BYTES n",
                 (unsigned long long)quota,
                 is_alone ? "by this command alone" : "by far with this result");
    return false;
}

bool store_fits_value(struct exec *x, const struct record *r, const struct db_key *key)
{
    return store_fits_quota(x, value_bytes(r), key->name, key) &&
           (!(x->access & ACCESS_SCOPED) || store_takes_value == NULL ||
            store_takes_value(x, r, key));
}

void store_nothing(struct exec *x, struct bytes key)
{
    struct change to;
    exec_open(x, key, &to);
    if (to.e.record != NULL) {
        exec_log(x, &to, OP_DEL, &to.key.name, 1);
        exec_delete(x, &to, NOTIFY_GENERIC, "del");
    }
    reply_i64(x->reply, 0);
}

static void replace(struct exec *x, struct bytes key, struct record *fresh, enum notify_class cls,
                    const char *event)
{
    int64_t len = (int64_t)value_len(fresh);
    struct db_key to = exec_key(x, key);
    enum value_type was = exec_peek_type(x, &to);
    /* Reserve WAL space for the value, for a DEL of the destination, and for another DEL in case
     * the destination has expired. */
    if (!store_fits_value(x, fresh, &to) ||
        !exec_reserve(x, exec_value_log_bytes(fresh) + 2 * key.len + 64)) {
        exec_free_record(x, fresh);
        return;
    }
    /* From here on the sources must not be read, because one of them may be the destination, which
     * is replaced. */
    exec_notify_replaced(x, &to, was, record_type(fresh));
    if (exec_put_value(x, to, fresh, cls, event)) reply_i64(x->reply, len);
}

void store_result(struct exec *x, struct bytes key, struct record *fresh, enum notify_class cls,
                  const char *event)
{
    if (fresh == NULL) {
        exec_reply_nomem(x);
    } else if (value_len(fresh) == 0) {
        record_free(fresh);
        store_nothing(x, key);
    } else {
        replace(x, key, fresh, cls, event);
    }
}
