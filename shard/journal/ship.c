/* shard/journal/ship.c: backup leases on WAL files, reading frames for a backup, and building
 * segments from them. ship.h says which threads run each part. Leases are kept only in memory, so a
 * reader takes its lease again after a restart. */
#include "shard/journal/ship.h"

#include <stdio.h>

#include "shard/journal/journal_priv.h"
#include "shard/journal/writer_priv.h"

#define LEASES_MAX 32u

/* ---- Leases, which keep checkpoints from deleting files that a backup needs. */

struct lease {
    uint64_t token;
    int64_t until_us;
    struct log_hold hold;
};

static int64_t mono_us(const struct journal_set *set)
{
    return (int64_t)(clock_mono_ns(set->opts.clock) / 1000);
}

static struct lease *leases_of(const struct journal_set *set, size_t *count_out)
{
    *count_out = set->leases.len / sizeof(struct lease);
    return (void *)set->leases.data;
}

const struct log_hold *journal__next_lease(const struct journal_set *set, size_t *at)
{
    size_t count;
    const struct lease *all = leases_of(set, &count);
    while (*at < count)
        if (all[(*at)++].until_us > mono_us(set)) return &all[*at - 1].hold;
    return NULL;
}

static struct log_hold origin_of(const struct journal_set *set)
{
    const struct journal__generation *g = set->manifest.generations;
    struct log_hold h = {.checkpoint = g->checkpoint ? g->number : 0};
    g += g->checkpoint;
    h.generation = g->number;
    for (uint32_t l = 0; l < g->logs; l++)
        h.lsn[l] = g->log[l].start;
    return h;
}

bool journal_lease(struct journal_set *set, uint64_t token, uint32_t seconds,
                   const struct log_hold *from)
{
    int64_t now_us = mono_us(set);
    size_t count, kept = 0;
    journal__lock(set);
    struct lease *all = leases_of(set, &count), own = {.token = token, .hold = origin_of(set)};
    for (size_t i = 0; i < count; i++) {
        if (all[i].until_us <= now_us) continue;
        if (all[i].token == token)
            own = all[i];
        else
            all[kept++] = all[i];
    }
    set->leases.tag = MEM_JOURNAL;
    set->leases.len = kept * sizeof own;
    own.until_us = now_us + (int64_t)seconds * 1000000;
    if (from != NULL) own.hold = *from;
    if (seconds > 0 && kept < LEASES_MAX) buf_add(&set->leases, &own, sizeof own);
    journal__unlock(set);
    return kept < LEASES_MAX;
}

/* ---- Describing the WAL and reading its frames, on the node. */

void journal_outline(struct journal_set *set, struct buf *manifest_out, struct buf *history_out)
{
    struct journal__manifest past = {.count = 0};
    journal__lock(set);
    journal__manifest_format(&set->manifest, manifest_out);
    bool joins = journal__manifest_extend(&past, &set->history) == RC_OK &&
                 journal__manifest_extend(&past, &set->manifest) == RC_OK;
    while (joins && past.count > 1 && past.generations[0].number < set->resumed_at)
        journal__manifest_drop(&past, 0);
    memcpy(past.cluster_id, set->manifest.cluster_id, sizeof past.cluster_id);
    memcpy(past.node_id, set->manifest.node_id, sizeof past.node_id);
    past.tags = set->manifest.tags;
    journal__manifest_format(joins ? &past : &set->manifest, history_out);
    journal__unlock(set);
    journal__manifest_free(&past);
}

static void add_in_steps(struct buf *out, struct bytes frame, void (*between_steps)(void))
{
    for (size_t at = 0; at < frame.len; at += LOG_STEP_BYTES) {
        if (at > 0) between_steps();
        size_t left = frame.len - at;
        buf_add(out, frame.data + at, left < LOG_STEP_BYTES ? left : LOG_STEP_BYTES);
    }
}

