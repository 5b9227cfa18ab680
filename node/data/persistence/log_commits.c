/* node/data/persistence/log_commits.c: see log_commits.h. */
#include "node/data/persistence/log_commits.h"

#include <errno.h>
#include <stdio.h>

#include "engines/engines.h"
#include "shard/db/reserved.h"
#include "shard/exec/exec.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/part_record.h"
#include "shard/journal/ship.h"
#include "shard/rdb/rules_step.h"

int64_t log_commits_since_us;

struct listing {
    struct journal_replay *replay;
    uint64_t checkpoint_bytes;
    FILE *file;
    /* The steps before log_commits_since_us whose records still exist. Each is a struct
     * early_step. */
    struct buf early;
};
struct early_step {
    struct part_step step;
    uint16_t record_slot;
};

static void add_step(struct listing *l, const struct part_step *step, uint16_t record_slot)
{
    if (step->stamp_us >= log_commits_since_us)
        (void)fwrite(step, sizeof *step, 1, l->file);
    else
        buf_add(&l->early, &(struct early_step){*step, record_slot}, sizeof(struct early_step));
}

static void add_record(struct listing *l, const struct part_record *r, uint16_t slot,
                       int64_t stamp_us)
{
    struct part_step step = {.stamp_us = stamp_us, .slot = slot, .stage = (uint16_t)r->stage};
    memcpy(step.id, r->id, sizeof step.id);
    add_step(l, &step, slot);
    step.stage = PART_NAMED;
    for (size_t at = 0; at + sizeof slot <= r->peers.len; at += sizeof slot) {
        memcpy(&step.slot, r->peers.data + at, sizeof slot);
        if (step.slot != slot) add_step(l, &step, slot);
    }
}

/* `name` ends with the id. */
static void forget_record(struct listing *l, struct bytes name, uint16_t slot)
{
    struct early_step *all = (void *)l->early.data;
    for (size_t i = l->early.len / sizeof *all; i-- > 0;) {
        if (all[i].record_slot != slot ||
            memcmp(all[i].step.id, name.data + name.len - PART_ID_BYTES, PART_ID_BYTES) != 0)
            continue;
        l->early.len -= sizeof *all;
        all[i] = all[l->early.len / sizeof *all];
    }
}

/* Lists a change of the tag rules like a transaction. Its end is never forgotten, because it tells
 * that a group which is only prepared must finish too. */
static void add_rules_step(struct listing *l, struct bytes encoded, int64_t stamp_us)
{
    static const enum part_stage stages[] = {[RULES_SETTLED] = PART_APPLIED,
                                             [RULES_PREPARED] = PART_PREPARED,
                                             [RULES_LEAVING] = PART_DECIDED,
                                             [RULES_ARRIVING] = PART_DECIDED};
    struct rules_view s;
    if (!rules_view_of(encoded, &s) || s.head.slots_count == 0) return;
    struct part_record r = {.stage = stages[s.head.stage], .peers = s.slots};
    uint16_t slot;
    memcpy(&slot, s.slots.data, sizeof slot);
    rules_step_id(&s.head, r.id);
    if (s.head.stage == RULES_SETTLED && stamp_us < log_commits_since_us) {
        forget_record(l, bytes_view(r.id, sizeof r.id), slot);
        r.peers.len = 0;
    }
    if (!bytes_equal(s.from, s.to)) add_record(l, &r, slot, stamp_us);
}

static int64_t stamp_of_record(const struct listing *l)
{
    bool is_in_checkpoint = journal_replay_done_bytes(l->replay) < l->checkpoint_bytes;
    return is_in_checkpoint ? 0 : journal_replay_stamp_us(l->replay);
}

static bool take_record(void *listing, const struct journal_record *u)
{
    struct listing *l = listing;
    struct part_record r;
    if (u->engine == ENGINE_ID(rules) && u->log == 0 && u->argc == 1)
        add_rules_step(l, u->args[0], stamp_of_record(l));
    if (u->engine != 0 || u->argc == 0 || !key_is_reserved(u->db, u->args[0]) ||
        u->args[0].len < PART_ID_BYTES)
        return true;
    int64_t stamp_us = stamp_of_record(l);
    if (u->opcode == OP_SET && u->argc >= 2 && part_record_of(u->args[0], u->args[1], &r))
        add_record(l, &r, u->slot, stamp_us);
    if (u->opcode == OP_DEL && stamp_us < log_commits_since_us)
        forget_record(l, u->args[0], u->slot);
    return true;
}

enum rc log_commits_list(struct journal_set *set, struct io *io, struct buf *why)
{
    struct listing l = {.checkpoint_bytes = journal_checkpoint_bytes(set),
                        .file = fopen(PART_STEPS_FILE, "we"),
                        .early.tag = MEM_NODE};
    const struct journal_replay_opts opts = {.shards = 1, .apply = take_record, .ctx = &l};
    if (l.file == NULL) return rc_from_errno(-errno);
    enum rc rc = journal_replay_open(set, io, &opts, &l.replay);
    for (bool more = true; rc == RC_OK && more;)
        rc = journal_replay_step(l.replay, UINT32_MAX, &more, why);
    if (l.replay != NULL) journal_replay_close(l.replay);
    for (size_t at = 0; at < l.early.len; at += sizeof(struct early_step))
        (void)fwrite(l.early.data + at, sizeof(struct part_step), 1, l.file);
    buf_free(&l.early);
    bool is_written = ferror(l.file) == 0;
    return fclose(l.file) == 0 && is_written ? rc : RC_IO;
}
