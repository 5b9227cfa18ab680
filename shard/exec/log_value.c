/* Logs a whole value as ordinary effects, for RENAME, COPY, RESTORE and checkpoints. A value of
 * any size becomes a series of small WAL records. It runs on the thread that holds the shard. */
#include "shard/exec/log_value.h"

#include "shard/exec/engine_key.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"
#include "shard/exec/timed_kind.h"
#include "shard/types/str.h"
#include "shard/types/value.h"

#define CHUNK_ARGS 128u
#define CHUNK_BYTES (64u << 10)
#define STRING_PIECE_BYTES (256u << 10)
#define KEY_BYTES_PER_ARG 8u
#define SKIPS_PER_ARG 4u

/* Each record repeats the key, so the records of a long key are larger than `usual`. */
static size_t piece_size(size_t usual, size_t for_key)
{
    return for_key > usual ? for_key : usual;
}

/* The arguments collected for one WAL record. Numbers are formatted into scratch memory. */
struct chunk {
    struct exec *x;
    const struct change *c;
    enum opcode op;
    struct bytes *args; /* Room for args_max + 3. */
    uint32_t argc, args_max;
    size_t bytes, bytes_max;
    struct arena_mark mark; /* Scratch memory is rewound to this mark after each record. */
};

static void chunk_flush(struct chunk *k)
{
    if (k->argc > 1) exec_log(k->x, k->c, k->op, k->args, k->argc);
    arena_rewind(k->x->scratch, k->mark);
    k->argc = 1;
    k->bytes = 0;
}

static void chunk_add(struct chunk *k, struct bytes v, bool copy)
{
    if (copy) {
        uint8_t *own = arena_alloc(k->x->scratch, v.len + 1);
        memcpy(own, v.data, v.len);
        v.data = own;
    }
    k->args[k->argc++] = v;
    k->bytes += v.len;
}

static bool chunk_full(const struct chunk *k)
{
    return k->argc >= k->args_max || k->bytes >= k->bytes_max;
}

/* True if v is a packed integer formatted into tmp, which the next element overwrites. */
static bool in_tmp(struct bytes v, const char *tmp)
{
    return (const char *)v.data >= tmp && (const char *)v.data < tmp + NUM_I64_TEXT_MAX;
}

/* Logs a large string from its end to its start. On replay the first piece allocates the full
 * length, so each byte is copied once. */
static bool log_string(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    char tmp[NUM_I64_TEXT_MAX], offset[NUM_I64_TEXT_MAX];
    struct bytes v = str_view(r, tmp);
    size_t piece = piece_size(STRING_PIECE_BYTES, k->args[0].len);
    if (!p->begun && v.len <= piece) {
        chunk_add(k, v, in_tmp(v, tmp));
        return false;
    }
    if (!p->begun) p->at.string = v.len;
    size_t at = (p->at.string - 1) / piece * piece;
    k->op = OP_SETRANGE;
    chunk_add(k, bytes_view(offset, num_format_i64(offset, (int64_t)at)), true);
    chunk_add(k, bytes_view(v.data + at, p->at.string - at), false);
    p->at.string = at;
    return at > 0;
}

static bool log_list(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v;
    if (!p->begun && !list_iter_start(r, 0, 1, &p->at.list)) return false;
    while (!chunk_full(k)) {
        if (!list_iter_next(&p->at.list, tmp, &v)) return false;
        chunk_add(k, v, in_tmp(v, tmp));
    }
    return true;
}

static bool log_set(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes v;
    if (!p->begun) set_iter_start(r, &p->at.set);
    while (!chunk_full(k)) {
        if (!set_iter_next(&p->at.set, tmp, &v)) return false;
        chunk_add(k, v, in_tmp(v, tmp));
    }
    return true;
}

/* A field of a full hash moves when it gets a time. If all got theirs at the end, a replay would
 * leave as many holes as the hash has fields, so those that expire are left to log_times(). */
static bool log_hash(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    char tmp_f[NUM_I64_TEXT_MAX], tmp_v[NUM_I64_TEXT_MAX];
    struct bytes f, v;
    uint64_t later = record_is_full(r) ? hash_times(r) : 0;
    if (unlikely(later > 0) && later == hash_len(r)) return false;
    if (!p->begun) hash_iter_start(r, &p->at.hash);
    for (uint32_t skipped = 0; !chunk_full(k) && skipped < k->args_max * SKIPS_PER_ARG;) {
        if (!hash_iter_next(&p->at.hash, tmp_f, tmp_v, &f, &v)) return false;
        if (unlikely(later > 0) && hash_time(r, f) >= 0) {
            skipped++;
            continue;
        }
        chunk_add(k, f, in_tmp(f, tmp_f));
        chunk_add(k, v, in_tmp(v, tmp_v));
    }
    return true;
}

static void log_expiring_values(struct chunk *k, const struct record *r, struct value_times *t)
{
    char tmp[NUM_I64_TEXT_MAX];
    struct bytes f, v;
    int64_t time_ms;
    k->op = OP_HSET;
    for (; !chunk_full(k) && hash_times_next(&t->values, &f, &time_ms); t->ahead++) {
        bool is_found = hash_get(r, f, tmp, &v);
        assert(is_found);
        chunk_add(k, f, false);
        chunk_add(k, v, false);
    }
    chunk_flush(k);
}

