/* node/acl/acl_priv.h: what the files of this folder share. */
#ifndef MOON_NODE_ACL_ACL_PRIV_H
#define MOON_NODE_ACL_ACL_PRIV_H

#include "node/acl/acl.h"
#include "node/admin/categories.h"
#include "shard/base/limits.h"
#include "shard/base/scope.h"
#include "shard/base/sha256.h"

/* ---- list.c: texts in one block of memory, which is copied and freed whole */

struct acl_item {
    uint32_t len, tag;
    uint8_t text[];
};
static inline struct bytes item_text(const struct acl_item *i)
{
    return bytes_view(i->text, i->len);
}
/* for (size_t at = 0; (i = list__next(list, &at)) != NULL;). Until the next change. */
struct acl_item *list__next(const struct buf *list, size_t *at);
struct acl_item *list__find(const struct buf *list, uint32_t tag, struct bytes text);
void list__add(struct buf *list, uint32_t tag, struct bytes text);
void list__drop(struct buf *list, struct acl_item *i);

/* ---- rights.c: commands, keys and channels that go together: what a user may by himself, or a selector of his */

enum acl_list { RIGHTS_COMMANDS, RIGHTS_FIRST_ARGS, RIGHTS_RULES, RIGHTS_KEYS, RIGHTS_CHANNELS };
#define RIGHTS_LISTS (RIGHTS_CHANNELS + 1)
enum { KEY_MAY_READ = 1, KEY_MAY_WRITE = 2, KEY_MAY_ALL = 3 };
struct acl_rights {
    struct acl_rights *next; /* selectors */
    bool all_keys, all_channels;
    uint64_t barred_databases[DATABASES_MAX / 64]; /* a bit for each */
    bool from_all; /* the rules about commands begin with all, not with none */
    /* Commands: a bit for each, by its id. First arguments: tag is a command that is allowed only with this one. Rules:
     * as they were said, to be said again. Keys: tag is what may be done with those that match. */
    struct buf list[RIGHTS_LISTS];
};
void rights__init(struct acl_rights *r);
void rights__free(struct acl_rights *r);
void rights__copy(struct acl_rights *to, const struct acl_rights *from);
/* NULL: done; else what is wrong with the rule. */
const char *rights__apply(struct acl_rights *r, struct bytes rule);
struct arena;
struct acl_verdict rights__check(const struct acl_rights *r, const struct request *rq,
                                 struct arena *arena);
bool rights__may_command(const struct acl_rights *r, const struct cmd_spec *spec);
/* The command, or the command with this first argument. */
bool rights__may_request(const struct acl_rights *r, const struct request *rq);
/* The databases that it uses or names. */
struct acl_verdict rights__check_databases(const struct acl_rights *r, const struct request *rq);
bool rights__may_all_databases(const struct acl_rights *r);
bool rights__may_with_some_arguments(const struct acl_rights *r, const struct cmd_spec *spec);
bool rights__may_read_all(const struct acl_rights *r);
bool rights__may_write_all(const struct acl_rights *r);
/* `need` has the bits KEY_MAY_READ and KEY_MAY_WRITE. The second function asks about every key that begins with `prefix`. */
bool rights__may_key(const struct acl_rights *r, struct bytes key, uint32_t need);
bool rights__may_prefix(const struct acl_rights *r, struct bytes prefix, uint32_t need);
bool rights__may_channel(const struct acl_rights *r, struct bytes channel, bool is_pattern);
uint32_t rights__count(const struct acl_rights *r); /* patterns, and rules about commands */
bool rights__are_all(const struct acl_rights *r);
void rights__print(const struct acl_rights *r, struct buf *out); /* rules that give the same */
void rights__print_commands(const struct acl_rights *r, struct buf *out);
void rights__print_keys(const struct acl_rights *r, struct buf *out);
void rights__print_channels(const struct acl_rights *r, struct buf *out);

/* ---- databases.c: the rules db=, alldbs and resetdbs */

void rights__set_all_databases(struct acl_rights *r, bool allow);
const char *rights__apply_databases(struct acl_rights *r, struct bytes list);
void rights__print_databases(const struct acl_rights *r, struct buf *out);

/* ---- user.c */

/* Rules of a user, those of its selectors included: each is looked at for each request, and each new one is compared
 * with all. A line in a file has no more words. */
#define USER_RULES_MAX 2048u
#define USER_NAME_MAX 512u
#define PASSWORD_MAX BULK_UNAUTH_MAX

struct acl_user {
    uint16_t id;
    bool on, no_password, skip_sanitize;
    /* When its rights or its workspace last changed, by the wall clock. */
    int64_t rights_changed_ms;
    struct scope workspace; /* that its connections are bound to */
    struct buf passwords;   /* a list: hashes as text */
    struct acl_rights rights;
    size_t name_len;
    char name[]; /* and a NUL */
};
struct acl_user *user__new(struct bytes name);
struct acl_user *user__copy(const struct acl_user *u);
void user__free(struct acl_user *u);
const char *user__apply(struct acl_user *u, struct bytes rule);
/* Words of a command or of a line; those of a selector are put together. False: *why_out got the reason; where: for it. */
bool user__apply_all(struct acl_user *u, const struct bytes *words, uint32_t n, const char *where,
                     struct buf *why_out);
/* NULL, or why not. */
const char *user__refuse_name(struct bytes name);
bool user__may_log_in_by_hash(const struct acl_user *u, const char *sum);
bool user__may_log_in(const struct acl_user *u, struct bytes password);
void user__print_own(const struct acl_user *u, struct buf *out); /* "on …", without selectors */
void user__print(const struct acl_user *u, struct buf *out);     /* "user name on …" */
static inline struct bytes user_name(const struct acl_user *u)
{
    return bytes_view(u->name, u->name_len);
}

/* ---- users.c: all of them */

struct acl_users { /* by name */
    struct acl_user **at;
    uint32_t count, cap;
};
extern struct acl_users acl__users;
struct acl_user *users__find(const struct acl_users *all, struct bytes name);
const struct acl_user *users__by_id(uint16_t id); /* NULL: gone */
/* Takes u; whoever had that name is replaced. False: there are too many. */
bool users__put(struct acl_users *all, struct acl_user *u);
void users__free(struct acl_users *all);
/* name.data NULL: all keys that begin with `scope`. */
bool users__may_read(uint16_t user, struct bytes scope, struct bytes name);
/* While the others are paused, or before there are any. */
bool acl__put(struct acl_user *u);
bool acl__remove(struct bytes name);
void acl__replace(struct acl_users *with); /* takes what is in it */

/* ---- file.c */

#define ACL_NO_FILE                                                                                \
    "This Redis instance is not configured to use an ACL file. You may want to specify users "     \
    "via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis "      \
    "configuration file set) in order to store users in the Redis configuration."

/* Reads aclfile into an empty set. False: *why says all that is wrong with it. */
bool acl__read_file(struct acl_users *out, struct buf *why);
/* Adds default, if he is missing: he is as requirepass says. */
void acl__complete(struct acl_users *all);
bool acl__write_file(struct buf *why);

/* ---- log.c */

struct reply;
void acl__reply_log(struct reply *r, int64_t count_max);
void acl__reset_log(void);
void acl__note_login(const struct conn *c, struct bytes name, struct bytes command);

#endif
