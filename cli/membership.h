/* cli/membership.h: the steps of `moonctl node add` and `node remove`. Steps that an interrupted
 * run has already done are skipped. Each function prints its errors. */
#ifndef MOON_CLI_MEMBERSHIP_H
#define MOON_CLI_MEMBERSHIP_H

#include "cli/members.h"

/* These two functions only mark a member in the list, and must be called before any member_peer().
 * A name is an address, or the id of a member. */
enum cli_exit membership_plan_join(struct members *list, const char *name);
enum cli_exit membership_plan_leave(struct members *list, const char *name);
/* These two functions add or remove all members that are marked in the list, waiting up to wait_s
 * for each. */
enum cli_exit membership_join(struct members *list, double wait_s);
enum cli_exit membership_leave(struct members *list, double wait_s);

#endif
