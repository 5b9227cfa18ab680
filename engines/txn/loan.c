/* Loans: a command that no partial copy can serve runs on the stored value itself. For that one
 * command the value moves into the sandbox, and gets the draft's earlier effects. Their inverse then
 * takes everything back. The shard is held throughout, and nothing reaches its WAL or its engines.
 *
 * Each loan repeats all earlier effects, so a key gets a whole copy once its loans have cost as much. */
#include "shard/db/loan.h"
#include "engines/txn/draft_priv.h"
#include "shard/base/memory/veto.h"
#include "shard/exec/long_names.h"
#include "shard/types/str.h"

#define STRING_BYTES_MIN 1024u /* A shorter string may have an encoding that a change would lose. */
#define COPIED_BYTES_PER_STEP 256u
#define STEPS_FREE (1u << 17)
#define STEPS_PER_COPIED 8u /* For each allocation that a whole copy takes. */
#define NOTE_BYTES_PER_STEP 4u

struct loan {
    struct inverse inverse;
    struct record head; /* The head of the stored record, with its LRU stamp. */
    int64_t bytes;
    size_t string_len;
};

/* PFCOUNT counts as a read, but stores its result in the string. */
static bool is_reversible(const struct record *stored, const struct cmd_spec *spec)
{
    if (record_type(stored) != VALUE_STRING)
        return inverse_fits(stored) && ((spec->flags & CMD_READONLY) || inverse_exists(spec));
    if (str_len(stored) < STRING_BYTES_MIN || (spec->acl & ACL_HYPERLOGLOG) ||
        spec->spread == SPREAD_SCRIPT)
        return false;
    return (spec->flags & CMD_READONLY) || (spec->traits & TRAIT_BIT_OFFSET) ||
           spec->opcode == OP_APPEND || spec->opcode == OP_SETRANGE || spec->opcode == OP_BITFIELD;
}

bool loan__prepare(struct draft *d, struct txn_key *k, const struct record *stored,
                   const struct request *rq, int64_t now_ms)
{
    bool only_reads = rq->spec->flags & CMD_READONLY;
    size_t bytes = value_bytes(stored);
    /* The earlier effects may take any number of notes, and each costs a pass over the key. */
    if (k->written && k->key.name.len > USUAL_NAME_BYTES) return false;
    if (k->partial.renamed != NULL || !is_reversible(stored, rq->spec) ||
        !inverse_is_affordable(rq, stored, k->partial.note_bytes) ||
        record_is_due(stored, k->overlay->shard->run.now_ms) || record_is_due(stored, now_ms))
        return false;
    uint64_t copy_steps =
        STEPS_PER_COPIED * value_free_cost(stored) + bytes / COPIED_BYTES_PER_STEP;
    if (k->partial.loan_steps > STEPS_FREE + copy_steps && partial__may_grow(d, k, bytes))
        return false;
    if (!partial__begin(k, stored) || record_expired(k->copy, now_ms)) return false;
    k->partial.is_outdated |= !only_reads || rq->spec->copy != COPIES_VALUE;
    return true;
}

/* The partial copy keeps the key's place in the shard meanwhile. */
bool loan__begin(struct txn_key *k, struct arena *arena)
{
    struct keyspace *ks = k->overlay->shard->ks;
    struct record *value = db_stand_in(ks, &k->key, k->copy), *mounted = value;
    if (!sandbox__exchange(k, &mounted)) {
        (void)db_stand_in(ks, &k->key, value);
        return false;
    }
    k->loan = arena_alloc(arena, sizeof *k->loan);
    *k->loan = (struct loan){.head = *value, .bytes = (int64_t)value_bytes(value)};
    if (record_type(value) == VALUE_STRING) k->loan->string_len = str_len(value);
    inverse_begin(&k->loan->inverse, &k->key, value);
    if (sandbox__repeat_effects(k, &k->partial.loan_steps)) return true;
    loan__end(k);
    return false;
}

void loan__end(struct txn_key *k)
{
    struct keyspace *ks = k->overlay->shard->ks;
    struct loan *loan = k->loan;
    struct record *value = NULL;
    int64_t bytes_after = sandbox__mounted_bytes(k);
    inverse_stop(&loan->inverse);
    veto_begin_undo();
    bool is_whole = inverse_apply(&loan->inverse, sandbox__apply, k->overlay);
    (void)sandbox__exchange(k, &value); /* Only inserts can fail. */
    if (loan->string_len > 0) is_whole &= str_try_resize(&value, loan->string_len);
    veto_end_undo();
    assert(is_whole);
    memcpy(value->lru, loan->head.lru, sizeof value->lru);
    (void)db_stand_in(ks, &k->key, value);
    int64_t slack = (int64_t)value_bytes(value) - loan->bytes; /* A table may have been resized. */
    db_move_bytes(ks, &k->key, slack);
    engines_resized(k->overlay->shard, &k->key, slack);
    k->partial.loan_steps += loan->inverse.notes.len / NOTE_BYTES_PER_STEP;
    k->partial.note_bytes = loan->inverse.notes.len;
    k->partial.growth = bytes_after > loan->bytes ? bytes_after - loan->bytes : 0;
    buf_free(&loan->inverse.notes);
    k->loan = NULL;
    if (bytes_after == 0) draft__drop_copy(k);
    k->kind = bytes_after == 0 ? COPY_WHOLE : COPY_PARTIAL;
}
