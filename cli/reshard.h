/* cli/reshard.h: a plan of which slots go to which primary, carried out as atomic migrations. */
#ifndef MOON_CLI_RESHARD_H
#define MOON_CLI_RESHARD_H

#include "cli/members.h"
#include "shard/base/slot.h"

struct reshard {
    struct members *members;
    struct member *from[SLOT_COUNT], *to[SLOT_COUNT]; /* NULL: no owner; it stays */
};
/* Until no migration runs in the cluster: one that a killed moonctl has left would outdate the plan. */
void reshard_await_idle(struct peer *node);
/* With the owners of now, and no moves. */
struct reshard *reshard_new(struct members *members);
void reshard_free(struct reshard *r);
/* Sets owners[slot] of "0-99,200". False: the text is no such list. */
bool reshard_set(struct member **owners, struct bytes ranges, char separator, struct member *m);
/* The fewest moves after which all primaries that stay have an equal share. False: there is none. */
MUST_CHECK bool reshard_balance(struct reshard *r);
uint32_t reshard_show(const struct reshard *r); /* returns how many slots move */
enum cli_exit reshard_run(struct reshard *r);

#endif
