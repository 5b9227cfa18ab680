/* cli/tag_rules.h: a cluster's hash tag rules, which decide the slots of its keys. slot_of_key()
 * uses the rules of the cluster that moonctl writes to.
 * Any thread may call these functions. */
#ifndef MOON_CLI_TAG_RULES_H
#define MOON_CLI_TAG_RULES_H

#include "cli/members.h"
#include "shard/base/slot.h"

/* Returns no rules if the server does not support them. */
struct tag_rules tag_rules_of(struct peer *node);
void tag_rules_use_for_target(struct peer *node);
/* Copies the rules to the target cluster, so that keys that shared a slot still do. */
void tag_rules_bring(struct peer *target, const struct tag_rules *rules);
/* Returns the command line for a rule, quoted for a shell, because clients have chosen its text. */
const char *tag_rules_command(const char *verb, struct bytes rule);
void tag_rules_examine(struct members *members); /* `moonctl doctor` runs this check. */

#endif
