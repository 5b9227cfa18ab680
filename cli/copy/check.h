/* cli/copy/check.h: a follower's part in comparing a second site with its source
 * (node/data/site/compare.c). It hands the source's facts to the target, and decides when the slots that
 * differ are copied again. Only the follower's thread uses it. */
#ifndef MOON_CLI_COPY_CHECK_H
#define MOON_CLI_COPY_CHECK_H

#include "cli/copy/sink.h"

struct check {
    bool is_off;     /* The target cannot check facts, or has refused some of the source's data. */
    bool needs_keys; /* The target has other tag rules, and needs facts about each key. */
    struct slot_set differing;
    double found_s, not_before_s; /* found_s is 0 while no slot differs. */
    uint32_t repairs;
};
/* Tells the source which facts to send. */
void check_ask(const struct check *c, struct peer *source);
/* Has the target check a landmark's facts about `slots`, of which it must have all earlier writes. */
void check_facts(struct check *c, struct sink *sink, const struct slot_set *slots,
                 struct bytes facts);
/* Returns true, with the slots to copy again, if a repair is due. The target has then set its files
 * aside. */
bool check_begin_repair(struct check *c, struct sink *sink, struct slot_set *slots_out);
/* Tells the target that these slots were copied again, which ends its alert. */
void check_note_copied(struct check *c, struct sink *sink, const struct slot_set *slots);

#endif
