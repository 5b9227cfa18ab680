/* Progress, questions and Ctrl-C. */
#include "cli/cli.h"

#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include "shard/resp/fields.h"

atomic_bool cli_interrupted;
static bool progress_shown;

void cli_progress(const char *fmt, ...)
{
    static double next_s;
    if (next_s == 0) next_s = cli_now_s() + 1;
    if (cli_now_s() < next_s) return;
    char line[256];
    va_list args;
    va_start(args, fmt);
    vsnprintf(line, sizeof line, fmt, args);
    va_end(args);
    progress_shown = isatty(STDERR_FILENO);
    next_s = cli_now_s() + (progress_shown ? 0.1 : 10);
    fprintf(stderr, progress_shown ? "\r%.79s\033[K" : "%s\n", line);
}

void cli_progress_end(void)
{
    if (progress_shown) fputs("\r\033[K", stderr);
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
