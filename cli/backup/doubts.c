#include "cli/backup/doubts.h"

#include <stdio.h>

#include "cli/backup/owners.h"
#include "shard/base/num.h"
#include "shard/base/time_text.h"
#include "shard/resp/fields.h"

/* Returns the stamp at which a piece's slot history begins. A node keeps that only since its start. */
static int64_t start_of_history(const struct group_copy *p)
{
    struct bytes lines = buf_bytes(&p->slots);
    int64_t us;
    return num_parse_i64(fields_cut(&lines, ' '), &us) ? us : 0;
}

/* A node that is back as a primary begins a new history. One that is back as a replica leaves the
 * old history, in a piece that lacks its group, and its part ends there. */
static void note_part(struct group_copy *known, const struct group_copy *added, bool has_all,
                      bool is_of_old_moonctl, int64_t at_us)
{
    int64_t stamp_us = part_stamp_of(added, at_us), start_us = start_of_history(added);
    bool has_restarted = start_us > known->until_us;
    if (added->until_us <= known->until_us) return;
    if (known->doubt == DOUBT_UNLESS_IT_GOES_ON && has_all && !has_restarted)
        known->doubt = DOUBT_NONE;
    if (!is_of_old_moonctl || stamp_us <= known->until_us || stamp_us > added->until_us) return;
    known->sure_us = part_time_of(known, known->until_us);
    if (has_restarted)
        known->doubt = stamp_us < start_us ? DOUBT_RESTARTED : DOUBT_NONE;
    else if (!has_all && owners_serve(owners_line(&added->slots, INT64_MAX)))
        known->doubt = DOUBT_UNLESS_IT_GOES_ON;
}

void doubts_note(struct manifest *whole, const struct manifest *piece, bool has_all, int64_t at_us)
{
    size_t count = manifest_own_parts(whole), added = manifest_own_parts(piece);
    for (size_t i = 0; whole->of_cluster && at_us != AT_THE_END && i < count && i < added; i++)
        note_part(manifest_part(whole, i), manifest_part(piece, i), has_all,
                  piece->is_of_old_moonctl, at_us);
}

/* A later backup of the same node may know that it was a primary at that moment. */
static bool is_vouched_for(const struct group_copy *p, const struct buf *candidates, int64_t at_us)
{
    EACH_IN (const struct candidate, c, candidates) {
        const struct group_copy *other = c->part;
        if (other->doubt == DOUBT_NONE && strcmp(other->node, p->node) == 0 &&
            part_covers(other, at_us) &&
            owners_serve(owners_line(&other->slots, part_stamp_of(other, at_us))))
            return true;
    }
    return false;
}

void doubts_report(const struct buf *candidates, int64_t at_us)
{
    EACH_IN (const struct candidate, c, candidates) {
        if (c->part->doubt == DOUBT_NONE || slot_set_count(&c->slots) == 0 ||
            is_vouched_for(c->part, candidates, at_us))
            continue;
        cli_progress_end();
        fprintf(
            stderr,
            "WARNING: %u slots may lack writes of that moment. moonctl 0.2.0 archived them from "
            "%s around a restart or failover, and did not note whether that node was still the "
            "primary. Its log tells. The archive is sure of them up to %s\n",
            slot_set_count(&c->slots), c->part->address, time_text_of(c->part->sure_us).text);
    }
}

bool doubts_are_at_end(struct repository *r, const struct backup *b)
{
    struct buf file = {.tag = MEM_CONN};
    struct manifest piece;
    struct bytes frames;
    size_t count = COUNT_IN(struct store_name, &b->pieces);
    manifest_init(&piece);
    bool is_old = count > 0 && b->manifest.of_cluster &&
                  backup_get_piece(&r->store, b, count - 1, &file, &piece, &frames) == CLI_OK &&
                  piece.is_of_old_moonctl;
    manifest_free(&piece);
    buf_free(&file);
    return is_old;
}
