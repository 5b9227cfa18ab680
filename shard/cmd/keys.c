/* The commands for keys of any type: deleting, expiry, renaming, copying and OBJECT. */
#include <limits.h>

#include "shard/cmd/cmd.h"
#include "shard/cmd/store.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec.h"
#include "shard/exec/foreign.h"
#include "shard/exec/images.h"
#include "shard/exec/job.h"
#include "shard/exec/links.h"
#include "shard/exec/meter.h"
#include "shard/exec/rename.h"
#include "shard/exec/shard.h"
#include "shard/types/engine_value.h"
#include "shard/types/str.h"

/* ---- DEL UNLINK EXISTS TOUCH TYPE */

static void delete_open(struct exec *x, struct change *c)
{
    struct bytes name = c->key.name;
    exec_log(x, c, OP_DEL, &name, 1);
    exec_delete(x, c, NOTIFY_GENERIC, "del");
}

/* Runs DEL and UNLINK. They behave the same, because large values are always freed in the
 * background, in slices. */
static void run_del(struct exec *x)
{
    int64_t deleted = 0;
    if (x->argc > 2) exec_log_group_begin(x);
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 1);
    while (exec_keys_next(x, &keys)) {
        struct change c;
        exec_open_at(x, *keys.key, &c);
        if (c.e.record == NULL) continue;
        delete_open(x, &c);
        deleted++;
    }
    if (x->argc > 2) exec_log_group_end(x);
    reply_i64(x->reply, deleted);
}

static void run_exists(struct exec *x)
{
    int64_t found = 0;
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 1);
    while (exec_keys_next(x, &keys))
        found += exec_look_at(x, keys.key) != NULL;
    reply_i64(x->reply, found);
}

static void run_touch(struct exec *x)
{
    int64_t found = 0;
    /* CLIENT NO-TOUCH applies to every command but TOUCH. */
    x->access &= (uint8_t)~ACCESS_NO_TOUCH;
    struct exec_keys keys;
    exec_keys_begin(&keys, 1, 1);
    while (exec_keys_next(x, &keys))
        found += exec_read_at(x, keys.key) != NULL;
    reply_i64(x->reply, found);
}

static void run_type(struct exec *x)
{
    const struct record *r = exec_look(x, x->argv[1]);
    reply_status(x->reply, r == NULL ? "none" : value_type_name(record_type(r)));
}

/* ---- Expiry. */

enum expire_flag { EXPIRE_NX = 1 << 0, EXPIRE_XX = 1 << 1, EXPIRE_GT = 1 << 2, EXPIRE_LT = 1 << 3 };

static bool expire_options(struct exec *x, uint32_t *flags_out)
{
    static const char *const names[] = {"NX", "XX", "GT", "LT"};
    uint32_t flags = 0;
    for (uint32_t i = 3; i < x->argc; i++) {
        uint32_t k = 0;
        while (k < COUNT_OF(names) && !bytes_is(x->argv[i], names[k]))
            k++;
        if (k == COUNT_OF(names)) {
            reply_errorf(x->reply, "ERR Unsupported option %.*s", (int)x->argv[i].len,
                         (const char *)x->argv[i].data);
            return false;
        }
        flags |= 1u << k;
    }
    const char *error = NULL;
    if ((flags & EXPIRE_NX) && (flags & ~(uint32_t)EXPIRE_NX))
        error = "ERR NX and XX, GT or LT options at the same time are not compatible";
    else if ((flags & EXPIRE_GT) && (flags & EXPIRE_LT))
        error = "ERR GT and LT options at the same time are not compatible";
    if (error != NULL) reply_error(x->reply, error);
    *flags_out = flags;
    return error == NULL;
}

/* Parses the expiry time. Unlike SET … EX it accepts any time, and a negative one is in the
 * past. */
static bool expire_when(struct exec *x, int64_t unit_ms, bool absolute, int64_t *when_ms_out)
{
    int64_t when;
    if (!exec_arg_i64(x, 2, &when)) return false;
    if (!__builtin_mul_overflow(when, unit_ms, &when) &&
        !__builtin_add_overflow(when, absolute ? 0 : x->now_ms, &when)) {
        *when_ms_out = when;
        return true;
    }
    reply_errorf(x->reply, "ERR invalid expire time in '%s%s%s' command", unit_ms == 1 ? "p" : "",
                 "expire", absolute ? "at" : "");
    return false;
}

