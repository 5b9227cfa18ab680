/* node/access/acl/acl_priv.h: the types and functions shared by the files of this folder. Any worker
 * may read the users; they change only while the other workers are paused. */
#ifndef MOON_NODE_ACCESS_ACL_ACL_PRIV_H
#define MOON_NODE_ACCESS_ACL_ACL_PRIV_H

#include "node/access/acl/acl.h"
#include "node/operator/admin/categories.h"
#include "shard/base/limits.h"
#include "shard/base/scope.h"
#include "shard/base/sha.h"

/* ---- list.c: tagged strings packed into one buffer, which is copied and freed as a whole */

struct acl_item {
    uint32_t len, tag;
    uint8_t text[];
};
static inline struct bytes item_text(const struct acl_item *i)
{
    return bytes_view(i->text, i->len);
}
/* Iterate with: for (size_t at = 0; (i = list__next(list, &at)) != NULL;). An item is valid
 * until the list changes. */
struct acl_item *list__next(const struct buf *list, size_t *at);
struct acl_item *list__find(const struct buf *list, uint32_t tag, struct bytes text);
void list__add(struct buf *list, uint32_t tag, struct bytes text);
void list__drop(struct buf *list, struct acl_item *i);

/* ---- rights.c: one set of permissions for commands, keys and channels. A user has one set of
 * its own, and one for each selector. */

enum acl_list { RIGHTS_COMMANDS, RIGHTS_FIRST_ARGS, RIGHTS_RULES, RIGHTS_KEYS, RIGHTS_CHANNELS };
#define RIGHTS_LISTS (RIGHTS_CHANNELS + 1)
enum { KEY_MAY_READ = 1, KEY_MAY_WRITE = 2, KEY_MAY_ALL = 3 };
struct acl_rights {
    struct acl_rights
        *next; /* The next selector. Copies of the rights of a user's roles come last. */
    bool is_of_role;
    bool all_keys, all_channels;
    /* One bit for each database that may not be used. */
    uint64_t barred_databases[DATABASES_MAX / 64];
    bool from_all; /* The command rules start from +@all rather than -@all. */
    /* Indexed by enum acl_list:
     * - COMMANDS is a bitmap by command id.
     * - FIRST_ARGS holds allowed first arguments, each tagged with its command's id.
     * - RULES holds the command rules as they were given, for printing.
     * - KEYS holds patterns tagged with KEY_MAY_* bits, and CHANNELS holds plain patterns. */
    struct buf list[RIGHTS_LISTS];
};
/* Returns the next selector that is not a copy from a role, or NULL. */
static inline const struct acl_rights *rights__next_own(const struct acl_rights *r)
{
    return r->next != NULL && !r->next->is_of_role ? r->next : NULL;
}
void rights__init(struct acl_rights *r);
void rights__free(struct acl_rights *r);
void rights__copy(struct acl_rights *to, const struct acl_rights *from);
/* Applies one rule. Returns NULL, or what is wrong with the rule. */
const char *rights__apply(struct acl_rights *r, struct bytes rule);
struct arena;
struct acl_verdict rights__check(const struct acl_rights *r, const struct request *rq,
                                 struct arena *arena);
bool rights__may_command(const struct acl_rights *r, const struct cmd_spec *spec);
/* Returns true if the command is allowed, either in general or with this first argument. */
bool rights__may_request(const struct acl_rights *r, const struct request *rq);
/* Checks the databases that the request uses or names. */
struct acl_verdict rights__check_databases(const struct acl_rights *r, const struct request *rq);
bool rights__may_all_databases(const struct acl_rights *r);
bool rights__may_with_some_arguments(const struct acl_rights *r, const struct cmd_spec *spec);
bool rights__may_read_all(const struct acl_rights *r);
bool rights__may_write_all(const struct acl_rights *r);
/* `need` is a mask of KEY_MAY_READ and KEY_MAY_WRITE. rights__may_prefix() checks all keys that
 * begin with `prefix`. */
bool rights__may_key(const struct acl_rights *r, struct bytes key, uint32_t need);
bool rights__may_prefix(const struct acl_rights *r, struct bytes prefix, uint32_t need);
bool rights__may_channel(const struct acl_rights *r, struct bytes channel, bool is_pattern);
/* Returns the number of patterns and command rules. */
uint32_t rights__count(const struct acl_rights *r);
bool rights__are_all(const struct acl_rights *r);
/* Prints rules that would recreate these rights. */
void rights__print(const struct acl_rights *r, struct buf *out);
void rights__print_commands(const struct acl_rights *r, struct buf *out);
void rights__print_keys(const struct acl_rights *r, struct buf *out);
void rights__print_channels(const struct acl_rights *r, struct buf *out);

/* ---- databases.c: the rules db=, alldbs and resetdbs */

void rights__set_all_databases(struct acl_rights *r, bool allow);
const char *rights__apply_databases(struct acl_rights *r, struct bytes list);
void rights__print_databases(const struct acl_rights *r, struct buf *out);

/* ---- One user and its rules (user.c) */

/* The limit on a user's rules, including those of its selectors. It bounds the cost of checking
 * a request and of adding a rule, both of which scan the rules. It also limits the words on a
 * line of a file. */
#define USER_RULES_MAX 2048u
#define PASSWORD_MAX BULK_UNAUTH_MAX

