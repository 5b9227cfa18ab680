/* node/cluster/catalog/users.c: the planners of ACL SETUSER, DELUSER and LOAD, and the code that applies
 * the users of the Raft log. Runs on worker 0. Every node, including a replica, applies users by
 * itself, while its other workers are paused. */
#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/requests/dispatch/barrier.h"
#include "shard/base/log.h"
#include "shard/base/sha.h"
#include "shard/resp/fields.h"

static void add_user(void *list, const struct bytes *words, uint32_t count)
{
    defs_add(list, def_new(def_key(DEF_USER, words[0]), words, count));
}

void users__list(struct defs *out)
{
    acl_each_user(add_user, out);
}

static void reply_why(struct plan *p, const struct buf *why)
{
    reply_errorf(p->reply, "ERR %.*s", (int)why->len, (const char *)why->data);
}

/* ---- The planner of ACL SETUSER. */

/* Returns the key for the tombstone of a removed password. The tombstone distinguishes it from a
 * mistyped one, and keeps an old file from bringing it back. */
static struct def_key password_key(struct bytes name, const char hash[static SHA256_TEXT])
{
    struct buf both = {.tag = MEM_CLUSTER};
    buf_add(&both, hash, SHA256_TEXT);
    buf_add_bytes(&both, name);
    struct def_key key = def_key(DEF_PASSWORD, buf_bytes(&both));
    buf_free(&both);
    return key;
}

/* If the rule removes a password, stores that password's hash and returns true. */
static bool removed_hash(struct bytes rule, char hash[static SHA256_TEXT])
{
    if (rule.len > 0 && rule.data[0] == '<')
        sha256_text(bytes_view(rule.data + 1, rule.len - 1), hash);
    else if (rule.len == 1 + SHA256_TEXT && rule.data[0] == '!')
        memcpy(hash, rule.data + 1, SHA256_TEXT);
    else
        return false;
    return true;
}

bool users__was_password(const struct plan *p, struct bytes name, struct bytes hash)
{
    return plan__tombstone(p, password_key(name, (const char *)hash.data)) != NULL;
}

/* Returns the rule, or an empty one if it removes a password that was just removed through
 * another node. */
static struct bytes take_rule(struct plan *p, const struct def *user, struct bytes rule)
{
    char hash[SHA256_TEXT];
    if (removed_hash(rule, hash) && !user_has_hash(user, bytes_view(hash, sizeof hash)) &&
        plan__excuses(p, plan__tombstone(p, password_key(user->words[0], hash))))
        rule.len = 0;
    return rule;
}

static void put_user(void *plan, const struct bytes *words, uint32_t count)
{
    struct plan *p = plan;
    const struct def *old = plan__find(p, DEF_USER, words[0]);
    const struct def *rotation = plan__find(p, DEF_ROTATION, words[0]);
    struct def *user = def_new(def_key(DEF_USER, words[0]), words, count);
    struct bytes rules = old != NULL ? def_word(old, 1) : BYTES_LIT(""), hash;
    while (user_next_hash(&rules, &hash)) {
        if (user_has_hash(user, hash)) continue;
        struct def_key key = password_key(words[0], (const char *)hash.data);
        plan__bury(p, &key, words[0], false);
        /* Explicitly removing a password ends a password rotation. */
        if (rotation != NULL) plan__drop(p, rotation);
    }
    plan__put(p, DEF_USER, words, count);
    def_release(user);
}

/* Returns the list after `role=` in a user's rules. It may be empty. */
static struct bytes roles_in(struct bytes rules)
{
    while (rules.len > 0) {
        struct bytes rule = fields_cut(&rules, ' ');
        if (fields_skip(&rule, "role=")) return rule;
    }
    return BYTES_LIT("");
}

static void put_checked_user(void *plan, const struct bytes *words, uint32_t count)
{
    struct plan *p = plan;
    struct acl_role_name storage;
    for (struct bytes roles = roles_in(words[1]); roles.len > 0 && !p->reply->errored;) {
        struct bytes role = fields_cut(&roles, ',');
        if (plan__find(p, DEF_USER, acl_role_name(role, &storage)) == NULL)
            reply_errorf(p->reply, "ERR " ACL_NO_ROLE, (int)role.len, (const char *)role.data);
    }
    put_user(p, words, count);
}