/* Checks NX, XX, GT and LT. A key without a TTL counts as expiring infinitely late. */
static bool expire_allowed(const struct record *r, uint32_t flags, int64_t when_ms)
{
    int64_t current_ms = record_expire_ms(r);
    bool has = current_ms != -1;
    if ((flags & EXPIRE_NX) && has) return false;
    if ((flags & EXPIRE_XX) && !has) return false;
    if ((flags & EXPIRE_GT) && (!has || when_ms <= current_ms)) return false;
    return !(flags & EXPIRE_LT) || !has || when_ms < current_ms;
}

/* If the value is sure to stay, history can note the old expiry instead of copying the value. */
static void open_for_expiry(struct exec *x, bool value_stays, struct change *c)
{
    engine_opener = value_stays ? x : NULL;
    exec_open(x, x->argv[1], c);
    engine_opener = NULL;
}

static void set_deadline(struct exec *x, struct change *c, int64_t when_ms)
{
    if (!record_try_set_expire(&c->e.record, when_ms)) {
        exec_reply_nomem(x);
        return;
    }
    if (!exec_commit(x, c, NOTIFY_GENERIC, "expire")) return;
    char text[NUM_I64_TEXT_MAX];
    struct bytes args[2] = {c->key.name, bytes_view(text, num_format_i64(text, when_ms))};
    exec_log(x, c, OP_PEXPIREAT, args, 2);
    reply_i64(x->reply, 1);
}

static void expire(struct exec *x, int64_t unit_ms, bool absolute)
{
    uint32_t flags;
    int64_t when_ms;
    if (!expire_options(x, &flags) || !expire_when(x, unit_ms, absolute, &when_ms)) return;
    struct change c;
    const struct record *r = flags != 0 ? images_peek(x) : NULL;
    open_for_expiry(
        x, when_ms > exec_passed_ms(x) || (r != NULL && !expire_allowed(r, flags, when_ms)), &c);
    if (c.e.record == NULL || !expire_allowed(c.e.record, flags, when_ms)) {
        reply_i64(x->reply, 0);
    } else if (when_ms <= exec_passed_ms(x)) {
        delete_open(x, &c);
        reply_i64(x->reply, 1);
    } else {
        set_deadline(x, &c, when_ms);
    }
}

static void run_expire(struct exec *x)
{
    expire(x, 1000, false);
}

static void run_expireat(struct exec *x)
{
    expire(x, 1000, true);
}

static void run_pexpire(struct exec *x)
{
    expire(x, 1, false);
}

static void run_pexpireat(struct exec *x)
{
    expire(x, 1, true);
}

static void reply_deadline(struct exec *x, bool in_ms, bool absolute)
{
    const struct record *r = exec_look(x, x->argv[1]);
    int64_t when_ms = r == NULL ? -2 : record_expire_ms(r);
    if (when_ms < 0) {
        reply_i64(x->reply, when_ms);
        return;
    }
    int64_t ms = absolute ? when_ms : when_ms - x->now_ms;
    if (ms < 0) ms = 0; /* With CLIENT IMPORT-SOURCE, expired keys are visible. */
    reply_i64(x->reply, in_ms ? ms : ms / 1000 + (ms % 1000 >= 500));
}

static void run_ttl(struct exec *x)
{
    reply_deadline(x, false, false);
}

static void run_pttl(struct exec *x)
{
    reply_deadline(x, true, false);
}

static void run_expiretime(struct exec *x)
{
    reply_deadline(x, false, true);
}

static void run_pexpiretime(struct exec *x)
{
    reply_deadline(x, true, true);
}

static void run_persist(struct exec *x)
{
    struct change c;
    open_for_expiry(x, true, &c);
    if (c.e.record == NULL || record_expire_ms(c.e.record) == -1) {
        reply_i64(x->reply, 0);
        return;
    }
    if (!record_try_set_expire(&c.e.record, -1)) {
        exec_reply_nomem(x);
        return;
    }
    if (!exec_commit(x, &c, NOTIFY_GENERIC, "persist")) return;
    exec_log_same(x, &c);
    reply_i64(x->reply, 1);
}

/* ---- RENAME moves the record to another key. Every step that can fail is done before the first
 * visible change, so a missing destination first gets an empty string as a placeholder. */

static bool hold_place(struct exec *x, struct change *to)
{
    struct record *r = str_try_new(to->key.name, bytes_view("", 0), -1);
    if (r == NULL) return false;
    to->e.record = r;
    if (db_commit(x->ks, &to->key, &to->e)) return true;
    record_free(r);
    return false;
}

