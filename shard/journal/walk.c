/* shard/journal/walk.c: iterates over the frames of a log during recovery and replay, verifies
 * each against the checksum chain, and yields the record groups that it completes. It blocks on
 * reads.
 *
 *   FRAME_FIRST and FRAME_LAST   all groups in the frame are complete
 *   FRAME_FIRST only             its last group continues, and is buffered in `chain`
 *   neither flag                 more of that group
 *   FRAME_LAST only              the end of that group, and nothing else
 *
 * A chain of frames thus carries one group (or one record), and every other group is within one
 * frame. */
#include "shard/base/assert.h"
#include "shard/journal/journal_priv.h"
#include "shard/rt/cipher.h"

enum rc journal__walk_open(struct journal__walk *w, struct io *io, const struct journal_set *set,
                           const struct journal__generation *g, uint32_t log_index)
{
    *w = (struct journal__walk){.generation = g->number,
                                .log = (uint16_t)log_index,
                                .lsn = g->log[log_index].start,
                                .crc = g->log[log_index].start_crc,
                                .chain_at = JOURNAL_LSN_OPEN};
    w->seed = journal_seed(set->manifest.cluster_id, set->manifest.node_id, g->number, w->log);
    buf_init(&w->chain, MEM_JOURNAL);
    buf_init(&w->plain, MEM_JOURNAL);
    return journal__reader_open(&w->r, io, set->dir, g, log_index);
}

void journal__walk_close(struct journal__walk *w)
{
    journal__reader_close(&w->r);
    buf_free(&w->chain);
    buf_free(&w->plain);
    cipher_free(w->cipher);
    journal__args_free(&w->args);
}

static enum rc nonsense(struct journal__walk *w, const char *what)
{
    w->what = what;
    return RC_CORRUPT;
}

/* Returns a description if the header is one that Moon could not have written, despite its valid
 * checksum. Otherwise returns NULL. */
static const char *odd_head(const struct journal__walk *w, const struct journal_frame_head *h)
{
    bool chained = w->chain_at != JOURNAL_LSN_OPEN;
    if (((h->flags & FRAME_FIRST) != 0) == chained)
        return "a frame whose first/last flags do not match the previous frame";
    if ((h->flags & FRAME_CLOSED) != 0 &&
        (h->flags != (FRAME_FIRST | FRAME_LAST | FRAME_CLOSED) || h->length != 0))
        return "a clean-shutdown frame with records";
    if (h->synced > h->lsn || h->cut > h->synced) return "a frame that names a future position";
    return NULL;
}

enum rc journal__frame_open(const uint8_t *frame, const struct journal_frame_head *h,
                            struct cipher **cipher, struct buf *plain, struct bytes *body,
                            const char **what)
{
    if ((h->flags & FRAME_ENCRYPTED) == 0) return RC_OK;
    *what = "an encrypted frame that is too short";
    if (h->length < CIPHER_BYTES) return RC_CORRUPT;
    size_t len = h->length - CIPHER_BYTES;
    const uint8_t *text = body->data + CIPHER_HEAD_BYTES;
    plain->len = 0;
    if (!buf_try_room(plain, len + 1)) return RC_NOMEM;
    enum rc rc = cipher_decrypt(cipher, body->data, h->lsn, bytes_view(frame, FRAME_ABOUT_BYTES),
                                bytes_view(text, len), text + len, plain->data);
    *what = rc == RC_NOTFOUND ? "encrypted with a key that encryption-key-file does not hold"
                              : "a frame that fails decryption";
    if (rc == RC_OK) *what = NULL;
    plain->len = len;
    *body = buf_bytes(plain);
    return rc == RC_NOTFOUND ? RC_INVALID : rc;
}

