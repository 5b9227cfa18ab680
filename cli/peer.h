/* cli/peer.h: a connection to a node, in RESP3. The first failure is remembered, as in stdio: later
 * calls do nothing and return a null reply. So a verb sends all its commands and checks once, with
 * peer_check(). */
#ifndef MOON_CLI_PEER_H
#define MOON_CLI_PEER_H

#include "cli/target.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"

struct peer {
    const char *verb; /* The verb's name, for error messages. */
    struct target target;
    char address[300]; /* The address as shown in messages. */
    struct link link;
    struct arena arena; /* Holds the replies until peer_forget() or peer_close(). */
    enum cli_exit failure;
    bool has_answered; /* The node has answered on this connection. */
    char why[512];
    const char *next_step;
};
#define PEER(name) ((struct peer){.verb = (name), .target = TARGET_PRESET, .link.fd = -1})
#define PEER_OPTIONS(p) TARGET_OPTIONS(&(p)->target)

/* Resolves the target, connects and logs in. Prints any error. */
enum cli_exit peer_open(struct peer *p);
/* Connects or reconnects to a resolved target. Prints nothing. */
bool peer_connect(struct peer *p);
void peer_close(struct peer *p); /* It is safe on a peer that was never opened. */
void peer_forget(struct peer *p);
enum cli_exit peer_check(const struct peer *p); /* Prints the failure, if there is one. */
enum cli_exit peer_exit_of(struct bytes error); /* Returns the exit status for an error reply. */
/* Records a failure, unless there already is one. Always returns false. */
bool peer_fail(struct peer *p, enum cli_exit code, const char *next_step, const char *fmt, ...)
    PRINTF_LIKE(4, 5);

/* These three functions are for pipelines and streams, and return false after a failure.
 * peer_receive() drops the consumed input, and appends to link.in what arrives within wait_ms. */
bool peer_flush(struct peer *p);
MUST_CHECK bool peer_read_bytes(struct peer *p, struct bytes *out);
MUST_CHECK bool peer_receive(struct peer *p, int wait_ms);

/* Queues a command; the next read sends the queue. */
#define PEER_SEND(p, ...) LINK_ADD(&(p)->link, __VA_ARGS__)
const struct resp_value *peer_read(struct peer *p);
/* Makes an error reply a failure; returns other replies as they are. */
const struct resp_value *peer_expect(struct peer *p, const struct resp_value *reply);
/* Sends one command, given as NULL-terminated arguments, and returns its reply. With PEER_CALL, an
 * error reply counts as a failure. */
const struct resp_value *peer_try(struct peer *p, const char *const *words);
#define PEER_TRY(p, ...) peer_try(p, (const char *const[]){__VA_ARGS__, NULL})
#define PEER_CALL(p, ...) peer_expect(p, PEER_TRY(p, __VA_ARGS__))

/* Returns INFO everything, followed in a cluster by CLUSTER INFO. */
struct bytes peer_info(struct peer *p);
/* Reads one setting with CONFIG GET. Prints any error. */
enum cli_exit peer_setting(struct peer *p, const char *name, char *out, size_t size);

#endif
