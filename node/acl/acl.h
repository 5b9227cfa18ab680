/* node/acl/acl.h: users, and who may do what. Users change while all other workers are paused (dispatch/barrier.h): what
 * they may is read as plain fields. */
#ifndef MOON_NODE_ACL_ACL_H
#define MOON_NODE_ACL_ACL_H

#include "node/session.h"
#include "shard/base/buf.h"
#include "shard/exec/spec.h"

struct call;
struct conn;
struct for_conn;
struct request;
struct worker;

/* ---- who somebody is */

void acl_begin_session(struct session *s); /* as a new connection, and after RESET */
/* What AUTH and HELLO … AUTH do. False: replied why not. */
bool acl_log_in(struct call *c, struct bytes name, struct bytes password);
/* The same without a reply, for who keeps only the sha256_text() of the password. */
bool acl_log_in_by_hash(struct conn *c, struct bytes name, const char *hash);
/* What something better than a password has shown, a certificate. False: nobody has that name, or he is off. */
bool acl_become(struct session *s, struct bytes name);
bool acl_default_is_open(void);            /* who says nothing is the default user */
struct bytes acl_workspace(uint16_t user); /* the prefix of its rule workspace=id; empty: none */
bool acl_has_no_password(uint16_t user);
/* The same for the commands behind it in a transaction, before it has run. */
bool acl_try(struct session *s, struct bytes name, struct bytes password);
/* For CLIENT LIST, by NUL-terminated text; ACL_NOBODY is shown as default. */
const char *acl_user_name(uint16_t user);
/* The sha256_text() of all his rules: equal on two nodes if he is defined alike. */
void acl_digest(uint16_t user, char *text_out);
bool acl_find_user(struct bytes name, uint16_t *user_out);

/* ---- what he may */

enum acl_denied {
    ACL_OK,
    ACL_DENIED_COMMAND,
    ACL_DENIED_DATABASE,
    ACL_DENIED_KEY,
    ACL_DENIED_CHANNEL,
    ACL_DENIED_AUTH
};
struct acl_verdict {
    enum acl_denied denied;
    uint32_t at; /* the argument that names the key, the channel or the database */
};
struct acl_verdict acl_check(uint16_t user, const struct request *rq);
/* Checks the keys that a request uses without naming them: the patterns of SORT, the prefixes of an index in the database
 * rq->key.db. Returns NULL or the error, a static text. */
const char *acl_refuse_patterns(uint16_t user, const struct request *rq);
/* A pattern of channels is allowed if a rule has the same text. */
bool acl_may_channel(uint16_t user, struct bytes channel, bool is_pattern);

/* Writes a refusal down (ACL LOG, INFO). c: whose request it is, or NULL: of `of`, on another worker. */
enum acl_context { ACL_TOPLEVEL, ACL_MULTI, ACL_SCRIPT };
void acl_note(const struct conn *c, const struct for_conn *of, struct acl_verdict v,
              const struct request *rq, enum acl_context context);
/* Why, good until the next call on this thread. */
const char *acl_why(uint16_t user, struct acl_verdict v, const struct request *rq,
                    enum acl_context context);
/* What EXEC answers in place of a command that was allowed when it was queued. */
const char *acl_why_not_any_more(enum acl_denied denied);

void acl_reset_denials(void);

/* Each worker, after users have changed: connections lose what their user has lost. One that `is_asker` still gets its
 * reply before it is closed. */
void acl_review(struct worker *w, bool (*is_asker)(const struct conn *c));

/* ---- users as words, for the catalog of a cluster (share.c). Those with `why` return false if it has an error. */

typedef void acl_told(void *ctx, const struct bytes *words, uint32_t count);
void acl_each_user(acl_told *told, void *ctx);
bool acl_each_user_in_file(acl_told *told, void *ctx, struct buf *why);
/* As a start would find them, right after ACL SAVE or CONFIG REWRITE. */
bool acl_each_user_as_saved(acl_told *told, void *ctx, struct buf *why);
struct acl_edit {
    const struct bytes *words, *rules; /* of a new user only the name; as in ACL SETUSER */
    uint32_t count, rules_count;
};
bool acl_edit_user(const struct acl_edit *edit, acl_told *told, void *ctx, struct buf *why);
bool acl_is_built_in(const struct bytes *words,
                     uint32_t count); /* default, whom nobody has configured */
bool acl_is_plain_default(const struct bytes *words,
                          uint32_t count); /* likewise, but for requirepass */
/* These two while the others are paused. A user whose rules cannot be read is put there as off. */
bool acl_put_user(const struct bytes *words, uint32_t count, struct buf *why);
void acl_remove_user(struct bytes name);
/* The password hashes of those who may run CLUSTER MEET, default first. Empty: one needs none. */
void acl_each_admin_password(void (*told)(void *ctx, struct bytes hash), void *ctx);
extern _Atomic uint32_t acl_file_uses; /* rises with each ACL SAVE and ACL LOAD */

/* ---- the start, and settings */

struct acl_opts {
    char file[256]; /* empty: users are in the configuration */
    int64_t log_max;
    uint32_t all_channels; /* acl-pubsub-default: new users may all of them */
};
extern struct acl_opts acl_opts;

/* The words behind "user" of a line of the configuration. They are judged when all settings are known. */
void acl_take_line(const struct bytes *words, int n, const char *where);
void acl_judge_lines(struct buf *reasons);
/* In the data directory, before there are workers. False: why was logged. */
bool acl_start(void);
/* requirepass is another one. */
void acl_password_changed(void);
/* What CONFIG REWRITE puts in the place of all lines "user …". */
void acl_write_lines(struct buf *out);

#endif
