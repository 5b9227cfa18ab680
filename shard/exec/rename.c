/* Logs a RENAME as its two key names, without the value (rename.h). During recovery, shard threads
 * hand values to each other through a list under a mutex. */
#include "shard/exec/rename.h"

#include <pthread.h>

#include "shard/exec/log_value.h"
#include "shard/exec/replay.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"
#include "shard/journal/record.h"

/* RENAME of a smaller value logs the whole value. That costs about as much as the command, and
 * every reader of the WAL understands it. */
#define BY_NAMES_BYTES_MIN 4096u

struct rename_host rename_host;
_Thread_local bool rename_is_drafted;

/* ---- Logging a RENAME by its two names */

bool rename_logs_names(const struct exec *x, const struct record *r, const struct db_key *from,
                       const struct db_key *to)
{
    if (rename_is_drafted) return true;
    return rename_host.may_log_names != NULL && value_bytes(r) >= BY_NAMES_BYTES_MIN &&
           exec_same_shard(x, from, to) && rename_host.may_log_names(x->shard, from, to);
}

void rename_log_names(struct exec *x, const struct change *from, const struct change *to)
{
    const struct bytes names[] = {from->key.name, to->key.name, from->key.name};
    exec_log_group_begin(x);
    if (rename_is_drafted) exec_log(x, to, OP_DEL, names + 1, 1);
    exec_log(x, from, OP_RENAME, names, 2);
    if (to->key.slot != from->key.slot && !rename_is_drafted)
        exec_log(x, to, OP_RENAMED, names + 1, 2);
    /* The mark may be that of a replaced key, which drafts, replicas and recovery delete first. */
    if (to->e.record->flags & RECORD_BLESSED)
        exec_log(x, to, OP_BLESS, (struct bytes[]){to->key.name, BYTES_LIT("SET")}, 2);
    exec_log_group_end(x);
}

/* ---- Replaying a RENAME whose keys are now on two shards */

/* A value in transit between shards, as the WAL records that build it. Each record is its opcode
 * and argument count (u32), then the arguments after the key, each preceded by its length
 * (size_t). */
struct parcel {
    struct parcel *next;
    struct shard_tap tap;
    struct buf records;
    uint32_t from, to;
};
/* Values in transit between shards, oldest first, because both shards replay their renames in the
 * same order. */
static struct parcel *parcels;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool handed_over;

static void pack_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                        const struct bytes *args, uint32_t argc)
{
    struct buf *records = &container_of(t, struct parcel, tap)->records;
    const uint32_t counts[] = {head->opcode, argc};
    (void)joined;
    assert(head->engine == 0 && argc > 0);
    buf_add(records, counts, sizeof counts);
    for (uint32_t i = 1; i < argc; i++) {
        buf_add(records, &args[i].len, sizeof args[i].len);
        buf_add_bytes(records, args[i]);
    }
}

static bool delete_key(struct shard *s, struct journal_record u)
{
    u.opcode = OP_DEL;
    u.argc = 1;
    return shard_run_record(s, u);
}

static const char *give(struct shard *s, const struct journal_record *u, uint32_t to)
{
    struct db_key key = db_key(u->db, u->args[0]);
    const struct record *r = db_find(s->ks, &key);
    if (r == NULL) return "a RENAME of a key that is not there";
    struct parcel *p = mem_alloc(MEM_EXEC, sizeof *p), **link = &parcels;
    *p = (struct parcel){
        .tap.record = pack_record, .records.tag = MEM_EXEC, .from = s->index, .to = to};
    struct arena_mark mark = arena_mark(&s->scratch);
    struct value_pieces pieces = {.begun = false};
    while (shard_save_piece(s, &p->tap, key.db, key.slot, r, &pieces))
        continue;
    arena_rewind(&s->scratch, mark);
    bool deleted = delete_key(s, *u);
    (void)pthread_mutex_lock(&lock);
    while (*link != NULL)
        link = &(*link)->next;
    *link = p;
    (void)pthread_mutex_unlock(&lock);
    handed_over = true;
    return deleted ? NULL : "a renamed key that cannot be deleted";
}

static struct parcel *take_parcel(uint32_t from, uint32_t to)
{
    (void)pthread_mutex_lock(&lock);
    struct parcel **link = &parcels;
    while (*link != NULL && ((*link)->from != from || (*link)->to != to))
        link = &(*link)->next;
    struct parcel *p = *link;
    if (p != NULL) *link = p->next;
    (void)pthread_mutex_unlock(&lock);
    return p;
}

/* Replays the packed record at *at for the key of `u`, and advances *at. */
static bool unpack_record(struct shard *s, struct journal_record u, const uint8_t **at)
{
    uint32_t counts[2];
    memcpy(counts, *at, sizeof counts);
    *at += sizeof counts;
    struct arena_mark mark = arena_mark(&s->scratch);
    struct bytes *args = arena_alloc(&s->scratch, counts[1] * sizeof *args);
    args[0] = u.args[0];
    for (uint32_t i = 1; i < counts[1]; i++) {
        memcpy(&args[i].len, *at, sizeof args[i].len);
        args[i].data = *at + sizeof args[i].len;
        *at = args[i].data + args[i].len;
    }
    u.opcode = counts[0];
    u.args = args;
    u.argc = counts[1];
    bool ok = shard_run_record(s, u);
    arena_rewind(&s->scratch, mark);
    return ok;
}

static const char *receive(struct shard *s, const struct journal_record *u, uint32_t from)
{
    struct parcel *p;
    while ((p = take_parcel(from, s->index)) == NULL)
        if (rename_host.wait == NULL || !rename_host.wait(s))
            return "the shard that has the value of a renamed key has stopped";
    bool ok = delete_key(s, *u);
    for (const uint8_t *at = p->records.data; ok && at < p->records.data + p->records.len;)
        ok = unpack_record(s, *u, &at);
    buf_free(&p->records);
    mem_free(MEM_EXEC, p, sizeof *p);
    return ok ? NULL : "the value of a renamed key cannot be built";
}

bool rename__replay(struct shard *s, const struct journal_record *u, const char **bad_out)
{
    assert(u->opcode == OP_RENAME || u->opcode == OP_RENAMED);
    *bad_out = u->argc == 2 ? NULL : "a RENAME without two names";
    if (*bad_out != NULL) return true;
    uint32_t other = slot_shard(slot_of_key(u->args[1]), s->count);
    if (other == s->index) return u->opcode == OP_RENAMED;
    *bad_out = u->opcode == OP_RENAME ? give(s, u, other) : receive(s, u, other);
    return true;
}

bool rename_was_handed_over(void)
{
    return handed_over;
}
