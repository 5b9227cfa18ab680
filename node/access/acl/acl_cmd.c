/* node/access/acl/acl_cmd.c: the ACL command, on the connection's worker. A subcommand that changes
 * users pauses the other workers. Afterwards every worker reviews its connections, and closes or
 * unblocks those that have lost a right that they are using. */
#include "node/access/acl/acl_priv.h"
#include "node/access/workspace/workspace.h"
#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/subscribers.h"
#include "shard/resp/fields.h"

#define GENPASS_BITS_MAX 4096

/* ---- reviewing connections after a change */

struct review {
    /* The connection that made the change, which gets its reply before it is closed. */
    uint64_t asker;
    int64_t reply; /* The integer reply, or -1 for OK. */
    bool is_kept;  /* The change will outlive a restart. */
    /* If set, this function identifies the requesting connection instead of `asker`. */
    bool (*is_asker)(const struct conn *c);
};

/* Unblocks the connection with an error if its blocked request is no longer allowed. */
static void stop_waiting(struct conn *c, const struct request *rq)
{
    struct shard *shard = &c->worker->shard;
    struct acl_verdict v = acl_check(c->session.user, rq);
    struct buf text;
    if (v.denied == ACL_OK || !block_waits(c)) return;
    /* Letting the client go frees rq. */
    uint32_t id = rq->spec->id;
    acl_note(c, NULL, v, rq, ACL_TOPLEVEL);
    buf_init(&text, MEM_REPLY);
    struct reply reply = {.out = &text, .proto = c->session.proto};
    reply_error(&reply, acl_why(c->session.user, v, rq, ACL_TOPLEVEL));
    if (block_let_go(c, buf_bytes(&text))) {
        stat_bump(&shard->cmd_stats[id].rejected, 1);
        shard_count_error(shard, text.data, text.len);
    }
    buf_free(&text);
}

struct listening {
    uint16_t user;
    bool by_pattern, unduly;
};

static void check_channel(void *ctx, struct bytes name)
{
    struct listening *l = ctx;
    l->unduly |= !acl_may_channel(l->user, name, l->by_pattern);
}

/* Returns true if the connection is subscribed to a channel that its user may no longer use. */
static bool listens_unduly(const struct conn *c)
{
    struct listening l = {.user = c->session.user};
    channel_each_of(c, CHANNEL_PLAIN, check_channel, &l);
    channel_each_of(c, CHANNEL_SHARD, check_channel, &l);
    l.by_pattern = true;
    channel_each_of(c, CHANNEL_PATTERN, check_channel, &l);
    return l.unduly;
}

static bool may_command(const struct acl_user *u, const char *name)
{
    const struct cmd_spec *spec = commands_by_own_name(name);
    for (const struct acl_rights *r = &u->rights; r != NULL; r = r->next)
        if (rights__may_with_some_arguments(r, spec)) return true;
    return false;
}

/* Returns true if the connection is subscribed to, monitoring or blocked on something that its user
 * may not access any more. */
static bool has_lost_its_right(const struct conn *c, const struct acl_user *u)
{
    struct conn_traits t = conn_traits(c);
    bool waits = t.subscriber || t.monitor || t.tracks || t.change_feed || t.blocks_elsewhere ||
                 block_request(c) != NULL;
    if (!waits) return false;
    /* A blocked client of another node is closed by that node. If its stand-in were closed first, the
     * client would get IOERR and stay connected. */
    if (!scope_holds(scope_bytes(&u->workspace), workspace_scope(c)))
        return !conn_is_peer(c) || block_request(c) == NULL;
    return (t.monitor && !may_command(u, "MONITOR")) ||
           (t.channels > 0 && !may_command(u, "SUBSCRIBE")) ||
           (t.patterns > 0 && !may_command(u, "PSUBSCRIBE")) ||
           (t.shard_channels > 0 && !may_command(u, "SSUBSCRIBE")) || listens_unduly(c);
}

