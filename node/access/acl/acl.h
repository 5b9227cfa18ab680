/* node/access/acl/acl.h: users, authentication and permission checks. Users change only while all other
 * workers are paused (node/requests/dispatch/barrier.h), so every worker reads them without a lock. */
#ifndef MOON_NODE_ACCESS_ACL_ACL_H
#define MOON_NODE_ACCESS_ACL_ACL_H

#include "node/core/session.h"
#include "shard/base/buf.h"
#include "shard/exec/spec.h"

struct call;
struct conn;
struct for_conn;
struct request;
struct worker;

/* ---- Authenticating a connection */

/* Sets the user of a new connection, or of one after RESET. */
void acl_begin_session(struct session *s);
/* Authenticates for AUTH and HELLO ... AUTH. On false it has replied with the error. */
bool acl_log_in(struct call *c, struct bytes name, struct bytes password);
/* Tells whether that is the login of a declared job, which has all rights. */
extern bool (*acl_is_job)(struct bytes name, struct bytes password);
/* Authenticates without replying, for a caller that keeps only the sha256_text() of the
 * password. */
bool acl_log_in_by_hash(struct conn *c, struct bytes name, const char *hash);
/* Switches to a user without a password check, because a certificate has proved the identity.
 * Returns false if the user does not exist or is off. */
bool acl_become(struct session *s, struct bytes name);
bool acl_default_is_open(void); /* True if a connection becomes the default user without AUTH. */
/* Returns the key prefix of the user's workspace=id rule, or an empty string. */
struct bytes acl_workspace(uint16_t user);
bool acl_has_no_password(uint16_t user);
/* Authenticates a session without replying or logging. MULTI uses it to predict the user for the
 * commands queued after an AUTH. */
bool acl_try(struct session *s, struct bytes name, struct bytes password);
/* Returns the user's name as a C string. ACL_NOBODY is shown as "default". */
const char *acl_user_name(uint16_t user);
/* Computes the sha256_text() of all the user's rules. It is equal on two nodes if the user is
 * defined alike. */
void acl_digest(uint16_t user, char *text_out);
bool acl_find_user(struct bytes name, uint16_t *user_out);

/* ---- Checking a user's permissions */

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
    uint32_t at; /* The index of the argument that names the key, channel or database. */
};
struct acl_verdict acl_check(uint16_t user, const struct request *rq);
/* Checks the keys that a request uses without naming them, such as the patterns of SORT or the
 * prefixes of an index in the database rq->key.db. Returns NULL or a static error text. */
const char *acl_refuse_patterns(uint16_t user, const struct request *rq);
/* A channel pattern is allowed only if a rule has exactly the same text. */
bool acl_may_channel(uint16_t user, struct bytes channel, bool is_pattern);

/* acl_note() records a denial for ACL LOG and INFO. `c` is the client's connection. If that is
 * on another worker, `c` is NULL and `of` identifies it. */
enum acl_context { ACL_TOPLEVEL, ACL_MULTI, ACL_SCRIPT };
void acl_note(const struct conn *c, const struct for_conn *of, struct acl_verdict v,
              const struct request *rq, enum acl_context context);
/* Returns the error text for a denial. It is valid until the next call on this thread. */
const char *acl_why(uint16_t user, struct acl_verdict v, const struct request *rq,
                    enum acl_context context);
/* Returns the error that EXEC gives for a command whose permission was revoked after it was
 * queued. */
const char *acl_why_not_any_more(enum acl_denied denied);

void acl_reset_denials(void);

/* Each worker calls this after users have changed. It closes or unblocks the connections that
 * have lost a right that they are using. A connection for which `is_asker` is true gets its
 * reply before it is closed. */
void acl_review(struct worker *w, bool (*is_asker)(const struct conn *c));

/* ---- Roles are stored among the users. A blank in front of their names, which no user's name can
 * have, tells them apart and sorts them first. */

