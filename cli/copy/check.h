/* cli/copy/check.h: compares a standby with its source. A primary of the source returns facts about
 * its keys, and logs a note at that moment (node/data/site/notes.c). When the standby is exactly at
 * that note, its primaries check the facts. */
#ifndef MOON_CLI_COPY_CHECK_H
#define MOON_CLI_COPY_CHECK_H

#include "cli/copy/sink.h"
#include "shard/rdb/standby_event.h"

struct check {
    bool needs_keys;  /* The target has other tag rules, and needs facts about each key. */
    uint64_t asked;   /* Counts the notes that were asked only for facts. */
    struct buf facts; /* Those whose notes have not passed yet. */
    double asked_s, found_s, not_before_s; /* found_s is 0 while no slot differs. */
    uint32_t repairs;
};
bool check_wants_facts(struct check *c);
/* Asks a primary for a note: always, or only if it has facts. */
void check_ask(struct check *c, struct peer *primary, uint64_t id, bool always, bool wants_facts);
/* Drops the facts of that note, after checking them if the target is exactly there. */
void check_at_note(struct check *c, struct sink *sink, struct standby_note note, bool is_exact);
void check_forget_facts(struct check *c);
/* Returns true once for a difference. The pause between two repairs doubles each time. */
bool check_wants_repair(struct check *c);
/* Tells the target that these slots are copied again, which ends its alert. */
void check_note_copied(struct check *c, struct sink *sink, const struct slot_set *slots);

#endif