static void review_one(struct conn *c, void *ctx)
{
    const struct review *review = ctx;
    if (acl_may_all(c->session.user) || !c->session.authenticated) return;
    const struct acl_user *u = users__by_id(c->session.user);
    if (u != NULL && !has_lost_its_right(c, u)) {
        if (block_request(c) != NULL) stop_waiting(c, block_request(c));
    } else if (review->is_asker != NULL ? review->is_asker(c) : c->id == review->asker) {
        conn_close_after_reply(c);
    } else {
        conn_close_now(c);
    }
}

void acl_review(struct worker *w, bool (*is_asker)(const struct conn *c))
{
    worker_each_conn(w, review_one, &(struct review){.is_asker = is_asker});
}

static void review_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)out;
    worker_each_conn(w, review_one, arg);
}

static void review_join(struct call *c, void *arg, const struct bytes *answers, uint32_t count)
{
    struct review *review = arg;
    (void)answers;
    (void)count;
    if (!review->is_kept)
        reply_error(c->reply,
                    "ERR The change is in force, but a restart would undo it, because the file "
                    "`users` cannot be written. Check the disk; the node keeps trying");
    else if (review->reply < 0)
        reply_ok(c->reply);
    else
        reply_i64(c->reply, review->reply);
    mem_free(MEM_EXEC, review, sizeof *review);
}

/* Reviews the connections of all workers and then replies. */
static void review_and_reply(struct call *c, int64_t reply, bool is_kept)
{
    struct review *review = mem_alloc(MEM_EXEC, sizeof *review);
    *review = (struct review){.asker = call_conn(c)->id, .reply = reply, .is_kept = is_kept};
    worker_everywhere(c, review_on_worker, review_join, review);
}

static bool change_begin(struct call *c)
{
    if (barrier_begin(call_conn(c)->worker)) return true;
    reply_error(c->reply, STOPS_ERROR);
    return false;
}

static void reply_why(struct call *c, struct buf *why)
{
    reply_errorf(c->reply, "ERR %.*s", (int)why->len, (const char *)why->data);
}

/* ---- SETUSER, DELUSER, SETROLE, DELROLE */

static const struct acl_user *find_user(struct bytes name)
{
    return acl_is_role(name) ? NULL : users__find(&acl__users, name);
}

static void put_edited(struct call *c, struct bytes name, struct buf *why)
{
    const struct acl_user *old = users__find(&acl__users, name);
    struct acl_user *u = old != NULL ? user__copy(old) : user__new(name);
    bool put = false;
    if (user__apply_all(u, c->argv + 3, c->argc - 3,
                        user_is_role(u) ? "ACL SETROLE modifier" : "ACL SETUSER modifier", why) &&
        user__has_known_roles(u, &acl__users, why) && acl__can_keep(u, why)) {
        if (!change_begin(c)) {
            user__free(u);
            return;
        }
        u->kept_epoch = acl__kept_epoch;
        put = acl__put(u);
        barrier_end();
        if (!put) buf_addf(why, "too many users");
    }
    if (put)
        review_and_reply(c, -1, acl__keep(&name, 1));
    else
        user__free(u);
}

static void edit(struct call *c, struct bytes name, const char *error)
{
    struct buf why;
    if (error != NULL) {
        reply_errorf(c->reply, "ERR %s", error);
        return;
    }
    buf_init(&why, MEM_EXEC);
    put_edited(c, name, &why);
    if (why.len > 0) reply_why(c, &why);
    buf_free(&why);
}

static void run_setuser(struct call *c)
{
    edit(c, c->argv[2], acl_refuse_user_name(c->argv[2]));
}

static void run_setrole(struct call *c)
{
    struct acl_role_name storage;
    struct bytes name = acl_role_name(c->argv[2], &storage);
    edit(c, name, user__refuse_name(name));
}

