/* cli/doctor.h: declarations shared by doctor.c, doctor_host.c and doctor_zones.c. */
#ifndef MOON_CLI_DOCTOR_H
#define MOON_CLI_DOCTOR_H

#include "cli/cli.h"

enum verdict { VERDICT_OK, VERDICT_SKIPPED, VERDICT_WARNING, VERDICT_PROBLEM };
/* Prints one finding. `advice` says why it matters and what to do, and is shown unless the check
 * passed. */
void doctor_report(const char *check, enum verdict verdict, const char *advice, const char *fmt,
                   ...) PRINTF_LIKE(4, 5);

static inline enum verdict warn_if(bool bad)
{
    return bad ? VERDICT_WARNING : VERDICT_OK;
}

struct resp_value;
/* Checks the kernel, limits, disk and permissions, if the node with this INFO and these settings runs on this
 * machine (doctor_host.c). */
void doctor_check_host(struct bytes info, const struct resp_value *settings);
/* Checks whether the cluster would survive the loss of each zone. `infos` has each member's INFO
 * (doctor_zones.c). */
struct members;
void doctor_check_zones(const struct members *members, const struct bytes *infos);

#endif
