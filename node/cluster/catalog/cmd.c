/* node/cluster/catalog/cmd.c: CLUSTER DEFINITIONS and CLUSTER ROTATESECRET. They begin on the
 * connection's worker; the functions that take a `struct plan` run on worker 0. */
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/sha.h"

/* ---- CLUSTER DEFINITIONS LOCAL: the fingerprints that `moonctl cluster upgrade finish`
 * compares between nodes. */

/* Writes the kind, name and digest of a definition. An index is sent in full instead, so that
 * the reader can recognise one that FT.ALTER has extended. */
static void reply_fingerprint(struct reply *r, const struct def *d)
{
    char digest[SHA256_TEXT];
    sha256_text(d->value, digest);
    reply_array(r, 3);
    reply_bulk_text(r, def_kind_name(def_kind(d)));
    reply_bulk(r, def_kind(d) == DEF_WORKSPACE ? def_word(d, 3) : d->words[0]);
    reply_bulk(r, def_kind(d) == DEF_INDEX ? d->value : bytes_view(digest, sizeof digest));
}

static void list_local(struct plan *p)
{
    struct defs *own = defs_new();
    struct reply_later head = reply_later(p->reply, '*');
    int64_t count = 0;
    users__list(own);
    listing__add(p->shard, own);
    defs_seal(own);
    for (uint32_t i = 0; i < own->count; i++) {
        enum def_kind kind = def_kind(own->at[i]);
        if (kind == DEF_WORDS || kind == DEF_SYNONYMS || kind == DEF_RULE)
            continue; /* These kinds always merge without conflict. */
        reply_fingerprint(p->reply, own->at[i]);
        count++;
    }
    reply_later_done(p->reply, head, count);
    defs_release(own);
}

/* ---- CLUSTER DEFINITIONS ASIDE: the definitions that lost a merge conflict. */

struct spelling {
    struct reply *reply;
    int64_t count;
};

static void reply_word(void *spelling, struct bytes word)
{
    struct spelling *s = spelling;
    reply_bulk(s->reply, word);
    s->count++;
}

static void reply_aside(struct reply *r, const struct def *aside)
{
    enum def_kind kind =
        aside->count >= 3 && aside->words[1].len == 1 ? aside->words[1].data[0] : 0;
    struct buf words = {.tag = MEM_CLUSTER};
    buf_add(&words, aside->words, sizeof(struct bytes));
    if (kind != 0) buf_add(&words, aside->words + 3, (aside->count - 3) * sizeof(struct bytes));
    struct def *d = def_new(def_key(kind, aside->words[0]), (const void *)words.data,
                            (uint32_t)(words.len / sizeof(struct bytes)));
    reply_map(r, 4);
    reply_bulk_text(r, "kind");
    reply_bulk_text(r, def_kind_name(kind));
    reply_bulk_text(r, "name");
    reply_bulk(r, kind == DEF_WORKSPACE ? def_word(d, 3) : d->words[0]);
    reply_bulk_text(r, "node");
    reply_bulk(r, def_word(aside, 2));
    reply_bulk_text(r, "command");
    struct spelling s = {.reply = r};
    struct reply_later head = reply_later(r, '*');
    def_say_command(d, reply_word, &s);
    reply_later_done(r, head, s.count);
    def_release(d);
    buf_free(&words);
}

static void list_aside(struct plan *p)
{
    struct def_range all = defs_of(p->base, DEF_ASIDE);
    reply_array(p->reply, all.end - all.at);
    EACH_DEF(d, all)
    {
        reply_aside(p->reply, d);
    }
}

static void discard_aside(struct plan *p)
{
    struct def_range all = defs_of(p->base, DEF_ASIDE);
    EACH_DEF(d, all)
    {
        plan__drop(p, d);
    }
    reply_i64(p->reply, all.end - all.at);
}

/* ---- The command handlers. */

static void run_definitions(struct call *c)
{
    static const struct {
        const char *word;
        uint32_t argc;
        struct change_kind kind;
    } actions[] = {
        {"settings", 3, {.plan = settings__list, .only_reads = true}},
        {"unset", 4, {.plan = settings__unset}},
        {"aside", 3, {.plan = list_aside, .only_reads = true}},
        {"discard", 3, {.plan = discard_aside}},
        {"local", 3, {.plan = list_local, .only_reads = true}},
    };
    if (!cluster_is_on(c)) return;
    for (size_t i = 0; i < COUNT_OF(actions); i++) {
        if (!bytes_is(c->argv[2], actions[i].word) || c->argc != actions[i].argc) continue;
        change__send(c, &actions[i].kind);
        return;
    }
    reply_error(c->reply,
                "ERR Try CLUSTER DEFINITIONS SETTINGS, UNSET name, ASIDE, DISCARD or LOCAL");
}

static void run_rotate_secret(struct call *c)
{
    static const struct change_kind kind = {.plan = secret__rotate};
    if (cluster_is_on(c)) change__send(c, &kind);
}

// clang-format off
#define ADMIN .flags = CMD_ADMIN | CMD_STALE | CMD_NOSCRIPT, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "8.0.0", .preset = PRESET_ADMIN
static const struct cmd_spec subs[] = {
    {.name = "DEFINITIONS", .run_conn = run_definitions, .arity = -3, ADMIN, .complexity = "O(N), N the definitions", .tips = "nondeterministic_output",
     .summary = "Shows or removes the settings of the whole cluster, and the definitions that a merge has set aside.", .syntax = "<SETTINGS | UNSET name | ASIDE | DISCARD | LOCAL>"},
    {.name = "ROTATESECRET", .run_conn = run_rotate_secret, .arity = 2, ADMIN, .complexity = "O(1)",
     .summary = "Generates a new secret for the cluster's members. The previous one stays valid.", .syntax = ""},
    {.name = "TAGRULES", .run_conn = tags__run, .arity = -3, ADMIN, .complexity = "O(N) for ADD and DEL, N the keys of the cluster", .tips = "nondeterministic_output",
     .summary = "Adds, removes or lists the rules that keep all keys of a prefix in one slot.", .syntax = "<ADD rule [FORCE | LEGACY] | DEL rule [FORCE] | LIST>"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table catalog_cmds = {.rows = rows, .count = COUNT_OF(rows)};