enum rc journal__walk_frame(struct journal__walk *w)
{
    const uint8_t *p = NULL;
    struct journal_frame_head h;
    w->what = "no frame";
    size_t n = journal__reader_view(&w->r, w->lsn, FRAME_HEAD_BYTES, &p);
    if (w->r.rc != RC_OK) return w->r.rc;
    if (n < FRAME_HEAD_BYTES || !journal_frame_decode(p, &h)) return RC_NOTFOUND;
    if (h.lsn != w->lsn || h.generation != w->generation || h.log != w->log) return RC_NOTFOUND;
    w->what = "a frame with a wrong checksum";
    size_t bytes = FRAME_HEAD_BYTES + (size_t)h.length;
    n = journal__reader_view(&w->r, w->lsn, bytes, &p);
    if (w->r.rc != RC_OK) return w->r.rc;
    if (n < bytes || journal_frame_crc(w->crc, p, h.length) != h.crc) return RC_NOTFOUND;
    const char *odd = odd_head(w, &h);
    if (odd != NULL) return nonsense(w, odd);
    struct bytes body = bytes_view(p + FRAME_HEAD_BYTES, h.length);
    enum rc rc = journal__frame_open(p, &h, &w->cipher, &w->plain, &body, &w->what);
    if (rc != RC_OK) return rc;
    w->head = h;
    w->head.length = (uint32_t)body.len;
    w->body = body.data;
    w->lsn += bytes;
    w->crc = h.crc;
    return RC_OK;
}

/* ---- Records */

void journal__args_free(struct journal__args *a)
{
    mem_free(MEM_JOURNAL, a->at, a->cap * sizeof *a->at);
    *a = (struct journal__args){0};
}

static bool args_grow(struct journal__args *a)
{
    uint32_t cap = a->cap == 0 ? 16 : a->cap * 2;
    void *grown = mem_try_resize(MEM_JOURNAL, a->at, a->cap * sizeof *a->at, cap * sizeof *a->at);
    if (grown == NULL) return false;
    a->at = grown;
    a->cap = cap;
    return true;
}

enum rc journal__args_decode(struct journal__args *a, struct bytes args, uint32_t *argc_out)
{
    uint32_t argc = 0;
    for (; args.len > 0; argc++) {
        if (argc == a->cap && !args_grow(a)) return RC_NOMEM;
        if (!journal_record_arg(&args, &a->at[argc])) return RC_CORRUPT;
    }
    *argc_out = argc;
    return RC_OK;
}

struct group_run {                   /* The context shared by a sequence of records. */
    uint64_t frame_lsn, records_lsn; /* LSN of the frame, and of its first record. */
    int64_t hlc_us;
    uint16_t logs;
    /* The records come from a chain of frames, so all but the first must have RECORD_JOINED set. */
    bool one_group;
    journal__on_record *each;
    void *ctx;
};

/* Returns the LSN of the group at offset `at`. A group that is first in its frame gets the
 * frame's LSN, so that a cut there drops the whole frame. */
static uint64_t group_lsn(const struct group_run *run, size_t at)
{
    return at == 0 ? run->frame_lsn : run->records_lsn + at;
}

static enum rc run_record(struct journal__walk *w, const struct group_run *run,
                          const struct journal_record_raw *raw, uint64_t group_at)
{
    struct journal_record record = {
        .lsn = run->frame_lsn,
        .txid = raw->txid,
        .shards_mask = raw->shards_mask,
        .joined = (raw->flags & RECORD_JOINED) != 0,
        .opcode = raw->opcode,
        .slot = raw->slot,
        .db = raw->db,
        .engine = raw->engine,
        .log = w->log,
        .logs = run->logs,
        .wall_ms = run->hlc_us / 1000,
    };
    enum rc rc = journal__args_decode(&w->args, raw->args, &record.argc);
    if (rc == RC_CORRUPT) return nonsense(w, "a record with a malformed argument");
    if (rc != RC_OK) return rc;
    record.args = w->args.at;
    return run->each(run->ctx, raw, &record, group_at) ? RC_OK : RC_CLOSED;
}

