/* cli/cli.h: what every verb of moonctl shares: exit codes, the row of a verb, and how a failure is
 * said. Single-threaded unless a verb starts threads of its own. */
#ifndef MOON_CLI_CLI_H
#define MOON_CLI_CLI_H

#include <stdatomic.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* Scripts rely on these numbers: never renumbered. */
enum cli_exit {
    CLI_OK = 0,
    CLI_FAILED = 1,
    CLI_USAGE = 2,
    CLI_NOT_FOUND = 3,
    CLI_AUTH = 4,
    CLI_REFUSED = 5, /* It was refused for safety, or a precondition does not hold. */
    CLI_TIMEOUT = 6,
    CLI_NO_QUORUM = 7,
    CLI_UNHEALTHY = 10
};

/* One row per verb, in main.c. run() gets argv[0] = the verb's name. */
struct cli_verb {
    const char *name;
    const char *summary; /* One line, without a full stop. */
    enum cli_exit (*run)(int argc, char **argv);
};

enum cli_exit cli_backup(int argc, char **argv);
enum cli_exit cli_bench(int argc, char **argv);
enum cli_exit cli_cluster(int argc, char **argv);
enum cli_exit cli_completion(int argc, char **argv);
enum cli_exit cli_config(int argc, char **argv);
enum cli_exit cli_data(int argc, char **argv);
enum cli_exit cli_demo(int argc, char **argv);
enum cli_exit cli_doctor(int argc, char **argv);
enum cli_exit cli_export(int argc, char **argv);
enum cli_exit cli_failover(int argc, char **argv);
enum cli_exit cli_health(int argc, char **argv);
enum cli_exit cli_import(int argc, char **argv);
enum cli_exit cli_keys(int argc, char **argv);
enum cli_exit cli_node(int argc, char **argv);
enum cli_exit cli_ping(int argc, char **argv);
enum cli_exit cli_pitr(int argc, char **argv);
enum cli_exit cli_raft(int argc, char **argv);
enum cli_exit cli_restore(int argc, char **argv);
enum cli_exit cli_shell(int argc, char **argv);
enum cli_exit cli_slots(int argc, char **argv);
enum cli_exit cli_status(int argc, char **argv);
enum cli_exit cli_top(int argc, char **argv);
/* The actions of `moonctl cluster` (cluster.c); argv[0] is the action. */
enum cli_exit cli_cluster_agent(int argc, char **argv);
enum cli_exit cli_cluster_recover(int argc, char **argv);
enum cli_exit cli_cluster_set(int argc, char **argv);
enum cli_exit cli_cluster_tag_rules(int argc, char **argv);
enum cli_exit cli_cluster_upgrade(int argc, char **argv);

/* Prints to stderr "moonctl: what: why" and, if not NULL, the next step on a line of its own;
 * returns code so that a verb can end with it. */
COLD enum cli_exit cli_fail(enum cli_exit code, const char *next, const char *fmt, ...)
    PRINTF_LIKE(3, 4);

/* The candidate nearest to `word` by edit distance, or NULL if none is near enough to be meant.
 * candidates: an array of count names. */
const char *cli_nearest(const char *word, const char *const *candidates, size_t count);

#define BYTES_ARG(b) (int)(b).len, (const char *)(b).data /* Expands to the arguments for "%.*s". */

/* A copy with a NUL, for the life of the process. */
char *cli_keep(struct bytes text);
/* Returns a small file's text without its byte order mark, kept in the same way, or NULL with errno
 * set. */
char *cli_read_file(const char *path);

double cli_now_s(void); /* Reads the monotonic clock. */
void cli_sleep(double seconds);

/* ---- terminal.c */

/* On stderr, once the work has lasted a second: a line that is redrawn on a terminal, else one every ten seconds. */
void cli_progress(const char *fmt, ...) PRINTF_LIKE(1, 2);
void cli_progress_end(void);
/* These return true if there is a terminal to ask at, and if the answer is yes. Otherwise they
 * print why not. */
bool cli_can_confirm(void);
bool cli_confirm(const char *question);
/* From now on Ctrl-C sets the flag and ends a wait, not the process. */
void cli_catch_interrupt(void);
void cli_catch_stop(void); /* It catches SIGTERM too. */
extern atomic_bool cli_interrupted;

#endif
