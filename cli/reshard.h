/* cli/reshard.h: a plan of which slots go to which primary, carried out as atomic migrations. */
#ifndef MOON_CLI_RESHARD_H
#define MOON_CLI_RESHARD_H

#include "cli/members.h"
#include "shard/base/slot.h"

struct reshard {
    struct members *members;
    /* A slot without an owner has NULL, and is not moved. */
    struct member *from[SLOT_COUNT], *to[SLOT_COUNT];
};
/* Waits until no migration runs in the cluster. One left by a killed moonctl would make the plan
 * outdated. */
void reshard_await_idle(struct peer *node);
/* Creates a plan with the current slot owners and no moves. */
struct reshard *reshard_new(struct members *members);
void reshard_free(struct reshard *r);
/* Sets owners[slot] for a list like "0-99,200". Returns false if the text is not such a list. */
bool reshard_set(struct member **owners, struct bytes ranges, char separator, struct member *m);
/* Plans the fewest moves that give all remaining primaries an equal share. Returns false if no
 * primary remains. */
MUST_CHECK bool reshard_balance(struct reshard *r);
/* Prints the plan, and returns the number of slots that move. */
uint32_t reshard_show(const struct reshard *r);
enum cli_exit reshard_run(struct reshard *r);

#endif