/* A role is kept like a user who is off, under its name with a blank in front (acl_is_role()). */
struct acl_user {
    uint16_t id;
    bool on, no_password, skip_sanitize;
    uint32_t kept_epoch;    /* Equals acl__kept_epoch if the file `users` is to hold this user. */
    struct scope workspace; /* The workspace that the user's connections are bound to, if any. */
    struct buf passwords;   /* A list of password hashes in hex. */
    struct buf roles;       /* The names of the user's roles, with commas between them. */
    struct acl_rights rights;
    size_t name_len;
    char name[]; /* NUL-terminated. */
};
struct acl_user *user__new(struct bytes name);
struct acl_user *user__copy(const struct acl_user *u);
void user__free(struct acl_user *u);
const char *user__apply(struct acl_user *u, struct bytes rule);
/* Applies the rules of a command or file line, joining the words of each selector. On false,
 * *why_out has the error, in which `where` names the source. */
bool user__apply_all(struct acl_user *u, const struct bytes *words, uint32_t n, const char *where,
                     struct buf *why_out);
/* Returns why the name of a user, or of a role with its blank, is invalid, or NULL. */
const char *user__refuse_name(struct bytes name);
/* Replaces the copies of the roles' rights. A role that `all` lacks gives none. */
struct acl_users;
void user__follow_roles(struct acl_user *u, const struct acl_users *all);
/* Returns false, with the reason in *why, if the user has a role that `all` lacks. */
bool user__has_known_roles(const struct acl_user *u, const struct acl_users *all, struct buf *why);
bool user__may_log_in_by_hash(const struct acl_user *u, const char *sum);
/* Remembers the password for authenticating on the cluster bus, if the user may run CLUSTER MEET
 * (share.c). */
void user__note_password(const struct acl_user *u, struct bytes password);
bool user__may_log_in(const struct acl_user *u, struct bytes password);
/* Prints "on ...", without the selectors. */
void user__print_own(const struct acl_user *u, struct buf *out);
/* Prints "user name on ..." or "role name ...", with the selectors. */
void user__print(const struct acl_user *u, struct buf *out);
static inline struct bytes user_name(const struct acl_user *u)
{
    return bytes_view(u->name, u->name_len);
}

static inline bool user_is_role(const struct acl_user *u)
{
    return acl_is_role(user_name(u));
}

/* ---- users.c: sets of users */

struct acl_users { /* Sorted by name. */
    struct acl_user **at;
    uint32_t count, cap;
};
extern struct acl_users acl__users;
struct acl_user *users__find(const struct acl_users *all, struct bytes name);
const struct acl_user *users__by_id(uint16_t id); /* Returns NULL if the user has been deleted. */
/* Adds `u`, taking ownership, and frees any user of the same name. Returns false if the set is
 * full; the caller then keeps `u`. */
bool users__put(struct acl_users *all, struct acl_user *u);
void users__free(struct acl_users *all);
/* Returns true if the user may both read and write the key. */
bool users__may_use(uint16_t user, struct bytes key);
/* Returns true if the user may read the key `scope` + `name`. If name.data is NULL, it checks
 * all keys that begin with `scope`. */
bool users__may_read(uint16_t user, struct bytes scope, struct bytes name);
/* The following functions change the active users. Call them only while the other workers are
 * paused, or before they start. */
bool acl__put(struct acl_user *u);
bool acl__remove(struct bytes name);
void acl__replace(struct acl_users *with); /* Takes over the users in `with`. */

/* ---- Loading users from aclfile and the configuration (file.c) */

#define ACL_NO_FILE                                                                                \
    "This Redis instance is not configured to use an ACL file. You may want to specify users "     \
    "via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis "      \
    "configuration file set) in order to store users in the Redis configuration."

/* Reads aclfile into an empty set. On false, *why lists all its errors. */
bool acl__read_file(struct acl_users *out, struct buf *why);
/* Adds the default user if it is missing, and makes it honour requirepass. */
void acl__complete(struct acl_users *all);
bool acl__write_file(struct buf *why);
/* Works like user__print(), but leaves out a sole password that the environment has given. */
void acl__print_to_store(const struct acl_user *u, struct buf *out);
/* Makes a user from one line "user name rules…". On NULL, *why has the reason. */
struct acl_user *acl__parse_line(struct bytes line, struct buf *why);

/* ---- The users that a single node keeps by itself (kept.c) */

extern _Atomic uint32_t acl__kept_epoch;
/* Returns false, with the reason in *why, if the next start would not read this user as it is. */
bool acl__can_keep(const struct acl_user *u, struct buf *why);
/* Stores these users as they are now, or that they are gone. On false it has logged the reason, and
 * acl__keep_up() tries again. */
bool acl__keep(const struct bytes *names, uint32_t count);
void acl__keep_up(void); /* Worker 0 calls it once a second. */
/* Adds the stored users that the configuration does not define. A fault is appended to *why. */
void acl__load_kept(bool default_is_configured, struct buf *why);

/* ---- The log of denials (log.c) */

struct reply;
void acl__reply_log(struct reply *r, int64_t count_max);
void acl__reset_log(void);
void acl__note_login(const struct conn *c, struct bytes name, struct bytes command);
/* True if the user may run the command in that workspace, whatever its arguments. It is the quick test
 * for most requests, and acl_check() decides about the others. */
bool users__may_plainly(uint16_t user, const struct cmd_spec *spec, struct bytes scope);

#endif
