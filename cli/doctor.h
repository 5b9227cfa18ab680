/* cli/doctor.h: declarations shared by doctor.c and doctor_host.c. */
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

/* Checks the kernel, limits and disk, if the node with this INFO and data directory runs on this
 * machine (doctor_host.c). */
void doctor_check_host(struct bytes info, const char *dir);

#endif
