/* shard/base/assert.c: reports a failed assertion and aborts the process. */
#include "shard/base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

void assert_fail(const char *expr, const char *file, int line)
{
    /* dprintf takes no lock that the failing thread might hold, and has no buffer that abort()
     * would lose. */
    (void)dprintf(STDERR_FILENO, "%s:%d: assertion failed: %s\n", file, line, expr);
    abort();
}
