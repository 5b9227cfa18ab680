/* cli/peer.h: a connection to a node, in RESP3. The first failure sticks, as in stdio: later calls do nothing and
 * return a null reply, so a verb asks what it needs and looks once, with peer_check(). */
#ifndef MOON_CLI_PEER_H
#define MOON_CLI_PEER_H

#include "cli/target.h"
#include "shard/link/link.h"
#include "shard/resp/fields.h"

struct peer {
    const char *verb; /* It is used in messages. */
    struct target target;
    char address[300]; /* The address as people see it. */
    struct link link;
    struct arena arena; /* Holds the replies until peer_forget() or peer_close(). */
    enum cli_exit failure;
    bool has_answered; /* The node has answered on this connection. */
    char why[512];
    const char *next_step;
};
#define PEER(name) ((struct peer){.verb = (name), .target = TARGET_PRESET, .link.fd = -1})
#define PEER_OPTIONS(p) TARGET_OPTIONS(&(p)->target)

/* Resolves the target, connects and logs in. Says what is wrong. */
enum cli_exit peer_open(struct peer *p);
/* Connects, or does so again, to a resolved target. Says nothing. */
bool peer_connect(struct peer *p);
void peer_close(struct peer *p); /* It also takes a peer that was never opened. */
void peer_forget(struct peer *p);
enum cli_exit peer_check(const struct peer *p); /* Prints the failure, if there is one. */
enum cli_exit peer_exit_of(struct bytes error); /* Returns the exit status for an error reply. */
/* Makes that the failure, unless there is one. Always false. */
bool peer_fail(struct peer *p, enum cli_exit code, const char *next_step, const char *fmt, ...)
    PRINTF_LIKE(4, 5);

/* For pipelines and streams; false after a failure. The last one drops what was read, and appends to link.in what comes in time. */
bool peer_flush(struct peer *p);
MUST_CHECK bool peer_read_bytes(struct peer *p, struct bytes *out);
MUST_CHECK bool peer_receive(struct peer *p, int wait_ms);

/* Queues a command; the next read sends the queue. */
#define PEER_SEND(p, ...) LINK_ADD(&(p)->link, __VA_ARGS__)
const struct resp_value *peer_read(struct peer *p);
/* Makes an error reply a failure; returns other replies as they are. */
const struct resp_value *peer_expect(struct peer *p, const struct resp_value *reply);
/* One command of words up to NULL, and its reply. For PEER_CALL an error reply is a failure. */
const struct resp_value *peer_try(struct peer *p, const char *const *words);
#define PEER_TRY(p, ...) peer_try(p, (const char *const[]){__VA_ARGS__, NULL})
#define PEER_CALL(p, ...) peer_expect(p, PEER_TRY(p, __VA_ARGS__))

/* Returns INFO everything, followed in a cluster by CLUSTER INFO. */
struct bytes peer_info(struct peer *p);
/* A directive, as CONFIG GET has it. Says what is wrong. */
enum cli_exit peer_setting(struct peer *p, const char *name, char *out, size_t size);

#endif