/* Returns the first user from *at on who has the role, or NULL. */
static const struct acl_user *next_holder(struct bytes role, uint32_t *at)
{
    while (*at < acl__users.count)
        if (acl_lists_role(buf_bytes(&acl__users.at[(*at)++]->roles), role))
            return acl__users.at[*at - 1];
    return NULL;
}

static void run_delrole(struct call *c)
{
    struct acl_role_name storage;
    int64_t removed = 0;
    bool is_kept = true;
    for (uint32_t i = 2; i < c->argc; i++) {
        const struct acl_user *u = next_holder(c->argv[i], &(uint32_t){0});
        if (u == NULL) continue;
        reply_errorf(c->reply, "ERR " ACL_ROLE_IN_USE, (int)c->argv[i].len,
                     (const char *)c->argv[i].data, (int)u->name_len, u->name);
        return;
    }
    if (!change_begin(c)) return;
    for (uint32_t i = 2; i < c->argc; i++)
        removed += acl__remove(acl_role_name(c->argv[i], &storage));
    barrier_end();
    for (uint32_t i = 2; removed > 0 && i < c->argc; i++)
        is_kept &= acl__keep((struct bytes[]){acl_role_name(c->argv[i], &storage)}, 1);
    review_and_reply(c, removed, is_kept);
}

static void run_deluser(struct call *c)
{
    int64_t removed = 0;
    for (uint32_t i = 2; i < c->argc; i++) {
        if (!bytes_equal(c->argv[i], BYTES_LIT("default"))) continue;
        reply_error(c->reply, "ERR The 'default' user cannot be removed");
        return;
    }
    if (!change_begin(c)) return;
    for (uint32_t i = 2; i < c->argc; i++)
        removed += !acl_is_role(c->argv[i]) && acl__remove(c->argv[i]);
    barrier_end();
    review_and_reply(c, removed, removed == 0 || acl__keep(c->argv + 2, c->argc - 2));
}

/* ---- SAVE, LOAD */

static void run_save(struct call *c)
{
    struct buf why;
    if (acl_opts.file[0] == 0) {
        reply_error(c->reply, "ERR " ACL_NO_FILE);
        return;
    }
    buf_init(&why, MEM_EXEC);
    if (acl__write_file(&why))
        reply_ok(c->reply);
    else
        reply_why(c, &why);
    buf_free(&why);
}

static void run_load(struct call *c)
{
    struct acl_users all = {.at = NULL};
    struct buf why;
    if (acl_opts.file[0] == 0) {
        reply_error(c->reply, "ERR " ACL_NO_FILE);
        return;
    }
    buf_init(&why, MEM_EXEC);
    if (!acl__read_file(&all, &why)) {
        reply_why(c, &why);
    } else if (change_begin(c)) {
        acl__complete(&all);
        acl__replace(&all);
        barrier_end();
        review_and_reply(c, -1, true);
    } else {
        users__free(&all);
    }
    buf_free(&why);
}

/* ---- GETUSER, LIST, USERS, WHOAMI */

static void reply_printed(struct reply *r, const char *name, const struct acl_rights *rights,
                          void (*print)(const struct acl_rights *rights, struct buf *out))
{
    struct buf text;
    buf_init(&text, MEM_REPLY);
    print(rights, &text);
    reply_bulk_text(r, name);
    reply_bulk(r, buf_bytes(&text));
    buf_free(&text);
}

/* A user's databases are left out if all are allowed, as in Redis. A role's never are, as in Valkey. */
static void reply_rights(struct reply *r, const struct acl_rights *rights, bool is_role)
{
    reply_printed(r, "commands", rights, rights__print_commands);
    reply_printed(r, "keys", rights, rights__print_keys);
    reply_printed(r, "channels", rights, rights__print_channels);
    if (is_role || !rights__may_all_databases(rights))
        reply_printed(r, "databases", rights, rights__print_databases);
}

