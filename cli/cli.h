/* cli/cli.h: what every verb of moonctl shares: exit codes, the table entry of a verb, and error
 * messages. It is single-threaded unless a verb starts threads of its own. */
#ifndef MOON_CLI_CLI_H
#define MOON_CLI_CLI_H

#include <stdatomic.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

/* Scripts rely on these numbers, so never renumber them. */
enum cli_exit {
    CLI_OK = 0,
    CLI_FAILED = 1,
    CLI_USAGE = 2,
    CLI_NOT_FOUND = 3,
    CLI_AUTH = 4,
    CLI_REFUSED = 5, /* The action was refused for safety, or a precondition does not hold. */
    CLI_TIMEOUT = 6,
    CLI_NO_QUORUM = 7,
    CLI_UNHEALTHY = 10
};

/* One row per verb, in main.c. run() gets argv[0] = the verb's name. */
struct cli_verb {
    const char *name;
    const char
        *summary; /* One line, without a full stop. NULL hides a verb that another has replaced. */
    enum cli_exit (*run)(int argc, char **argv);
};

enum cli_exit cli_backup(int argc, char **argv);
enum cli_exit cli_backup_check(int argc, char **argv); /* Only checks the arguments. */
enum cli_exit cli_bench(int argc, char **argv);
enum cli_exit cli_cluster(int argc, char **argv);
enum cli_exit cli_completion(int argc, char **argv);
enum cli_exit cli_config(int argc, char **argv);
bool cli_setting_looks_secret(struct bytes name);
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
enum cli_exit cli_cluster_transactions(int argc, char **argv);
enum cli_exit cli_cluster_restart(int argc, char **argv);
enum cli_exit cli_cluster_upgrade(int argc, char **argv);

/* Prints "moonctl: what: why" to stderr, and then `next` (the suggested next step) on its own line
 * unless it is NULL. Returns `code`, so that a verb can return the result. */
COLD enum cli_exit cli_fail(enum cli_exit code, const char *next, const char *fmt, ...)
    PRINTF_LIKE(3, 4);

/* Returns the one of `count` candidates that is nearest to `word` by edit distance, or NULL if none
 * is close enough. */
const char *cli_nearest(const char *word, const char *const *candidates, size_t count);

#define BYTES_ARG(b) (int)(b).len, (const char *)(b).data /* Expands to the arguments for "%.*s". */

/* Returns a NUL-terminated copy that is never freed. */
char *cli_keep(struct bytes text);
/* Returns a small file's text without its byte order mark, or NULL with errno set. The text is
 * never freed. */
char *cli_read_file(const char *path);

double cli_now_s(void); /* Reads the monotonic clock. */
void cli_sleep(double seconds);

/* ---- Progress, prompts and signals (terminal.c) */

/* Shows progress on stderr, once the work has lasted a second. On a terminal the line is redrawn;
 * otherwise one is printed every ten seconds. */
void cli_progress(const char *fmt, ...) PRINTF_LIKE(1, 2);
void cli_progress_end(void);
/* cli_can_confirm() is true if there is a terminal to prompt on, and cli_confirm() if the user
 * answers yes. Otherwise they print the reason. */
bool cli_can_confirm(void);
bool cli_confirm(const char *question);
/* Makes Ctrl-C set cli_interrupted and end any wait, instead of ending the process. */
void cli_catch_interrupt(void);
void cli_catch_stop(void); /* Like cli_catch_interrupt(), but also for SIGTERM. */
extern atomic_bool cli_interrupted;
/* True if a node runs this process as a declared job. */
bool cli_is_job(void);
/* Tells the node that its job works, so that the errors printed so far are over. */
void cli_job_is_well(void);

#endif