/* Removes the open key without an event. Its record has been freed or moved. */
static void remove_open(struct exec *x, struct change *c)
{
    c->e.record = NULL;
    bool removed = db_commit(x->ks, &c->key, &c->e);
    exec_touch_removed(x, c);
    assert(removed); /* A removal cannot fail, because only inserts allocate. */
}

/* Replaces the record of `to`, which must exist. Returns false, with nothing changed, if memory
 * runs out. */
static bool move_record(struct exec *x, struct change *from, struct change *to)
{
    db_open(x->ks, &from->key, &from->e);
    struct record *r = from->e.record;
    if (!record_try_rename(&r, to->key.name)) return false;
    int64_t bytes = (int64_t)value_bytes(r);
    db_move_bytes(x->ks, &from->key, -bytes);
    remove_open(x, from);
    db_reopen(x->ks, &to->key, &to->e); /* The table has changed since the key was opened. */
    struct record *old = to->e.record;
    to->e.record = r;
    bool stored = exec_commit(x, to, NOTIFY_GENERIC, NULL);
    assert(stored);
    db_move_bytes(x->ks, &to->key, bytes);
    exec_free_replaced(x, to, old);
    return true;
}

/* Logs a DEL of the source and of a former destination, and then the value under its new key. */
static void log_renamed(struct exec *x, const struct change *from, const struct change *to,
                        bool replaced)
{
    exec_log_group_begin(x);
    if (from != NULL) exec_log(x, from, OP_DEL, &from->key.name, 1);
    if (replaced) exec_log(x, to, OP_DEL, &to->key.name, 1);
    exec_log_value(x, to);
    exec_log_group_end(x);
}

static size_t renamed_log_bytes(const struct exec *x, const struct record *r)
{
    return exec_value_log_bytes_as(r, x->argv[2]) + x->argv[1].len + x->argv[2].len + 64;
}

/* Reads the source, and the target if there is one, before either changes. Returns NULL after an
 * error reply. */
static const struct record *read_for_rename(struct exec *x, const struct record **target_out)
{
    struct db_key from = exec_key(x, x->argv[1]), to = exec_key(x, x->argv[2]);
    const struct record *source = exec_peek(x, &from);
    if (source == NULL)
        reply_error(x->reply, ERR_NO_KEY);
    else
        *target_out = exec_peek(x, &to);
    return source;
}

/* Stores a copy under another key, replacing its value. Returns false after an error reply, with
 * nothing changed. */
static bool put_copy(struct exec *x, const struct record *source, struct db_key key,
                     struct change *to, bool *replaced_out)
{
    exec_build_for(x, key.name);
    struct record *copy = value_try_copy(source, key.name);
    if (copy == NULL) {
        exec_reply_nomem(x);
        return false;
    }
    if (x->move == NULL)
        copy->flags &= (uint8_t)~RECORD_BLESSED; /* COPY protects no further key. */
    exec_open_at(x, key, to);                    /* `source` must not be read after this call. */
    struct record *old = to->e.record;
    to->e.record = copy;
    *replaced_out = old != NULL;
    if (!exec_commit(x, to, NOTIFY_GENERIC, NULL)) return false;
    /* The copy was allocated before its key was opened, so the commit did not count its bytes. Add
     * them to the slot here. */
    db_move_bytes(x->ks, &to->key, (int64_t)value_bytes(copy));
    if (old != NULL) exec_free_rebuilt(x, to, old);
    return true;
}

/* Renames between two shards. A record belongs to its shard's memory, so the other shard gets a
 * copy. */
static bool move_copy(struct exec *x, const struct record *source, struct change *from,
                      struct change *to, bool *replaces_out)
{
    if (!put_copy(x, source, exec_key(x, x->argv[2]), to, replaces_out)) return false;
    exec_open(x, x->argv[1], from);
    struct record *r = from->e.record;
    db_move_bytes(x->ks, &from->key, -(int64_t)value_bytes(r));
    remove_open(x, from);
    exec_free_record(x, r);
    return true;
}

/* Returns false after an error reply, with nothing changed. */
static bool move_here(struct exec *x, struct change *from, struct change *to, bool *replaces_out)
{
    exec_open(x, x->argv[2], to);
    *replaces_out = to->e.record != NULL;
    if (!*replaces_out && !hold_place(x, to)) {
        exec_reply_nomem(x);
        return false;
    }
    if (move_record(x, from, to)) return true;
    if (!*replaces_out) {
        record_free(to->e.record);
        remove_open(x, to);
    }
    exec_reply_nomem(x);
    return false;
}