static void reply_passwords(struct reply *r, const struct acl_user *u)
{
    struct reply_later list = reply_later(r, '*');
    const struct acl_item *i;
    int64_t n = 0;
    for (size_t at = 0; (i = list__next(&u->passwords, &at)) != NULL; n++)
        reply_bulk(r, item_text(i));
    reply_later_done(r, list, n);
}

static void reply_selectors(struct reply *r, const struct acl_user *u)
{
    int64_t n = 0;
    for (const struct acl_rights *s = &u->rights; (s = rights__next_own(s)) != NULL;)
        n++;
    reply_array(r, n);
    for (const struct acl_rights *s = &u->rights; (s = rights__next_own(s)) != NULL;) {
        reply_map(r, 3 + (user_is_role(u) || !rights__may_all_databases(s)));
        reply_rights(r, s, user_is_role(u));
    }
}

static void reply_roles(struct reply *r, struct bytes roles)
{
    int64_t n = 0;
    reply_bulk_text(r, "roles");
    struct reply_later list = reply_later(r, '*');
    for (; roles.len > 0; n++)
        reply_bulk(r, fields_cut(&roles, ','));
    reply_later_done(r, list, n);
}

static void run_getrole(struct call *c)
{
    struct acl_role_name storage;
    const struct acl_user *u, *role = users__find(&acl__users, acl_role_name(c->argv[2], &storage));
    int64_t n = 0;
    if (role == NULL) {
        reply_null(c->reply);
        return;
    }
    reply_map(c->reply, 6);
    reply_rights(c->reply, &role->rights, true);
    reply_bulk_text(c->reply, "selectors");
    reply_selectors(c->reply, role);
    reply_bulk_text(c->reply, "users");
    struct reply_later list = reply_later(c->reply, '*');
    for (uint32_t at = 0; (u = next_holder(c->argv[2], &at)) != NULL; n++)
        reply_bulk(c->reply, user_name(u));
    reply_later_done(c->reply, list, n);
}

static void run_getuser(struct call *c)
{
    const struct acl_user *u = find_user(c->argv[2]);
    if (u == NULL) {
        reply_null(c->reply);
        return;
    }
    reply_map(c->reply, 6 + (u->roles.len > 0) + (u->workspace.len > 0) +
                            !rights__may_all_databases(&u->rights));
    reply_bulk_text(c->reply, "flags");
    reply_set(c->reply, 2 + u->no_password);
    reply_bulk_text(c->reply, u->on ? "on" : "off");
    if (u->no_password) reply_bulk_text(c->reply, "nopass");
    reply_bulk_text(c->reply, u->skip_sanitize ? "skip-sanitize-payload" : "sanitize-payload");
    reply_bulk_text(c->reply, "passwords");
    reply_passwords(c->reply, u);
    reply_rights(c->reply, &u->rights, false);
    reply_bulk_text(c->reply, "selectors");
    reply_selectors(c->reply, u);
    if (u->roles.len > 0) reply_roles(c->reply, buf_bytes(&u->roles));
    if (u->workspace.len == 0) return;
    char id[SCOPE_ID_TEXT];
    reply_bulk_text(c->reply, "workspace");
    reply_bulk(c->reply, scope_id(scope_bytes(&u->workspace), id));
}

static void run_list(struct call *c)
{
    struct buf line;
    buf_init(&line, MEM_REPLY);
    reply_array(c->reply, acl__users.count);
    for (uint32_t i = 0; i < acl__users.count; i++) {
        line.len = 0;
        user__print(acl__users.at[i], &line);
        reply_bulk(c->reply, buf_bytes(&line));
    }
    buf_free(&line);
}

static void reply_names(struct reply *r, bool of_roles)
{
    int64_t n = 0;
    struct reply_later list = reply_later(r, '*');
    for (uint32_t i = 0; i < acl__users.count; i++) {
        if (user_is_role(acl__users.at[i]) != of_roles) continue;
        reply_bulk_text(r, acl__users.at[i]->name + of_roles);
        n++;
    }
    reply_later_done(r, list, n);
}