enum rc journal_read_frames(struct journal_set *set, struct io *io, const struct log_range *range,
                            int64_t until_us, size_t bytes_max, void (*between_steps)(void),
                            struct buf *out)
{
    const struct log_pos from = {
        .generation = range->generation, .lsn = range->from, .log = range->log};
    struct log_follower *f = log_follower_open(set, io, &from);
    struct journal_frame_head head;
    struct bytes frame;
    enum rc rc = RC_OK;
    log_follower_in_steps(f, between_steps);
    for (uint64_t at = range->from; at < range->to && out->len < bytes_max; at += frame.len) {
        rc = log_follower_peek(f, UINT64_MAX, &head);
        if (rc == RC_OK && head.lsn != at) rc = RC_CORRUPT;
        if (rc != RC_OK || head.hlc_us > until_us) break;
        rc = log_follower_next(f, UINT64_MAX, &frame);
        if (rc != RC_OK) break;
        add_in_steps(out, frame, between_steps);
    }
    log_follower_close(f);
    return rc;
}

int64_t journal_newest_us(const struct journal *j)
{
    return j->hlc_us;
}

void journal_not_before(struct journal *j, int64_t us)
{
    if (us > j->hlc_us) j->hlc_us = us;
}

void journal_divide(struct journal *j, int64_t us)
{
    assert(!j->in_group);
    uint64_t sealed = j->sealed;
    if (journal__lsn(j) != sealed) journal__seal(j, us);
    j->sealed = sealed; /* The shard's own thread writes the frames, at the end of its iteration. */
    journal_not_before(j, us + 1000);
}

int64_t journal_recovered_us(const struct journal *j)
{
    return j->set->hlc_us;
}

/* ---- Verifying frames and building segments, on the receiver's side. */

bool journal_ranges(struct bytes manifest, struct buf *ranges_out, struct log_facts *out)
{
    struct journal__manifest m = {.count = 0};
    bool ok = journal__manifest_parse(manifest, &m) == RC_OK;
    *out = (struct log_facts){.identity = journal_seed(m.cluster_id, m.node_id, 0, 0)};
    for (uint32_t i = 0; ok && i < m.count; i++) {
        const struct journal__generation *g = &m.generations[i];
        out->encrypted |= g->encrypted;
        for (uint16_t l = 0; l < g->logs; l++) {
            const struct log_range r = {.generation = g->number,
                                        .log = l,
                                        .is_checkpoint = g->checkpoint,
                                        .is_open = !g->ended,
                                        .chain = g->log[l].start_crc,
                                        .from = g->log[l].start,
                                        .to = g->log[l].end};
            buf_add(ranges_out, &r, sizeof r);
        }
    }
    journal__manifest_free(&m);
    return ok;
}

bool journal_extend(struct buf *manifest, struct bytes history)
{
    struct journal__manifest ours = {.count = 0}, *theirs = mem_zalloc(MEM_JOURNAL, sizeof *theirs);
    bool ok = journal__manifest_parse(buf_bytes(manifest), &ours) == RC_OK &&
              journal__manifest_parse(history, theirs) == RC_OK &&
              memcmp(ours.node_id, theirs->node_id, sizeof ours.node_id) == 0 &&
              tag_rules_equal(&ours.tags, &theirs->tags);
    uint32_t known = ours.count;
    ok = ok && journal__manifest_extend(&ours, theirs) == RC_OK &&
         !ours.generations[ours.count - 1].ended;
    for (uint32_t i = known; ok && i < ours.count; i++)
        for (uint32_t l = 0; l < ours.generations[i].logs; l++)
            ok &= ours.generations[i].log[l].start == 0;
    if (ok) {
        manifest->len = 0;
        journal__manifest_format(&ours, manifest);
    }
    journal__manifest_free(&ours);
    journal__manifest_free(theirs);
    mem_free(MEM_JOURNAL, theirs, sizeof *theirs);
    return ok;
}

static bool take_frame(struct bytes *frames, struct journal_frame_head *head)
{
    if (frames->len < FRAME_HEAD_BYTES || !journal_frame_decode(frames->data, head) ||
        head->length > frames->len - FRAME_HEAD_BYTES)
        return false;
    size_t bytes = FRAME_HEAD_BYTES + (size_t)head->length;
    *frames = bytes_view(frames->data + bytes, frames->len - bytes);
    return true;
}

bool journal_check_frames(struct bytes frames, struct log_frames *seen)
{
    for (struct journal_frame_head head; frames.len > 0;) {
        const uint8_t *frame = frames.data;
        if (!take_frame(&frames, &head) || head.lsn != seen->end ||
            journal_frame_crc(seen->chain, frame, head.length) != head.crc)
            return false;
        *seen = (struct log_frames){.end = head.lsn + FRAME_HEAD_BYTES + head.length,
                                    .last_lsn = head.lsn,
                                    .chain = head.crc,
                                    .first_us = seen->first_us != 0 ? seen->first_us : head.hlc_us};
    }
    return true;
}

