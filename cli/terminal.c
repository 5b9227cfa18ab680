/* Progress, questions and Ctrl-C. */
#include "cli/cli.h"

#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "shard/resp/fields.h"
#include "shard/resp/job.h"

atomic_bool cli_interrupted;
static bool progress_shown;

/* Returns the escape sequence that erases the rest of a terminal line. The web console runs moonctl
 * with MOONCTL_PROGRESS set, and gets the same progress lines without it. */
static const char *erase_rest(void)
{
    return isatty(STDERR_FILENO) ? "\033[K" : "";
}

void cli_progress(const char *fmt, ...)
{
    static double next_s;
    /* A job's processes share one pipe, and an unfinished line would hide the next message. */
    if (cli_is_job()) return;
    bool for_console = getenv("MOONCTL_PROGRESS") != NULL;
    if (next_s == 0) next_s = cli_now_s() + !for_console;
    if (cli_now_s() < next_s) return;
    char line[256];
    va_list args;
    va_start(args, fmt);
    vsnprintf(line, sizeof line, fmt, args);
    va_end(args);
    progress_shown = for_console || isatty(STDERR_FILENO);
    next_s = cli_now_s() + (progress_shown ? 0.1 : 10);
    if (progress_shown)
        fprintf(stderr, "\r%.*s%s", for_console ? 255 : 79, line, erase_rest());
    else
        fprintf(stderr, "%s\n", line);
}

void cli_progress_end(void)
{
    if (progress_shown) fprintf(stderr, "\r%s", erase_rest());
    progress_shown = false;
}

bool cli_can_confirm(void)
{
    if (isatty(STDIN_FILENO)) return true;
    cli_fail(CLI_REFUSED, "If you mean it, add --yes.",
             "this is no terminal to ask at, and --yes is missing");
    return false;
}

bool cli_confirm(const char *question)
{
    char line[256];
    if (!cli_can_confirm()) return false;
    fprintf(stderr, "%s Type yes: ", question);
    struct bytes answer = bytes_of(fgets(line, sizeof line, stdin) != NULL ? line : "");
    clearerr(stdin);
    if (bytes_is(fields_cut(&answer, '\n'), "yes")) return true;
    cli_fail(CLI_REFUSED, NULL, "nothing was changed");
    return false;
}

static void note_interrupt(int signal_number)
{
    (void)signal_number;
    cli_interrupted = true;
}

void cli_catch_interrupt(void)
{
    (void)sigaction(SIGINT, &(struct sigaction){.sa_handler = note_interrupt}, NULL);
}

void cli_catch_stop(void)
{
    cli_catch_interrupt();
    (void)sigaction(SIGTERM, &(struct sigaction){.sa_handler = note_interrupt}, NULL);
}

bool cli_is_job(void)
{
    return getenv(JOB_VARIABLE) != NULL;
}

void cli_job_is_well(void)
{
    cli_progress_end();
    if (cli_is_job()) fputs(JOB_IS_WELL "\n", stderr);
}