/* Returns false after an error reply, with nothing changed. */
static bool rename_record(struct exec *x, const struct record *source, const struct record *target)
{
    enum value_type was = target == NULL ? VALUE_NONE : record_type(target);
    enum value_type now = record_type(source);
    struct change from = {.key = exec_key(x, x->argv[1])}, to = {.key = exec_key(x, x->argv[2])};
    bool by_names = rename_logs_names(x, source, &from.key, &to.key);
    size_t names_bytes = 3 * (from.key.name.len + to.key.name.len + 64);
    if (!exec_afford_key_of(x, source, to.key.name) ||
        !exec_reserve(x, by_names ? names_bytes : renamed_log_bytes(x, source)))
        return false;
    struct exec_move move = {.from = &from.key, .to = &to.key};
    bool replaces;
    x->move = &move;
    bool moved = exec_same_shard(x, &from.key, &to.key)
                     ? move_here(x, &from, &to, &replaces)
                     : move_copy(x, source, &from, &to, &replaces);
    x->move = NULL;
    if (!moved) return false;
    if (by_names)
        rename_log_names(x, &from, &to);
    else
        log_renamed(x, &from, &to, replaces);
    /* A copy that has created its key has raised this event already. */
    if (target != NULL || exec_same_shard(x, &from.key, &to.key))
        exec_notify(x, &to.key, NOTIFY_NEW, "new");
    exec_notify(x, &from.key, NOTIFY_GENERIC, "rename_from");
    exec_notify(x, &to.key, NOTIFY_GENERIC, "rename_to");
    exec_notify_replaced(x, &to.key, was, now);
    return true;
}

static bool affords_links(struct exec *x, const struct engine_value *v)
{
    struct bytes name;
    uint32_t links = 0;
    while (v->type->link(v, links, &name))
        links++;
    return store_fits_quota(x, links * x->argv[2].len, x->argv[2], NULL);
}

/* An engine's value may be linked with other keys, whose values store this key's name. The engine
 * can refuse the rename, and updates those links afterwards. */
static bool rename_to(struct exec *x, const struct record *source, const struct record *target)
{
    const struct engine_value *v = record_is_engine(source) ? engine_value_of(source) : NULL;
    const struct engine_type *linked =
        v != NULL && v->type->renamed != NULL && !x->replay ? v->type : NULL;
    const char *refusal = linked != NULL ? linked->may_rename(x, v, x->argv[1]) : NULL;
    if (refusal != NULL) reply_error(x->reply, refusal);
    if (refusal != NULL || (linked != NULL && !affords_links(x, v)) ||
        !rename_record(x, source, target))
        return false;
    if (linked != NULL) linked->renamed(x, x->argv[1], x->argv[2]);
    return true;
}

static void run_rename(struct exec *x)
{
    const struct record *target, *source = read_for_rename(x, &target);
    if (source != NULL && (source == target || rename_to(x, source, target))) reply_ok(x->reply);
}

static void run_renamenx(struct exec *x)
{
    const struct record *target, *source = read_for_rename(x, &target);
    if (source == NULL) return;
    if (target != NULL)
        reply_i64(x->reply, 0);
    else if (rename_to(x, source, target))
        reply_i64(x->reply, 1);
}

/* ---- COPY and MOVE */

static bool arg_database(struct exec *x, uint32_t i, uint8_t *db_out)
{
    int64_t db;
    if (!exec_arg_i64(x, i, &db)) return false;
    const char *error = NULL;
    if (db < INT_MIN || db > INT_MAX)
        error = "ERR value is out of range, value must between -2147483648 and 2147483647";
    else if (db < 0 || db >= x->databases)
        error = "ERR DB index is out of range";
    if (error != NULL) reply_error(x->reply, error);
    *db_out = (uint8_t)db;
    return error == NULL;
}