void users__put_edited(struct plan *p, const struct def *user, const struct bytes *rules,
                       uint32_t count)
{
    struct buf taken = {.tag = MEM_CLUSTER}, why = {.tag = MEM_CLUSTER};
    for (uint32_t i = 0; i < count; i++) {
        struct bytes rule = take_rule(p, user, rules[i]);
        buf_add(&taken, &rule, sizeof rule);
    }
    const struct acl_edit edit = {.words = user->words,
                                  .count = user->count,
                                  .rules = (const void *)taken.data,
                                  .rules_count = count};
    if (!acl_edit_user(&edit, put_checked_user, p, &why)) reply_why(p, &why);
    buf_free(&taken);
    buf_free(&why);
}

void users__edit(struct plan *p, struct bytes name, const struct bytes *rules, uint32_t count)
{
    const struct def *old = plan__find(p, DEF_USER, name);
    struct def *user = old != NULL ? def_hold(old) : def_new(def_key(DEF_USER, name), &name, 1);
    users__put_edited(p, user, rules, count);
    def_release(user);
}

void users__set(struct plan *p)
{
    const char *error = acl_refuse_user_name(p->argv[2]);
    if (error != NULL)
        reply_errorf(p->reply, "ERR %s", error);
    else
        users__edit(p, p->argv[2], p->argv + 3, p->argc - 3);
    if (!p->reply->errored) reply_ok(p->reply);
}

/* ---- The planners of ACL SETROLE and ACL DELROLE. */

/* Drops the users or roles of these names, and returns how many there were. */
static int64_t drop_all(struct plan *p, struct defs *names)
{
    int64_t removed = 0;
    defs_seal(names);
    EACH_DEF(name, defs_of(names, DEF_USER))
    {
        const struct def *user = defs_find(p->base, name->key);
        if (user != NULL) plan__drop(p, user);
        removed += user != NULL || plan__excuses(p, plan__tombstone(p, name->key));
    }
    return removed;
}

void users__set_role(struct plan *p)
{
    struct acl_role_name storage;
    if (p->shard->shared->has_old_members)
        reply_error(p->reply, ERR_OLD_MEMBERS);
    else
        users__edit(p, acl_role_name(p->argv[2], &storage), p->argv + 3, p->argc - 3);
    if (!p->reply->errored) reply_ok(p->reply);
}

void users__delete_roles(struct plan *p)
{
    struct acl_role_name storage;
    struct defs *names = defs_new();
    for (uint32_t i = 2; i < p->argc; i++) {
        add_user(names, (struct bytes[]){acl_role_name(p->argv[i], &storage)}, 1);
        EACH_DEF(user, defs_of(p->base, DEF_USER))
        {
            if (!p->reply->errored && acl_lists_role(roles_in(def_word(user, 1)), p->argv[i]))
                reply_errorf(p->reply, "ERR " ACL_ROLE_IN_USE, (int)p->argv[i].len,
                             (const char *)p->argv[i].data, (int)user->words[0].len,
                             (const char *)user->words[0].data);
        }
    }
    if (!p->reply->errored) reply_i64(p->reply, drop_all(p, names));
    defs_release(names);
}

/* ---- The planners of ACL DELUSER and ACL LOAD. */

void users__delete(struct plan *p)
{
    struct defs *names = defs_new();
    for (uint32_t i = 2; i < p->argc; i++)
        if (!acl_is_role(p->argv[i])) add_user(names, &p->argv[i], 1);
    int64_t removed = drop_all(p, names);
    if (defs_find(names, def_key(DEF_USER, DEFAULT_USER)) != NULL)
        reply_error(p->reply, "ERR The 'default' user cannot be removed");
    else
        reply_i64(p->reply, removed);
    defs_release(names);
}