static void run_users(struct call *c)
{
    reply_names(c->reply, false);
}

static void run_roles(struct call *c)
{
    reply_names(c->reply, true);
}

static void run_whoami(struct call *c)
{
    reply_bulk_text(c->reply, acl_user_name(call_conn(c)->session.user));
}

/* ---- CAT, GENPASS, DRYRUN, LOG */

static void reply_wrong_count(struct call *c)
{
    reply_errorf(c->reply,
                 "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try ACL HELP.",
                 (int)c->argv[1].len, (const char *)c->argv[1].data);
}

static void run_cat(struct call *c)
{
    if (c->argc > 3) {
        reply_wrong_count(c);
        return;
    }
    if (c->argc == 2) {
        reply_array(c->reply, acl_categories_count);
        for (uint32_t i = 0; i < acl_categories_count; i++)
            reply_bulk_text(c->reply, acl_categories[i].name + 1);
        return;
    }
    uint64_t bit = acl_category_bit(c->argv[2]);
    if (bit == 0) {
        reply_errorf(c->reply, "ERR Unknown category '%.*s'",
                     (int)(c->argv[2].len < 128 ? c->argv[2].len : 128),
                     (const char *)c->argv[2].data);
        return;
    }
    struct reply_later list = reply_later(c->reply, '*');
    int64_t n = 0;
    for (uint32_t i = 0; i < commands_count(); i++) {
        if (!(acl_categories_of(commands_by_id(i)) & bit)) continue;
        reply_bulk_text(c->reply, commands_full_name(commands_by_id(i)));
        n++;
    }
    reply_later_done(c->reply, list, n);
}

static void run_genpass(struct call *c)
{
    char text[GENPASS_BITS_MAX / 4];
    int64_t bits = 256;
    if (c->argc > 3) {
        reply_wrong_count(c);
    } else if (c->argc == 3 && !num_parse_i64(c->argv[2], &bits)) {
        reply_error(c->reply, ERR_NOT_INT);
    } else if (bits <= 0 || bits > GENPASS_BITS_MAX) {
        reply_error(c->reply, "ERR ACL GENPASS argument must be the number of bits for the output "
                              "password, a positive number up to 4096");
    } else {
        size_t digits = (size_t)(bits + 3) / 4;
        rng_hex(text, digits);
        reply_bulk(c->reply, bytes_view(text, digits));
    }
}

/* Finds the command for ACL DRYRUN and checks its arity. On NULL it has replied with an error. */
static const struct cmd_spec *spec_to_try(struct call *c, const struct bytes *argv, uint32_t argc)
{
    const struct cmd_spec *s = commands_find_call(argv, argc);
    if (s == NULL) {
        reply_errorf(c->reply, "ERR Command '%.*s' not found",
                     (int)(argv[0].len < 128 ? argv[0].len : 128), (const char *)argv[0].data);
    } else if (!spec_fits_arity(s, argc)) {
        reply_errorf(c->reply, "ERR wrong number of arguments for '%s' command",
                     commands_full_name(s));
        s = NULL;
    }
    return s;
}

static void reply_verdict(struct call *c, const struct acl_user *u, const struct request *rq)
{
    struct acl_verdict v = acl_check(u->id, rq);
    struct buf text;
    if (v.denied == ACL_OK) {
        const char *error = acl_refuse_patterns(u->id, rq);
        if (error != NULL &&
            rq->spec->rights != NEEDS_SORT) /* Redis does not look at SORT's patterns here. */
            reply_bulk_text(c->reply, strchr(error, ' ') + 1);
        else
            reply_ok(c->reply);
        return;
    }
    buf_init(&text, MEM_REPLY);
    buf_addf(&text, "User %s has no permissions to ", u->name);
    if (v.denied == ACL_DENIED_COMMAND) {
        buf_addf(&text, "run the '%s' command", commands_full_name(rq->spec));
    } else if (v.denied == ACL_DENIED_DATABASE) {
        buf_addf(&text, "access database%s", v.at > 0 ? " " : "");
        if (v.at > 0) buf_add_bytes(&text, rq->argv[v.at]);
    } else {
        buf_addf(&text, "access the '");
        buf_add_bytes(&text, rq->argv[v.at]);
        buf_addf(&text, "' %s", v.denied == ACL_DENIED_KEY ? "key" : "channel");
    }
    reply_bulk(c->reply, buf_bytes(&text));
    buf_free(&text);
}