bool journal_first_checksum(struct bytes frames, uint32_t *out)
{
    struct journal_frame_head head;
    if (!take_frame(&frames, &head)) return false;
    *out = head.crc;
    return true;
}

/* Copies the frames into zeroed blocks, and stamps each block as it is filled. */
static bool fill_blocks(struct bytes frames, uint32_t seed, uint8_t *file)
{
    struct journal_frame_head head;
    for (uint64_t at = 0; frames.len > 0;) {
        const uint8_t *from = frames.data;
        if (!take_frame(&frames, &head)) return false;
        uint32_t stamp = journal_stamp(head.lsn, seed);
        while (from < frames.data) {
            size_t room = BLOCK_LOG_BYTES - at % BLOCK_LOG_BYTES,
                   left = (size_t)(frames.data - from);
            size_t bytes = left < room ? left : room;
            uint8_t *end = mempcpy(file + journal_file_offset(at), from, bytes);
            if (bytes == room) memcpy(end, &stamp, sizeof stamp);
            from += bytes;
            at += bytes;
        }
    }
    return true;
}

bool journal_make_segment(struct bytes manifest, struct bytes frames, struct buf *out)
{
    struct journal__manifest m = {.count = 0};
    struct journal_frame_head first;
    struct bytes rest = frames;
    const struct journal__generation *g = NULL;
    bool ok = journal__manifest_parse(manifest, &m) == RC_OK && take_frame(&rest, &first);
    for (uint32_t i = 0; ok && i < m.count; i++)
        if (m.generations[i].number == first.generation) g = &m.generations[i];
    ok = g != NULL && first.log < g->logs;
    if (ok) {
        size_t bytes = (1 + (frames.len + BLOCK_LOG_BYTES - 1) / BLOCK_LOG_BYTES) * BLOCK_BYTES;
        struct journal_file_head head = {.log = first.log,
                                         .logs = g->logs,
                                         .generation = g->number,
                                         .epoch = g->epoch,
                                         .lsn = first.lsn,
                                         .file_bytes = bytes,
                                         .created_us = first.hlc_us};
        uint8_t *file = memset(buf_room(out, bytes), 0, bytes);
        memcpy(head.cluster_id, m.cluster_id, sizeof head.cluster_id);
        memcpy(head.node_id, m.node_id, sizeof head.node_id);
        journal_file_head_encode(file, &head);
        ok = fill_blocks(frames, journal_seed(m.cluster_id, m.node_id, g->number, first.log), file);
        out->len += bytes;
    }
    journal__manifest_free(&m);
    return ok;
}

bool journal_segment_has_frame(struct bytes manifest, struct bytes file, int64_t after_us,
                               int64_t until_us)
{
    struct buf frames = {.tag = MEM_JOURNAL}, ranges = {.tag = MEM_JOURNAL};
    struct journal_frame_head head;
    struct log_facts facts;
    bool found = false;
    for (size_t at = BLOCK_BYTES; at + BLOCK_BYTES <= file.len; at += BLOCK_BYTES)
        buf_add(&frames, file.data + at, BLOCK_LOG_BYTES);
    for (struct bytes rest = buf_bytes(&frames); !found && take_frame(&rest, &head);)
        found = head.hlc_us > after_us && head.hlc_us <= until_us;
    if (found && journal_ranges(manifest, &ranges, &facts)) {
        const struct log_range *first = (const void *)ranges.data;
        found = !first->is_checkpoint || first->generation != head.generation;
    }
    buf_free(&frames);
    buf_free(&ranges);
    return found;
}

void journal_segment_name(char out[static JOURNAL_SEGMENT_NAME_BYTES], uint32_t generation,
                          uint16_t log, uint64_t lsn)
{
    char path[JOURNAL_PATH_MAX];
    journal__file_path(path, "", (struct journal__name){generation, log, lsn});
    (void)snprintf(out, JOURNAL_SEGMENT_NAME_BYTES, "%.47s", path + 1);
}