static bool copy_options(struct exec *x, uint8_t *db_out, bool *replace_out)
{
    *db_out = x->key.db;
    *replace_out = false;
    for (uint32_t i = 3; i < x->argc; i++) {
        if (bytes_is(x->argv[i], "REPLACE")) {
            *replace_out = true;
        } else if (bytes_is(x->argv[i], "DB") && i + 1 < x->argc) {
            if (!arg_database(x, ++i, db_out)) return false;
        } else {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

/* Removes a copy's links to other keys, if the command is from the log of a Redis, whose copies have
 * none, or if a cluster could not follow them from the copy's slot. A `from` of NULL asks for that. */
static void unlink_copy(struct exec *x, const struct change *copy)
{
    const struct record *r = copy->e.record;
    if (!record_is_engine(r) || engine_value_of(r)->type->renamed == NULL || x->replay) return;
    if (!exec_is_foreign(x) && links_reach(x, copy->key.name, x->argv[1]) != LINK_CROSSES_SLOTS)
        return;
    uint8_t db = x->key.db;
    x->key.db = copy->key.db;
    engine_value_of(r)->type->renamed(x, bytes_view(NULL, 0), copy->key.name);
    x->key.db = db;
}

static void copy_to(struct exec *x, const struct record *source, struct db_key key)
{
    enum value_type was = exec_peek_type(x, &key), now = record_type(source);
    if (!links_are_allowed(x, source, key.name) || !exec_afford_key_of(x, source, key.name) ||
        !store_fits_quota(x, value_bytes(source), key.name, &key) ||
        !exec_reserve(x, renamed_log_bytes(x, source)))
        return;
    struct change to;
    bool replaced;
    if (!put_copy(x, source, key, &to, &replaced)) return;
    /* A replaced key is reported as new, as if it had been deleted and created again. */
    if (replaced) exec_notify(x, &to.key, NOTIFY_NEW, "new");
    log_renamed(x, NULL, &to, replaced);
    exec_notify(x, &to.key, NOTIFY_GENERIC, "copy_to");
    exec_notify_replaced(x, &to.key, was, now);
    unlink_copy(x, &to);
    reply_i64(x->reply, 1);
}

static bool copies_in_slices(struct exec *x, const struct record *source, bool replace)
{
    const struct engine_type *type =
        record_is_engine(source) ? engine_value_of(source)->type : NULL;
    return type != NULL && type->begin_copy != NULL && type->begin_copy(x, source, replace);
}

static void run_copy(struct exec *x)
{
    uint8_t db;
    bool replace;
    if (exec_job_resumes(x) || !copy_options(x, &db, &replace)) return;
    if (db == x->key.db && bytes_equal(x->argv[1], x->argv[2])) {
        reply_error(x->reply, "ERR source and destination objects are the same");
        return;
    }
    struct db_key to = exec_key_db(x, x->argv[2], db);
    const struct record *source = exec_read(x, x->argv[1]);
    if (source == NULL || (exec_peek(x, &to) != NULL && !replace))
        reply_i64(x->reply, 0);
    else if (db != x->key.db || !copies_in_slices(x, source, replace))
        copy_to(x, source, to);
}

/* Moves the record itself to another database. Its slot and key stay the same. */
static void move_to(struct exec *x, struct change *from, struct change *to)
{
    struct record *r = from->e.record;
    int64_t bytes = (int64_t)value_bytes(r);
    to->e.record = r;
    if (!db_commit(x->ks, &to->key, &to->e)) {
        exec_reply_nomem(x);
        return;
    }
    struct exec_move move = {.from = &from->key, .to = &to->key};
    x->move = &move;
    bool stored = exec_commit(x, to, NOTIFY_GENERIC, NULL);
    /* This cannot fail: db_commit() above has stored the record. exec_commit() is called for its
     * notifications. */
    assert(stored);
    db_move_bytes(x->ks, &to->key, bytes);
    db_reopen(x->ks, &from->key, &from->e);
    db_move_bytes(x->ks, &from->key, -bytes);
    remove_open(x, from);
    x->move = NULL;
    /* Each effect of a transaction's draft must concern one key in one database. */
    if (x->shard->origin != NULL)
        log_renamed(x, from, to, false);
    else
        exec_log_same(x, from);
    exec_notify(x, &to->key, NOTIFY_NEW, "new");
    exec_notify(x, &from->key, NOTIFY_GENERIC, "move_from");
    exec_notify(x, &to->key, NOTIFY_GENERIC, "move_to");
    reply_i64(x->reply, 1);
}

static void run_move(struct exec *x)
{
    uint8_t db;
    if (!arg_database(x, 2, &db)) return;
    if (db == x->key.db) {
        reply_error(x->reply, "ERR source and destination objects are the same");
        return;
    }
    struct change from, to;
    exec_open(x, x->argv[1], &from);
    if (from.e.record == NULL) {
        reply_i64(x->reply, 0);
        return;
    }
    exec_open_at(x, exec_key_db(x, x->argv[1], db), &to);
    if (to.e.record != NULL)
        reply_i64(x->reply, 0);
    else
        move_to(x, &from, &to);
}

/* ---- OBJECT */

/* Returns NULL after a null reply. This lookup changes neither the key's access time nor the hit
 * counts. */
static const struct record *object_find(struct exec *x)
{
    struct db_key key = exec_key(x, x->argv[2]);
    const struct record *r = exec_peek(x, &key);
    if (r == NULL) reply_null(x->reply);
    return r;
}

static void run_object_encoding(struct exec *x)
{
    const struct record *r = object_find(x);
    if (r != NULL) reply_bulk_text(x->reply, value_encoding_name(r));
}

#define LFU_TAIL                                                                                   \
    " Please note that when switching between policies at runtime LRU and LFU data will take "     \
    "some time to adjust."

static void run_object_freq(struct exec *x)
{
    const struct record *r = object_find(x);
    if (r == NULL) return;
    if (db_stamps.mode == DB_STAMP_LFU)
        reply_i64(x->reply, db_frequency(r, x->now_ms));
    else
        reply_error(
            x->reply,
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked." LFU_TAIL);
}

/* Replies 0 under eviction policies that keep no access times. */
static void run_object_idletime(struct exec *x)
{
    const struct record *r = object_find(x);
    if (r == NULL) return;
    if (db_stamps.mode == DB_STAMP_LFU)
        reply_error(x->reply,
                    "ERR An LFU maxmemory policy is selected, idle time not tracked." LFU_TAIL);
    else
        reply_i64(x->reply, (int64_t)(db_idle_ms(r, x->now_ms) / 1000));
}

/* Returns true if Redis would share small integers, as it does unless each key needs its own access
 * time. Clients' tests expect OBJECT REFCOUNT to show a shared object then. */
static bool shares_integers(const struct exec *x)
{
    return db_stamps.mode == DB_STAMP_NONE ||
           atomic_load_explicit(&x->shard->shared->maxmemory, memory_order_relaxed) == 0;
}

static void run_object_refcount(struct exec *x)
{
    const struct record *r = object_find(x);
    int64_t v;
    if (r == NULL) return;
    bool shared = shares_integers(x) && record_encoding(r) == ENC_INT && str_get_int(r, &v) &&
                  v >= 0 && v < 10000;
    reply_i64(x->reply, shared ? INT32_MAX : 1);
}

static void run_object_tier(struct exec *x)
{
    const struct record *r = object_find(x);
    if (r != NULL) reply_bulk_text(x->reply, record_is_cold(r) ? "disk" : "memory");
}

/* ---- Command specs. */

#define ONE_KEY .keys = {1, 1, 1}, .spread = SPREAD_KEY
#define ALL_KEYS .keys = {1, -1, 1}, .spread = SPREAD_SUM
#define TWO_KEYS .keys = {1, 2, 1}, .spread = SPREAD_KEY, .key_specs_count = 2
#define OBJECT_KEY .keys = {2, 2, 1}, .spread = SPREAD_KEY, .key_flags = KEY_RO
#define SUM_TIPS "request_policy:multi_shard response_policy:agg_sum"
#define EXPIRE_HISTORY "7.0.0:Added options: `NX`, `XX`, `GT` and `LT`."
#define FROM_KEY(how) {.flags = (how), .begin_index = 1, .step = 1}
#define TO_KEY(how) {.flags = (how), .begin_index = 2, .step = 1}

static const struct cmd_key_spec copy_keys[] = {FROM_KEY(KEY_RO | KEY_ACCESS),
                                                TO_KEY(KEY_OW | KEY_UPDATE)};
static const struct cmd_key_spec rename_keys[] = {FROM_KEY(KEY_RW | KEY_ACCESS | KEY_DELETE),
                                                  TO_KEY(KEY_OW | KEY_UPDATE)};
static const struct cmd_key_spec renamenx_keys[] = {FROM_KEY(KEY_RW | KEY_ACCESS | KEY_DELETE),
                                                    TO_KEY(KEY_OW | KEY_INSERT)};

// clang-format off
static const struct cmd_spec object_rows[] = {
    {.name = "ENCODING", .run = run_object_encoding, .arity = 3, .flags = CMD_READONLY, .acl = ACL_KEYSPACE, OBJECT_KEY,
     .group = "generic", .since = "2.2.3", .complexity = "O(1)", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns how the value of a key is represented in memory.", .syntax = "key"},
    {.name = "FREQ", .run = run_object_freq, .arity = 3, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, OBJECT_KEY,
     .group = "generic", .since = "4.0.0", .complexity = "O(1)", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns how often a key was used lately, on a logarithmic scale.", .syntax = "key"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .acl = ACL_KEYSPACE, .spread = SPREAD_CONN,
     .group = "generic", .since = "6.2.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .summary = "Tells what the subcommands of OBJECT do.", .syntax = ""},
    {.name = "IDLETIME", .run = run_object_idletime, .arity = 3, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, OBJECT_KEY,
     .group = "generic", .since = "2.2.3", .complexity = "O(1)", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns the seconds since a key was last used.", .syntax = "key"},
    {.name = "REFCOUNT", .run = run_object_refcount, .arity = 3, .flags = CMD_READONLY, .acl = ACL_KEYSPACE, OBJECT_KEY,
     .group = "generic", .since = "2.2.3", .complexity = "O(1)", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns the number of references to the value of a key.", .syntax = "key"},
    {.name = "TIER", .run = run_object_tier, .arity = 3, .flags = CMD_NO_VALUE | CMD_READONLY, .acl = ACL_KEYSPACE, OBJECT_KEY,
     .group = "generic", .since = "1.0.0", .complexity = "O(1)", .tips = "nondeterministic_output", .preset = PRESET_DATA,
     .summary = "Returns whether the value of a key is in memory or on disk.", .syntax = "key"},
};

static const struct cmd_spec rows[] = {
    {.name = "COPY", .run = run_copy, .arity = -3, .flags = CMD_WRITE | CMD_LINKED | CMD_DENYOOM | CMD_SELDOM_JOB, .acl = ACL_KEYSPACE, .keys = {1, 2, 1}, .spread = SPREAD_JOB,
     .key_specs = copy_keys, .key_specs_count = 2,
     .group = "generic", .since = "6.2.0", .complexity = "O(N), N the number of elements of the value; O(1) for strings", .preset = PRESET_DATA, .traits = TRAIT_DB_OPTION,
     .summary = "Copies the value of a key to another key.", .syntax = "source destination [DB destination-db] [REPLACE]"},
    {.name = "DEL", .run = run_del, .arity = -2, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_SHRINKS, .acl = ACL_KEYSPACE, ALL_KEYS, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .key_flags = KEY_RM | KEY_DELETE, .group = "generic", .since = "1.0.0", .complexity = "O(N), N the number of keys; values are freed in slices",
     .summary = "Deletes keys.", .syntax = "key [key ...]", .tips = SUM_TIPS},
    {.name = "EXISTS", .run = run_exists, .arity = -2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ALL_KEYS,
     .key_flags = KEY_RO, .group = "generic", .since = "1.0.0", .complexity = "O(N), N the number of keys", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Counts those of the keys that exist; a key named twice counts twice.", .syntax = "key [key ...]", .tips = SUM_TIPS,
     .history = "3.0.3:Accepts multiple `key` arguments."},
    {.name = "EXPIRE", .run = run_expire, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "generic", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .copy = COPIES_NOTHING, .traits = TRAIT_FROM_NOW,
     .summary = "Sets the TTL of a key in seconds.", .syntax = "key seconds [NX | XX | GT | LT]", .history = EXPIRE_HISTORY},
    {.name = "EXPIREAT", .run = run_expireat, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "generic", .since = "1.2.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .copy = COPIES_NOTHING,
     .summary = "Sets the Unix time in seconds at which a key expires.", .syntax = "key unix-time-seconds [NX | XX | GT | LT]", .history = EXPIRE_HISTORY},
    {.name = "EXPIRETIME", .run = run_expiretime, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RO | KEY_ACCESS, .group = "generic", .since = "7.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Returns the Unix time in seconds at which a key expires.", .syntax = "key"},
    {.name = "MOVE", .run = run_move, .arity = 3, .flags = CMD_WRITE | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY, .opcode = OP_MOVE,
     .key_flags = KEY_RW | KEY_ACCESS | KEY_UPDATE, .group = "generic", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .txn = IN_TXN_REFUSED, .temporal = HISTORY_GROWS, .traits = TRAIT_DB_ARGUMENT,
     .summary = "Moves a key to another database unless it exists there.", .syntax = "key db"},
    {.name = "OBJECT", .arity = -2, .group = "generic", .since = "2.2.3", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .subs = object_rows, .subs_count = COUNT_OF(object_rows), .summary = "Container of commands that look inside a key.", .syntax = ""},
    {.name = "PERSIST", .run = run_persist, .traits = TRAIT_RUNS_WHEN_FULL, .arity = 2, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY, .opcode = OP_PERSIST,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "generic", .since = "2.2.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .summary = "Takes the expiration of a key away.", .syntax = "key"},
    {.name = "PEXPIRE", .run = run_pexpire, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "generic", .since = "2.6.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .copy = COPIES_NOTHING, .traits = TRAIT_FROM_NOW,
     .summary = "Sets the TTL of a key in milliseconds.", .syntax = "key milliseconds [NX | XX | GT | LT]", .history = EXPIRE_HISTORY},
    {.name = "PEXPIREAT", .run = run_pexpireat, .arity = -3, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RW | KEY_UPDATE, .group = "generic", .since = "2.6.0", .complexity = "O(1)", .preset = PRESET_DATA, .temporal = HISTORY_GROWS, .copy = COPIES_NOTHING,
     .summary = "Sets the Unix time in milliseconds at which a key expires.", .syntax = "key unix-time-milliseconds [NX | XX | GT | LT]", .history = EXPIRE_HISTORY},
    {.name = "PEXPIRETIME", .run = run_pexpiretime, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RO | KEY_ACCESS, .group = "generic", .since = "7.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Returns the Unix time in milliseconds at which a key expires.", .syntax = "key"},
    {.name = "PTTL", .run = run_pttl, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY, .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .key_flags = KEY_RO | KEY_ACCESS, .group = "generic", .since = "2.6.0", .complexity = "O(1)", .tips = "nondeterministic_output",
     .summary = "Returns the milliseconds until a key expires.", .syntax = "key", .history = "2.8.0:Added the -2 reply."},
    {.name = "RENAME", .run = run_rename, .arity = 3, .flags = CMD_WRITE | CMD_LINKED, .acl = ACL_KEYSPACE, TWO_KEYS, .key_specs = rename_keys,
     .group = "generic", .since = "1.0.0", .complexity = "O(1); O(N) between shards, with history or with change capture, N the size of the value", .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .summary = "Renames a key, replacing what was under the new name.", .syntax = "key newkey"},
    {.name = "RENAMENX", .run = run_renamenx, .arity = 3, .flags = CMD_WRITE | CMD_LINKED | CMD_FAST, .acl = ACL_KEYSPACE, TWO_KEYS, .key_specs = renamenx_keys,
     .group = "generic", .since = "1.0.0", .complexity = "O(1); O(N) between shards, with history or with change capture, N the size of the value", .preset = PRESET_DATA, .temporal = HISTORY_GROWS,
     .summary = "Renames a key unless the new name exists.", .syntax = "key newkey",
     .history = "3.2.0:The command no longer returns an error when source and destination names are the same."},
    {.name = "TOUCH", .run = run_touch, .arity = -2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ALL_KEYS,
     .key_flags = KEY_RO, .group = "generic", .since = "3.2.1", .complexity = "O(N), N the number of keys", .preset = PRESET_DATA,
     .summary = "Marks keys as used now and counts those that exist.", .syntax = "key [key ...]", .tips = SUM_TIPS},
    {.name = "TTL", .run = run_ttl, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY, .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .key_flags = KEY_RO | KEY_ACCESS, .group = "generic", .since = "1.0.0", .complexity = "O(1)", .tips = "nondeterministic_output",
     .summary = "Returns the seconds until a key expires.", .syntax = "key", .history = "2.8.0:Added the -2 reply."},
    {.name = "TYPE", .run = run_type, .arity = 2, .flags = CMD_NO_VALUE | CMD_READONLY | CMD_FAST, .acl = ACL_KEYSPACE, ONE_KEY,
     .key_flags = KEY_RO, .group = "generic", .since = "1.0.0", .complexity = "O(1)", .preset = PRESET_DATA, .copy = COPIES_NOTHING,
     .summary = "Returns the type of the value of a key.", .syntax = "key"},
    {.name = "UNLINK", .run = run_del, .arity = -2, .flags = CMD_NO_VALUE | CMD_WRITE | CMD_FAST | CMD_SHRINKS, .acl = ACL_KEYSPACE, ALL_KEYS, .preset = PRESET_DATA, .temporal = HISTORY_RECORDED, .copy = COPIES_NOTHING,
     .key_flags = KEY_RM | KEY_DELETE, .group = "generic", .since = "4.0.0", .complexity = "O(N), N the number of keys; values are freed in slices",
     .summary = "Deletes keys; here the same as DEL.", .syntax = "key [key ...]", .tips = SUM_TIPS},
};
// clang-format on

const struct cmd_table keys_cmds = {.rows = rows, .count = COUNT_OF(rows)};
