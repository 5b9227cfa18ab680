/* cli/copy/source_rules.h: the tag rules of an import's source, which may change while it follows.
 * Each follower has the rules of its place in the stream, from the steps there
 * (shard/rdb/rules_step.h). The target already has the keys that move, so their moves are left out.
 * But a follower writes such a key only after the one that had it before has sent its last write.
 * If that cannot be shown, all followers copy again. A target that is a cluster then makes the same
 * change, and keeps the rules that only it has. */
#ifndef MOON_CLI_COPY_SOURCE_RULES_H
#define MOON_CLI_COPY_SOURCE_RULES_H

#include "cli/copy/sink.h"
#include "shard/rdb/rules_step.h"

/* ---- On a follower's thread. */

void source_rules_begin(void);
void source_rules_end(void);
/* Takes the rules of a snapshot of these slots. A full one replaces the follower's rules. */
void source_rules_take_copy(const struct tag_rules *rules, const struct slot_set *slots,
                            bool is_full);
/* Takes a step, after all earlier commands have been answered. `live` has the slots whose writes are
 * all in the target. Returns false if another follower has yet to reach the change; call it again,
 * and finally with `gives_up`. */
bool source_rules_take_step(struct bytes step, const struct slot_set *live, bool gives_up);
enum source_rules_verdict {
    SOURCE_RULES_HOLD,
    SOURCE_RULES_IN_DOUBT, /* The target may have wrong values. A copy follows after the change. */
    SOURCE_RULES_COPY,     /* The follower must make a full copy now. */
};
enum source_rules_verdict source_rules_judge(const struct slot_set *owned);
void source_rules_will_copy(void); /* Call it before asking for a full copy. */
/* Changes the target's rules if that is due, or waits while another follower does. Call it often, when
 * all commands have been answered. */
void source_rules_bring(struct sink *sink);
/* Returns true if the stream's commands on this key only move it. */
bool source_moves(struct bytes key);
const struct tag_rules *source_rules(void); /* Those at this follower's place in the stream. */

/* ---- On any thread. Other threads use the rules that a follower has taken last. */

uint16_t source_slot(struct bytes key);
void source_rules_were_brought(const struct tag_rules *rules); /* No follower may be running. */

#endif
