/* raftlog/apply.c: applies committed entries to the sessions (session.c) and then to the caller's
 * state machine. libraft only reports what is committed and when a snapshot is due. The bytes of a
 * snapshot never pass through libraft. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"

void *rl__envelope(const struct rl_request *r, struct bytes payload, size_t *bytes_out)
{
    *bytes_out = ENVELOPE_BYTES + payload.len;
    uint8_t *out = raft_calloc(1, *bytes_out);
    envelope_put(out, r, payload);
    return out;
}

static int fsm_apply(struct raft_fsm *fsm, const struct raft_buffer *buf, void **result)
{
    struct rl *rl = fsm->data;
    struct rl_result r;
    uint64_t index = raft_last_applied(&rl->raft) + 1;
    *result = NULL;
    /* After a restart of libraft, it offers entries that are already applied. */
    if (index <= rl->applied) return 0;
    rl->bytes_since_snapshot += buf->len;
    if (rl->bytes_since_snapshot >= rl->opts.snapshot_bytes)
        raft_set_snapshot_threshold(&rl->raft, 1);
    if (!sessions_apply(&rl->sessions, &rl->opts.machine, index, bytes_view(buf->base, buf->len),
                        &r))
        return RAFT_MALFORMED;
    rl->applied = index;
    rl__proposal_applied(rl, &r);
    return 0;
}

/* Returns how many entries stay in memory after a snapshot. Definitions can be large, so they
 * take at most a quarter of the bytes after which a snapshot is due. */
static unsigned trailing_entries(const struct rl *rl)
{
    uint64_t bytes = 0;
    unsigned count = 0;
    for (const struct store_entry *e;
         count < rl->opts.trailing_entries && (e = rl__entry(rl, rl->applied - count)) != NULL;
         count++)
        if ((bytes += e->payload.len) > rl->opts.snapshot_bytes / 4) return count > 0 ? count : 1;
    return rl->opts.trailing_entries;
}

/* Allows or refuses a snapshot, and returns no data. If it is allowed, libraft asks for it to be
 * stored within the same call, and rl__machine_save() then produces the data. */
static int fsm_snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n_bufs)
{
    struct rl *rl = fsm->data;
    *bufs = NULL;
    *n_bufs = 0;
    if (rl->installing || raft_last_applied(&rl->raft) < rl->applied) return RAFT_BUSY;
    /* libraft reads this again when the snapshot is stored, so it may change only here. */
    raft_set_snapshot_trailing(&rl->raft, trailing_entries(rl));
    return 0;
}

static int fsm_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    (void)fsm;
    raft_free(buf->base);
    return 0;
}

void rl__machine_save(struct rl *rl, struct buf *out)
{
    sessions_save(&rl->sessions, out);
    rl->opts.machine.save(rl->opts.machine.ctx, out);
    assert(out->len <= RAFT_SNAPSHOT_BYTES_MAX / 2);
    rl->bytes_since_snapshot = 0;
    raft_set_snapshot_threshold(&rl->raft, rl->opts.snapshot_entries);
}

bool rl__machine_restore(struct rl *rl, const struct store_snapshot *s)
{
    struct bytes in = s->data;
    assert(s->index > rl->applied);
    if (!sessions_load(&rl->sessions, &in) ||
        rl->opts.machine.restore(rl->opts.machine.ctx, s->index, in) != RC_OK)
        return false;
    rl->applied = s->index;
    rl->bytes_since_snapshot = 0;
    return true;
}

void rl__fsm_init(struct rl *rl)
{
    rl->fsm = (struct raft_fsm){.version = 1,
                                .data = rl,
                                .apply = fsm_apply,
                                .snapshot = fsm_snapshot,
                                .restore = fsm_restore};
}
