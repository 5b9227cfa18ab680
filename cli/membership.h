/* cli/membership.h: the steps of `moonctl node add` and `node remove`. What an interrupted run has done already is passed
 * over. Each function says what is wrong. */
#ifndef MOON_CLI_MEMBERSHIP_H
#define MOON_CLI_MEMBERSHIP_H

#include "cli/members.h"

/* These two change only the list, before any member_peer(). A name is an address, or the id of a member. */
enum cli_exit membership_plan_join(struct members *list, const char *name);
enum cli_exit membership_plan_leave(struct members *list, const char *name);
/* For all that are marked in the list; wait_s is for each. */
enum cli_exit membership_join(struct members *list, double wait_s);
enum cli_exit membership_leave(struct members *list, double wait_s);

#endif