static void run_dryrun(struct call *c)
{
    const struct acl_user *u = find_user(c->argv[2]);
    if (u == NULL) {
        reply_errorf(c->reply, "ERR User '%.*s' not found",
                     (int)(c->argv[2].len < 128 ? c->argv[2].len : 128),
                     (const char *)c->argv[2].data);
        return;
    }
    struct request rq = {.argv = c->argv + 3, .argc = c->argc - 3, .key.db = c->db};
    rq.spec = spec_to_try(c, rq.argv, rq.argc);
    if (rq.spec != NULL) reply_verdict(c, u, &rq);
}

static void run_log(struct call *c)
{
    int64_t n = 10;
    if (c->argc > 3) {
        reply_wrong_count(c);
    } else if (c->argc == 3 && bytes_is(c->argv[2], "reset")) {
        acl__reset_log();
        reply_ok(c->reply);
    } else if (c->argc == 3 && !num_parse_i64(c->argv[2], &n)) {
        reply_error(c->reply, ERR_NOT_INT);
    } else {
        acl__reply_log(c->reply, n > 0 ? n : 0);
    }
}

static void run_help(struct call *c)
{
    static const char *const lines[] = {
        "ACL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        "CAT [<category>]",
        "    List all commands that belong to <category>, or all command categories",
        "    when no category is specified.",
        "DELROLE <rolename> [<rolename> ...]",
        "    Delete roles that no user holds.",
        "DELUSER <username> [<username> ...]",
        "    Delete a list of users.",
        "DRYRUN <username> <command> [<arg> ...]",
        ("    Returns whether the user can execute the given command without executing the "
         "command."),
        "GETROLE <rolename>",
        "    Get the role's rules and users.",
        "GETUSER <username>",
        "    Get the user's details.",
        "GENPASS [<bits>]",
        "    Generate a secure 256-bit user password. The optional `bits` argument can",
        "    be used to specify a different size.",
        "LIST",
        "    Show users details in config file format.",
        "LOAD",
        "    Reload users from the ACL file.",
        "LOG [<count> | RESET]",
        "    Show the ACL log entries.",
        "ROLES",
        "    List the names of all roles.",
        "SAVE",
        "    Save the current config to the ACL file.",
        "SETROLE <rolename> [<rule> ...]",
        "    Create or modify a role, which a user takes with role=<rolename>.",
        "SETUSER <username> <attribute> [<attribute> ...]",
        "    Create or modify a user with the specified attributes.",
        "USERS",
        "    List all the registered usernames.",
        "WHOAMI",
        "    Return the current connection username.",
        "HELP",
        "    Print this help.",
    };
    reply_text_lines(c->reply, lines, COUNT_OF(lines));
}

#define ADMIN                                                                                      \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .acl = ACL_ADMIN | ACL_DANGEROUS, \
    .group = "server"