void users__load(struct plan *p)
{
    struct defs *file = defs_new();
    struct buf why = {.tag = MEM_CLUSTER};
    if (acl_each_user_in_file(add_user, file, &why)) {
        defs_seal(file);
        struct def_range was = defs_of(p->base, DEF_USER), is = defs_of(file, DEF_USER);
        for (const struct def *old, *user; defs_next_difference(&was, &is, &old, &user);) {
            if (user != NULL)
                put_user(p, user->words, user->count);
            else
                plan__drop(p, old);
        }
        reply_ok(p->reply);
    } else {
        reply_why(p, &why);
    }
    buf_free(&why);
    defs_release(file);
}

void users__loaded(struct plan *p)
{
    (void)p;
    acl_file_uses++;
    memory__follow_saves();
}

/* ---- merging this node's users into the Raft log */

static struct topo_cluster_id merging_into;

static bool has_merged(void)
{
    return memory__has_merged(MERGED_USERS) &&
           defs_find(catalog__wanted, def_key(DEF_USER, DEFAULT_USER)) != NULL;
}

static void plan_own(struct plan *p)
{
    merging_into = p->base->cluster;
    secret__draw(p);
    if (has_merged()) {
        EACH_DEF(user, defs_of(memory__edited_users(), DEF_USER))
        {
            if (!rotation__begin(p, user, false)) put_user(p, user->words, user->count);
        }
        return;
    }
    struct defs *own = defs_new();
    users__list(own);
    defs_seal(own);
    merge__kind(p, own, DEF_USER, true);
    defs_release(own);
}

static void own_done(bool ok)
{
    if (!ok || !topo_cluster_equal(merging_into, catalog__wanted->cluster)) return;
    memory__users_are_taken();
    memory__set_merged(MERGED_USERS);
    acl_forget_kept();
    catalog__wake();
}

/* ---- applying the users of the Raft log */

static struct defs *have; /* The active users; NULL if they must be listed again. */

void users__doubt(void)
{
    defs_release(have);
    have = NULL;
}

void users__close(void)
{
    users__doubt();
}

/* Finds the next user to change, or returns false. It skips users that were just edited in this
 * node's configuration, which stay as edited until the Raft log has them. */
static bool next_change(struct def_range *was, struct def_range *is, const struct def **old,
                        const struct def **user)
{
    while (defs_next_difference(was, is, old, user))
        if (defs_find(memory__edited_users(), (*old != NULL ? *old : *user)->key) == NULL)
            return true;
    return false;
}

static void put_in_force(const struct def *user)
{
    struct buf why = {.tag = MEM_CLUSTER};
    if (!acl_put_user(user->words, user->count, &why))
        log_warning("acl", "user '%.*s{user}' of the cluster is off on this node: %.*s{reason}",
                    (int)user->words[0].len, (const char *)user->words[0].data, (int)why.len,
                    (const char *)why.data);
    buf_free(&why);
}

/* Brings the users in line with the Raft log. `w` is NULL before the workers run. */
static bool follow_log(struct worker *w)
{
    if (have == NULL) {
        users__list(have = defs_new());
        defs_seal(have);
    }
    struct def_range was = defs_of(have, DEF_USER), is = defs_of(catalog__wanted, DEF_USER);
    const struct def *old, *user;
    if (next_change(&was, &is, &old, &user)) {
        if (w != NULL && !barrier_begin(w)) return false;
        do {
            if (user != NULL)
                put_in_force(user);
            else
                acl_remove_user(old->words[0]);
        } while (next_change(&was, &is, &old, &user));
        if (w != NULL) {
            catalog__begin_review();
            barrier_end();
        }
    }
    users__doubt();
    if (memory__edited_users()->count == 0) have = defs_hold(catalog__wanted);
    return true;
}

void users__start(void)
{
    if (has_merged()) (void)follow_log(NULL);
}

bool users__go_on(struct worker *w)
{
    static const struct change_kind own = {.plan = plan_own};
    if (have == catalog__wanted) return true;
    bool merged = has_merged(), is_known = merged && memory__edited_users()->count == 0;
    if (!is_known && catalog__wanted->confirmed) (void)change__begin_own(&own, own_done);
    if (!merged) users__doubt();
    return merged && follow_log(w) && is_known;
}