/* Logs the next fields or members that share one expiry time, as one WAL record. */
static bool log_times(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    const struct timed_kind *kind = timed_kind_of(record_type(r));
    struct value_times *t = &p->at.times;
    char when[NUM_I64_TEXT_MAX], many[NUM_I64_TEXT_MAX];
    if (!p->in_times) {
        timed_start(r, &t->it);
        t->values = t->it;
        t->ahead = record_type(r) == VALUE_HASH && record_is_full(r) ? 0 : timed_count(r);
        t->more = hash_times_next(&t->it, &t->field, &t->time_ms);
        p->in_times = true;
    }
    if (!t->more) return false;
    if (t->ahead == 0) log_expiring_values(k, r, t);
    int64_t time_ms = t->time_ms;
    k->op = kind->expire_op;
    k->argc = 4;
    for (; t->ahead > 0 && t->time_ms == time_ms && !chunk_full(k); t->ahead--) {
        chunk_add(k, t->field, in_tmp(t->field, t->it.tmp));
        t->more = hash_times_next(&t->it, &t->field, &t->time_ms);
    }
    k->args[1] = bytes_view(when, num_format_i64(when, time_ms));
    k->args[2] = bytes_of(kind->list_word);
    k->args[3] = bytes_view(many, num_format_u64(many, k->argc - 4));
    chunk_flush(k);
    return t->more;
}

static bool log_hash_or_set(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    if (!p->in_times) {
        k->op = record_type(r) == VALUE_SET ? OP_SADD : OP_HSET;
        if ((k->op == OP_SADD ? log_set : log_hash)(k, r, p)) return true;
        chunk_flush(k);
    }
    return timed_count(r) > 0 && log_times(k, r, p);
}

static bool log_zset(struct chunk *k, const struct record *r, struct value_pieces *p)
{
    char tmp[NUM_I64_TEXT_MAX], score_text[NUM_DOUBLE_TEXT_MAX];
    struct bytes v;
    double score;
    if (!p->begun) zset_iter_start(r, 0, 1, &p->at.zset);
    while (!chunk_full(k)) {
        if (!zset_iter_next(&p->at.zset, tmp, &v, &score)) return false;
        chunk_add(k, bytes_view(score_text, num_format_double(score_text, score)), true);
        chunk_add(k, v, in_tmp(v, tmp));
    }
    return true;
}

void exec_log_key_marks(struct exec *x, const struct change *c)
{
    char when[NUM_I64_TEXT_MAX];
    int64_t expire_ms = record_expire_ms(c->e.record);
    if (c->e.record->flags & RECORD_BLESSED)
        exec_log(x, c, OP_BLESS, (struct bytes[]){c->key.name, BYTES_LIT("SET")}, 2);
    if (expire_ms < 0) return;
    struct bytes args[2] = {c->key.name, bytes_view(when, num_format_i64(when, expire_ms))};
    exec_log(x, c, OP_PEXPIREAT, args, 2);
}

bool exec_log_piece(struct exec *x, const struct change *c, struct value_pieces *p)
{
    const struct record *r = c->e.record;
    bool more = false;
    /* Left uninitialized, because zeroing would write 2 KiB for each key of a checkpoint. */
    struct bytes usual_args[CHUNK_ARGS + 3] UNINITIALIZED;
    struct chunk k UNINITIALIZED;
    struct arena_mark mark = arena_mark(x->scratch);
    k.args_max = (uint32_t)piece_size(CHUNK_ARGS, c->key.name.len / KEY_BYTES_PER_ARG);
    k.bytes_max = piece_size(CHUNK_BYTES, c->key.name.len);
    /* The longest record that a value can fill has two arguments for each element. */
    if (unlikely(k.args_max > CHUNK_ARGS) && k.args_max > 2 * value_len(r) + CHUNK_ARGS)
        k.args_max = (uint32_t)(2 * value_len(r) + CHUNK_ARGS);
    k.args = likely(k.args_max == CHUNK_ARGS)
                 ? usual_args
                 : arena_alloc(x->scratch, (k.args_max + 3) * sizeof *k.args);
    k.x = x;
    k.c = c;
    k.args[0] = c->key.name;
    k.argc = 1;
    k.bytes = 0;
    k.mark = arena_mark(x->scratch);
    switch (record_type(r)) {
    case VALUE_STRING:
        k.op = OP_SET;
        more = log_string(&k, r, p);
        break;
    case VALUE_LIST:
        k.op = OP_RPUSH;
        more = log_list(&k, r, p);
        break;
    case VALUE_SET:
    case VALUE_HASH:
        more = log_hash_or_set(&k, r, p);
        break;
    case VALUE_ZSET:
        k.op = OP_ZADD;
        more = log_zset(&k, r, p);
        break;
    case VALUE_STREAM:
        more = exec__log_stream(x, c, &p->at.stream, p->begun);
        break;
    case VALUE_NONE:
        assert(false);
        break;
    default:
        engine__log_value(x, c);
    }
    chunk_flush(&k);
    arena_rewind(x->scratch, mark);
    p->begun = true;
    if (!more) exec_log_key_marks(x, c);
    return more;
}