/* Passes the records in p[0 … n) to the callback. The last one must end exactly at `n`. */
static enum rc run_records(struct journal__walk *w, const struct group_run *run, const uint8_t *p,
                           size_t n, uint64_t group_at)
{
    for (size_t at = 0; at < n;) {
        struct journal_record_raw raw;
        enum rc rc = journal_record_decode(p + at, n - at, &raw);
        if (rc != RC_OK) return nonsense(w, "a record that does not end within its frame");
        bool joined = (raw.flags & RECORD_JOINED) != 0;
        if (at == 0 && joined) return nonsense(w, "a record that continues a missing group");
        if (at > 0 && !joined && run->one_group)
            return nonsense(w, "a chain of frames with a second record group");
        if (!joined && !run->one_group) group_at = group_lsn(run, at);
        rc = run_record(w, run, &raw, group_at);
        if (rc != RC_OK) return rc;
        at += raw.bytes;
    }
    return RC_OK;
}

/* Finds the offset of the last record group in the first frame of a chain. */
static enum rc last_group(struct journal__walk *w, size_t *out)
{
    size_t at = 0;
    size_t group = 0;
    while (at < w->head.length) {
        const uint8_t *p = w->body + at;
        size_t n = w->head.length - at;
        struct journal_record_raw raw;
        enum rc rc = journal_record_decode(p, n, &raw);
        if (rc == RC_CORRUPT) return nonsense(w, "a malformed record");
        uint64_t size = 0;
        if (rc == RC_AGAIN) {
            /* This record continues in the next frame. Its flags, after the length, say whether it
             * begins a group. If the flags are in the next frame too, the record continues a group,
             * because a group never begins that close to the end of a frame. */
            const uint8_t *flags = varint_get(p, p + n, &size);
            if (flags != NULL && flags < p + n && (*flags & RECORD_JOINED) == 0) group = at;
            break;
        }
        if ((raw.flags & RECORD_JOINED) == 0) group = at;
        at += raw.bytes;
    }
    *out = group;
    return RC_OK;
}

static bool chain_add(struct journal__walk *w, const uint8_t *data, size_t len)
{
    if (!buf_try_room(&w->chain, len)) return false;
    buf_add(&w->chain, data, len);
    return true;
}

static enum rc chain_begin(struct journal__walk *w, struct group_run *run)
{
    size_t group = 0;
    if (w->head.length == 0)
        return nonsense(w, "a chain of frames that begins with an empty frame");
    enum rc rc = last_group(w, &group);
    if (rc == RC_OK) rc = run_records(w, run, w->body, group, 0);
    if (rc != RC_OK) return rc;
    w->chain.len = 0;
    if (!chain_add(w, w->body + group, w->head.length - group)) return RC_NOMEM;
    w->chain_lsn = run->frame_lsn;
    w->chain_at = group_lsn(run, group);
    w->chain_hlc_us = w->head.hlc_us;
    return RC_OK;
}

static enum rc chain_end(struct journal__walk *w, struct group_run *run)
{
    uint64_t group_at = w->chain_at;
    run->frame_lsn = w->chain_lsn;
    run->hlc_us = w->chain_hlc_us;
    run->one_group = true;
    enum rc rc = run_records(w, run, w->chain.data, w->chain.len, group_at);
    if (rc != RC_OK) return rc;
    w->chain_at = JOURNAL_LSN_OPEN;
    w->chain.len = 0;
    buf_shrink(&w->chain, FRAME_BYTES_MAX);
    return RC_OK;
}

enum rc journal__walk_records(struct journal__walk *w, uint16_t logs, journal__on_record *each,
                              void *ctx)
{
    struct group_run run = {.frame_lsn = w->head.lsn,
                            .records_lsn =
                                w->head.lsn + FRAME_HEAD_BYTES +
                                (w->head.flags & FRAME_ENCRYPTED ? CIPHER_HEAD_BYTES : 0),
                            .hlc_us = w->head.hlc_us,
                            .logs = logs,
                            .each = each,
                            .ctx = ctx};
    bool first = (w->head.flags & FRAME_FIRST) != 0;
    bool last = (w->head.flags & FRAME_LAST) != 0;
    if (first && last) return run_records(w, &run, w->body, w->head.length, 0);
    if (first) return chain_begin(w, &run);
    if (!chain_add(w, w->body, w->head.length)) return RC_NOMEM;
    return last ? chain_end(w, &run) : RC_OK;
}