#define USER_NAME_MAX 512u
static inline bool acl_is_role(struct bytes name)
{
    return name.len > 0 && name.data[0] == ' ';
}
struct acl_role_name {
    char text[USER_NAME_MAX + 2];
};
/* Returns the stored name of a role. One that is too long stays so. */
struct bytes acl_role_name(struct bytes role, struct acl_role_name *storage);
/* Returns why a command may not give a user this name, or NULL. */
const char *acl_refuse_user_name(struct bytes name);
/* Returns true if the role is in a list like that of `role=`. */
bool acl_lists_role(struct bytes roles, struct bytes role);
#define ACL_NO_ROLE "The role '%.*s' does not exist: create it with ACL SETROLE"
#define ACL_ROLE_IN_USE                                                                            \
    "The role '%.*s' is held by the user '%.*s': take it away with ACL SETUSER first"
/* The rules that take all rights from a role, which has no `reset`. */
#define ACL_ROLE_RESET "resetkeys resetchannels alldbs -@all clearselectors"

/* ---- users as lists of strings ("words"), for the cluster's catalog (share.c). A function with
 * `why` writes its error there and returns false. */

typedef void acl_visitor(void *ctx, const struct bytes *words, uint32_t count);
void acl_each_user(acl_visitor *visit, void *ctx);
bool acl_each_user_in_file(acl_visitor *visit, void *ctx, struct buf *why);
/* Lists the users as a restart would find them right after ACL SAVE or CONFIG REWRITE. */
bool acl_each_user_as_saved(acl_visitor *visit, void *ctx, struct buf *why);
struct acl_edit {
    /* The user's current words (only the name for a new user), and the ACL SETUSER rules to
     * apply. */
    const struct bytes *words, *rules;
    uint32_t count, rules_count;
};
bool acl_edit_user(const struct acl_edit *edit, acl_visitor *visit, void *ctx, struct buf *why);
/* Returns true for the default user as it is without any configuration. */
bool acl_is_built_in(const struct bytes *words, uint32_t count);
/* Like acl_is_built_in(), but the user may also have one password, as from requirepass. */
bool acl_is_plain_default(const struct bytes *words, uint32_t count);
/* Call acl_put_user() and acl_remove_user() only while the other workers are paused. A user whose
 * rules cannot be parsed is stored as off. */
bool acl_put_user(const struct bytes *words, uint32_t count, struct buf *why);
void acl_remove_user(struct bytes name);
/* Reports the password hashes of the users who may run CLUSTER MEET, the default user first. An
 * empty hash stands for a user who needs no password. */
void acl_each_admin_password(void (*visit)(void *ctx, struct bytes hash), void *ctx);
/* The passwords of users who may run CLUSTER MEET, as far as this node has seen them in a rule or a
 * login. */
extern struct bus_vault acl_vault;
extern _Atomic uint32_t acl_file_uses; /* Counts the uses of aclfile by ACL SAVE and ACL LOAD. */

/* ---- Loading the users at startup, and the ACL settings */

struct acl_opts {
    char file[256]; /* The setting aclfile; empty if the users are in the configuration. */
    int64_t log_max;
    uint32_t all_channels; /* The setting acl-pubsub-default: new users may use all channels. */
};
extern struct acl_opts acl_opts;

/* Stores the words of a "user" or "role" line of the configuration. acl_validate_lines() validates them once
 * all settings are known. */
void acl_take_line(const struct bytes *words, int n, const char *where);
void acl_validate_lines(struct buf *reasons);
/* Loads the users, from the data directory and before the workers start. On false it has logged
 * the reason. */
bool acl_start(void);
/* Applies a changed requirepass to the default user. */
void acl_password_changed(void);
/* Writes the "user ..." lines for CONFIG REWRITE. */
void acl_write_lines(struct buf *out);
/* Deletes the file `users`, because the configuration or the Raft log now holds all users. */
void acl_forget_kept(void);

#endif