#define ANYBODY .flags = CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .group = "server"
#define EVERY_NODE .tips = "request_policy:all_nodes response_policy:all_succeeded"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "CAT", .run_conn = run_cat, .arity = -2, ANYBODY, .since = "6.0.0", .complexity = "O(1) since the categories and commands are a fixed set.", .preset = PRESET_ADMIN,
     .summary = "Lists the categories of commands, or the commands of one.", .syntax = "[category]"},
    {.name = "DELROLE", .run_conn = run_delrole, .arity = -3, ADMIN, .since = "9.2.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Deletes roles that no user holds.", .syntax = "rolename [rolename ...]", EVERY_NODE},
    {.name = "DELUSER", .run_conn = run_deluser, .arity = -3, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of connections", .preset = PRESET_ADMIN, .secrets = {.from = 2},
     .summary = "Deletes users and closes their connections.", .syntax = "username [username ...]", EVERY_NODE},
    {.name = "DRYRUN", .run_conn = run_dryrun, .arity = -4, ADMIN, .since = "7.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .secrets = {.from = 3, .command = true},
     .summary = "Tells whether a user may run a command, without running it.", .syntax = "username command [arg [arg ...]]"},
    {.name = "GENPASS", .run_conn = run_genpass, .arity = -2, ANYBODY, .since = "6.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN,
     .summary = "Returns a random password.", .syntax = "[bits]"},
    {.name = "GETROLE", .run_conn = run_getrole, .arity = 3, ADMIN, .since = "9.2.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Returns the rules of a role, and its users.", .syntax = "rolename"},
    {.name = "GETUSER", .run_conn = run_getuser, .arity = 3, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of rules of the user", .preset = PRESET_ADMIN, .secrets = {.from = 2},
     .summary = "Returns the rules of a user.", .syntax = "username",
     .history = "6.2.0:Added Pub/Sub channel patterns.\n7.0.0:Added selectors and changed the format of key and channel patterns from a list to their rule representation."},
    {.name = "HELP", .run_conn = run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, .group = "server", .since = "6.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .script = IN_SCRIPT_RUNS,
     .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "LIST", .run_conn = run_list, .arity = 2, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Returns all users, as files have them.", .syntax = ""},
    {.name = "LOAD", .run_conn = run_load, .arity = 2, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Reads the users from their file again.", .syntax = ""},
    {.name = "LOG", .run_conn = run_log, .arity = -2, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of entries shown", .preset = PRESET_ADMIN,
     .summary = "Lists recent refusals, or clears that list.", .syntax = "[count | RESET]",
     .history = "7.2.0:Added entry ID, timestamp created, and timestamp last updated."},
    {.name = "ROLES", .run_conn = run_roles, .arity = 2, ADMIN, .since = "9.2.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Returns the names of all roles.", .syntax = ""},
    {.name = "SAVE", .run_conn = run_save, .arity = 2, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Writes the users into their file.", .syntax = "", EVERY_NODE},
    {.name = "SETROLE", .run_conn = run_setrole, .arity = -3, ADMIN, .since = "9.2.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Creates a role, or changes its rules for all its users at once.", .syntax = "rolename [rule [rule ...]]", .secrets = {.from = 3}, EVERY_NODE},
    {.name = "SETUSER", .run_conn = run_setuser, .arity = -3, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of rules given, and of connections", .preset = PRESET_ADMIN, .secrets = {.from = 2},
     .summary = "Creates a user, or changes its rules.", .syntax = "username [rule [rule ...]]", EVERY_NODE,
     .history = "6.2.0:Added Pub/Sub channel patterns.\n7.0.0:Added selectors and key based permissions."},
    {.name = "USERS", .run_conn = run_users, .arity = 2, ADMIN, .since = "6.0.0", .complexity = "O(N), N the number of users", .preset = PRESET_ADMIN,
     .summary = "Returns the names of all users.", .syntax = ""},
    {.name = "WHOAMI", .run_conn = run_whoami, .arity = 2, ANYBODY, .since = "6.0.0", .complexity = "O(1)", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .summary = "Returns the name of the connection's user.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "ACL", .arity = -2, .group = "server", .since = "6.0.0", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN,
     .summary = "A container for commands about users.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table acl_cmds = {.rows = rows, .count = COUNT_OF(rows)};
