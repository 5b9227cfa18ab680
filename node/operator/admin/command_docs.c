/* node/operator/admin/command_docs.c: writes the reply of COMMAND DOCS, a map from command names to their
 * documentation, on the connection's worker. redis-cli 7 and later fetches all of it at startup
 * to build its hints. */
#include "node/operator/admin/command_docs.h"

#include "node/core/commands.h"
#include "node/operator/admin/command_syntax.h"
#include "node/requests/dispatch/dispatch.h"

struct writer {
    struct reply *reply;
    struct arena *scratch;
    /* The key arguments written so far, and the command's number of key specifications. */
    uint32_t keys, key_specs;
};

static int64_t count_lines(const char *text)
{
    int64_t n = 1;
    for (; *text != 0; text++)
        n += *text == '\n' && text[1] != 0;
    return n;
}

/* Writes a history string such as "6.2.0:Added ...\n7.0.0:..." as (version, text) pairs. */
static void reply_history(struct reply *r, const char *history)
{
    reply_bulk_text(r, "history");
    reply_set(r, count_lines(history));
    while (*history != 0) {
        size_t len = strcspn(history, "\n"), since = strcspn(history, ":");
        assert(since < len);
        reply_array(r, 2);
        reply_bulk(r, bytes_view(history, since));
        reply_bulk(r, bytes_view(history + since + 1, len - since - 1));
        history += len + (history[len] != 0);
    }
}

/* ---- Writing a command's arguments */

static void reply_arg_flags(struct reply *r, const struct syntax_arg *a)
{
    reply_bulk_text(r, "flags");
    reply_set(r, a->optional + a->multiple + a->multiple_token);
    if (a->optional) reply_status(r, "optional");
    if (a->multiple) reply_status(r, "multiple");
    if (a->multiple_token) reply_status(r, "multiple_token");
}

static void reply_args(struct writer *w, const struct syntax_arg *parent);

static void reply_arg(struct writer *w, const struct syntax_arg *a)
{
    struct reply *r = w->reply;
    bool parent = a->type == SYNTAX_ONEOF || a->type == SYNTAX_BLOCK;
    bool key = a->type == SYNTAX_KEY, token = a->token.len > 0;
    bool flags = a->optional || a->multiple;
    /* The three fixed fields are name, type, and either display_text or arguments. */
    reply_map(r, 3 + key + token + flags);
    reply_bulk_text(r, "name");
    reply_bulk(r, a->name);
    reply_pair_text(r, "type", syntax_type_name(a->type));
    if (!parent) {
        reply_bulk_text(r, "display_text");
        reply_bulk(r, a->name);
    }
    if (key) {
        uint32_t last = w->key_specs > 0 ? w->key_specs - 1 : 0;
        reply_bulk_text(r, "key_spec_index");
        reply_i64(r, w->keys < last ? w->keys : last);
        w->keys++;
    }
    if (token) {
        reply_bulk_text(r, "token");
        reply_bulk(r, a->token);
    }
    if (flags) reply_arg_flags(r, a);
    if (parent) reply_args(w, a);
}

static void reply_args(struct writer *w, const struct syntax_arg *parent)
{
    reply_bulk_text(w->reply, "arguments");
    reply_array(w->reply, parent->children_count);
    for (uint32_t i = 0; i < parent->children_count; i++)
        reply_arg(w, parent->children[i]);
}

/* ---- Writing a command's entry */

/* Returns the command's argument tree, or NULL if it has no arguments or its syntax cannot be
 * parsed. tests/compat/test_command.py checks that every syntax can be. */
static const struct syntax_arg *parse_args(struct writer *w, const struct cmd_spec *s)
{
    w->keys = 0;
    w->key_specs = s->key_specs_count > 0 ? s->key_specs_count : s->keys.first > 0;
    const struct syntax_arg *args = syntax_parse(s->syntax, w->key_specs > 0, w->scratch);
    return args != NULL && args->children_count > 0 ? args : NULL;
}

/* Writes Moon's own fields, secrets_from and plain_names. They come last, for clients that read
 * the others by position. */
static void reply_secrets(struct reply *r, const struct cmd_secrets *secrets)
{
    reply_bulk_text(r, "secrets_from");
    reply_i64(r, secrets->from == SECRETS_NONE ? 0 : secrets->from);
    if (secrets->plain_names == NULL) return;
    reply_bulk_text(r, "plain_names");
    struct reply_later names = reply_later(r, '*');
    reply_later_done(r, names, secrets->plain_names(r));
}

/* Writes the entry of one command. `taken` means that rename-command has given its name to
 * another command, so any argument may be a secret. */
static void reply_docs(struct writer *w, const struct cmd_spec *s, bool taken)
{
    struct reply *r = w->reply;
    struct arena_mark mark = arena_mark(w->scratch);
    const struct syntax_arg *args = parse_args(w, s);
    reply_bulk_text(r, commands_full_name(s));
    bool history = s->history != NULL, subs = s->subs_count > 0;
    const struct cmd_secrets *secrets = taken ? &(struct cmd_secrets){.from = 1} : &s->secrets;
    reply_map(r, 5 + history + (args != NULL) + subs + (secrets->plain_names != NULL));
    reply_pair_text(r, "summary", s->summary);
    reply_pair_text(r, "since", s->since);
    reply_pair_text(r, "group", s->group);
    reply_pair_text(r, "complexity", s->complexity);
    if (history) reply_history(r, s->history);
    if (args != NULL) reply_args(w, args);
    arena_rewind(w->scratch, mark);
    if (subs) reply_bulk_text(r, "subcommands");
    if (subs) reply_map(r, s->subs_count);
    for (uint32_t i = 0; i < s->subs_count; i++)
        /* Subcommands have no subcommands, so this recurses only once. */
        reply_docs(w, &s->subs[i], taken);
    reply_secrets(r, secrets);
}

void command_docs(struct call *c)
{
    struct writer w = {.reply = c->reply, .scratch = &worker_self()->shard.scratch};
    if (c->argc == 2) {
        reply_map(c->reply, commands_named_count());
        for (uint32_t i = 0; i < commands_top_count(); i++) {
            const struct cmd_spec *s = commands_by_id(i), *named = commands_find(bytes_of(s->name));
            if (commands_has_name(s)) reply_docs(&w, s, named != NULL && named != s);
        }
        return;
    }
    int64_t known = 0;
    for (uint32_t i = 2; i < c->argc; i++)
        known += commands_find_full(c->argv[i]) != NULL;
    reply_map(c->reply, known);
    for (uint32_t i = 2; i < c->argc && !c->reply->muted; i++) {
        const struct cmd_spec *s = commands_find_full(c->argv[i]);
        if (s != NULL) reply_docs(&w, s, false);
    }
}