static void report_value(const struct exec *x, const struct change *c, bool begins)
{
    for (const struct shard_tap *t = x->shard->taps.first; t != NULL; t = t->next)
        if (t->value != NULL) t->value(&c->key, c->e.record, begins);
}

void exec_log_value(struct exec *x, const struct change *c)
{
    struct value_pieces p UNINITIALIZED;
    p.begun = p.in_times = false;
    if (!shard_has_effects(x->shard) || (x->replay & REPLAY_UNLOGGED)) return;
    report_value(x, c, true);
    while (exec_log_piece(x, c, &p))
        continue;
    report_value(x, c, false);
}

bool shard_save_piece(struct shard *s, struct shard_tap *to, uint8_t db, uint16_t slot,
                      const struct record *r, struct value_pieces *p)
{
    struct journal *own = s->journal;
    struct shard_tx tx = s->tx;
    struct shard_taps taps = s->taps;
    struct reply reply = {.muted = true};
    struct exec x;
    shard__exec_init(s, &x, &reply);
    struct change c = {.key = {.name = record_key(r), .slot = slot, .db = db}};
    /* Casting away const is safe: the record is only read. */
    c.e.record = (struct record *)(uintptr_t)r;
    /* Divert the records to `to`. They cause no commit wait and belong to no transaction. */
    s->journal = NULL;
    s->tx = (struct shard_tx){.txid = 0};
    s->taps = (struct shard_taps){.first = to};
    bool more = exec_log_piece(&x, &c, p);
    s->journal = own;
    s->tx = tx;
    s->taps = taps;
    return more;
}

bool exec_put_value(struct exec *x, struct db_key key, struct record *fresh, enum notify_class cls,
                    const char *event)
{
    struct change to;
    exec_open_at(x, key, &to);
    struct record *old = to.e.record;
    to.e.record = fresh;
    /* A load, an undo or an import brings the whole key, and not only its value. */
    if (x->spec == NULL || ((x->spec->traits & TRAIT_RESTORES) && (x->access & ACCESS_EXPIRED)))
        db_bless(&to.e, fresh->flags & RECORD_BLESSED);
    if (!exec_commit(x, &to, cls, event)) return false;
    /* The value was built before its key was opened, so add it to the slot's bytes now. */
    db_move_bytes(x->ks, &to.key, (int64_t)value_bytes(fresh));
    if (old != NULL) exec_free_rebuilt(x, &to, old);
    exec_log_group_begin(x);
    if (old != NULL) exec_log(x, &to, OP_DEL, &to.key.name, 1);
    exec_log_value(x, &to);
    exec_log_group_end(x);
    return true;
}

/* As text, an element takes at most its stored bytes plus the digits of its numbers and their lengths. A
 * packed number of a list or set also takes less than four times its stored bytes. */
static size_t text_bytes_max(const struct record *r, size_t bytes, uint64_t elements)
{
    size_t most = bytes + (size_t)elements * (NUM_DOUBLE_TEXT_MAX + NUM_I64_TEXT_MAX + 16);
    bool is_plain = record_type(r) == VALUE_LIST || record_type(r) == VALUE_SET;
    return is_plain && 4 * bytes < most ? 4 * bytes : most;
}

size_t exec_value_log_bytes_as(const struct record *r, struct bytes key)
{
    if (record_type(r) == VALUE_STREAM) return exec__stream_log_bytes(r, key) + key.len + 64;
    /* Allow for an engine's pieces, plus the expiry. Pieces are joined up to the key's length. */
    if (record_is_engine(r))
        return engine_value_saved_bytes(
                   engine_value_of(r),
                   (key.len < ENGINE_PIECE_BYTES ? key.len : ENGINE_PIECE_BYTES) + 64) +
               3 * (key.len + 64) + EXEC_RESERVE_SLACK;
    uint64_t elements = record_type(r) == VALUE_STRING ? 1 : value_len(r);
    size_t bytes = value_bytes(r);
    /* A record ends when it has enough arguments or bytes. Allow four more, for the last one,
     * the expiry and the blessing. */
    size_t records = elements / (piece_size(CHUNK_ARGS, key.len / KEY_BYTES_PER_ARG) / 2) +
                     bytes / piece_size(CHUNK_BYTES, key.len) + 4;
    /* Each expiry time may need its own record, which repeats the field's name. Such fields also
     * split the records of the others. */
    if (r->flags & RECORD_TIMED) {
        records += timed_count(r) + 1 + elements / (CHUNK_ARGS * SKIPS_PER_ARG);
        bytes *= 2;
    }
    return text_bytes_max(r, bytes, elements) + EXEC_RESERVE_SLACK + records * (key.len + 64);
}

size_t exec_value_log_bytes(const struct record *r)
{
    return exec_value_log_bytes_as(r, record_key(r));
}
