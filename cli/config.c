/* moonctl config: reads and changes the settings of one node or of all, and checks a configuration
 * file. */
#include <stdio.h>

#include "cli/members.h"
#include "cli/moon.h"
#include "cli/output.h"
#include "shard/base/glob.h"
#include "shard/base/num.h"

#define WORDS_MAX 65u

enum action { GET, SET, DIFF, CHECK };
struct config_args {
    struct peer node;
    const char *words[WORDS_MAX + 1]; /* The action comes first, and NULL ends the list. */
    size_t count;
    const struct resp_value *plain_names; /* The settings that the node does not treat as secret. */
    bool all, dry_run, rewrite, show_secrets, yes;
};

static bool matches_any(struct bytes name, const char *patterns)
{
    for (struct bytes rest = bytes_of(patterns); rest.len > 0;)
        if (glob_match(fields_cut(&rest, ' '), name, true)) return true;
    return false;
}

bool cli_setting_looks_secret(struct bytes name)
{
    return matches_any(name, "[a-z]*pass [a-z]*auth [a-z]*secret [a-z]*headers");
}

/* Other servers do not name their secrets, so these are guessed. */
static bool is_secret(const struct config_args *c, struct bytes name)
{
    for (uint32_t i = 0; i < c->plain_names->count; i++)
        if (bytes_equal_nocase(c->plain_names->items[i].text, name)) return false;
    return c->plain_names->count > 0 || cli_setting_looks_secret(name);
}

static struct cell shown(const struct config_args *c, struct bytes name, struct bytes value)
{
    bool hidden = !c->show_secrets && value.len > 0 && is_secret(c, name);
    return hidden ? AS_WORDS("(hidden)", STYLE_DIM) : AS_TEXT(value);
}

static enum cli_exit check_all(struct members *members)
{
    EACH_MEMBER (m, members) {
        if (member_peer(m)->failure != CLI_OK) return peer_check(m->peer);
    }
    return CLI_OK;
}

/* Returns, for each member, a map of the settings that the patterns name. */
static const struct resp_value **read_settings(struct config_args *c, struct members *members)
{
    const struct resp_value **maps = arena_alloc(&c->node.arena, members->count * sizeof(void *));
    const char *command[WORDS_MAX + 2] = {"CONFIG", "GET", "*"};
    memcpy(command + 2, c->words + 1, (c->count - 1) * sizeof *command);
    EACH_MEMBER (m, members) {
        maps[m - members->all] = peer_expect(m->peer, peer_try(m->peer, command));
    }
    return maps;
}

static bool differs(const struct resp_value **maps, size_t count, const char *name)
{
    if (matches_any(
            bytes_of(name),
            "port *-port *bind *-announce-* dir pidfile logfile unixsocket replicaof slaveof"))
        return false;
    for (size_t i = 1; i < count; i++)
        if (!bytes_equal(fields_get(maps[i], name)->text, fields_get(maps[0], name)->text))
            return true;
    return false;
}

static enum cli_exit show(struct config_args *c, struct members *members, bool only_different)
{
    const struct resp_value **maps = read_settings(c, members);
    enum cli_exit code = check_all(members);
    if (code != CLI_OK) return code;
    if (maps[0]->count == 0)
        return cli_fail(CLI_NOT_FOUND, "Patterns work: moonctl config get '*memory*'",
                        "config: no such setting");
    output_begin(only_different ? "config.diff" : "config.get");
    output_table("settings", c->all ? "name value node" : "name value");
    for (size_t i = 0; i < maps[0]->count; i++) {
        struct bytes key = maps[0]->items[2 * i].text;
        const char *name = cli_keep(key);
        if (only_different && !differs(maps, members->count, name)) continue;
        if (only_different) code = CLI_UNHEALTHY;
        EACH_MEMBER (m, members) {
            OUTPUT_ROW(AS_TEXT(key), shown(c, key, fields_get(maps[m - members->all], name)->text),
                       AS_WORDS(m->address, STYLE_PLAIN));
        }
    }
    output_end();
    if (only_different && code == CLI_OK)
        fprintf(stderr, "No differences among %zu node%s.\n", members->count,
                members->count == 1 ? "" : "s");
    return code;
}

/* Reads the current values of the settings that are about to change. Returns the name of a setting
 * that the node does not know, or NULL. */
static const char *read_before(const struct config_args *c, struct member *m, struct bytes *before)
{
    for (size_t i = 1; i < c->count; i += 2) {
        const struct resp_value *value =
            fields_get(PEER_CALL(m->peer, "CONFIG", "GET", c->words[i]), c->words[i]);
        if (value->null) return m->peer->failure == CLI_OK ? c->words[i] : NULL;
        before[i] = value->text;
    }
    return NULL;
}

/* Sets all name-value pairs or none. `scope` is CLUSTER, LOCAL or NULL. Returns false if the node
 * refuses that scope, because it is an older version or the settings have no scope. */
static bool send_pairs(const struct config_args *c, struct peer *node, const char *scope)
{
    const char *command[WORDS_MAX + 3] = {"CONFIG", "SET"};
    memcpy(command + 2, c->words + 1, (c->count - 1) * sizeof *command);
    command[c->count + 1] = scope;
    const struct resp_value *reply = peer_try(node, command);
    struct bytes error = reply->type == RESP_ERROR ? reply->text : BYTES_LIT("");
    if (scope != NULL && fields_skip(&error, "ERR ")) return false;
    (void)peer_expect(node, reply);
    return true;
}

static void set_on(const struct config_args *c, struct member *m, const struct bytes *before,
                   bool is_set)
{
    if (!is_set && (c->all || !send_pairs(c, m->peer, "LOCAL"))) (void)send_pairs(c, m->peer, NULL);
    for (size_t i = 1; i < c->count && m->peer->failure == CLI_OK; i += 2) {
        struct bytes name = bytes_of(c->words[i]);
        OUTPUT_ROW(AS_TEXT(name), shown(c, name, before[i]),
                   shown(c, name, bytes_of(c->words[i + 1])), AS_WORDS(m->address, STYLE_PLAIN));
    }
    if (!c->dry_run && c->rewrite) PEER_CALL(m->peer, "CONFIG", "REWRITE");
}

/* Returns the value that is about to be set, or `otherwise`. */
static struct bytes new_value(const struct config_args *c, const char *name, struct bytes otherwise)
{
    for (size_t i = 1; i < c->count; i += 2)
        if (bytes_is(bytes_of(c->words[i]), name)) otherwise = bytes_of(c->words[i + 1]);
    return otherwise;
}

static double keys_with_ttl(struct bytes info)
{
    double keys = 0;
    for (struct bytes name, list; fields_next(&info, &name, &list);)
        if (fields_skip(&name, "db")) keys += fields_item(list, "expires");
    return keys;
}

/* Says so if the new memory limit or policy would make the member evict most of its data. */
static bool would_evict_most(const struct config_args *c, struct member *m)
{
    uint64_t limit;
    if (new_value(c, "maxmemory", new_value(c, "maxmemory-policy", BYTES_LIT(""))).len == 0)
        return false;
    struct bytes info = PEER_TRY(m->peer, "INFO")->text;
    struct bytes policy = new_value(c, "maxmemory-policy", fields_text(info, "maxmemory_policy"));
    if (!num_parse_size(new_value(c, "maxmemory", fields_text(info, "maxmemory")), &limit) ||
        limit == 0)
        return false;
    double used =
        fields_number(info, "used_memory") - fields_number(info, "mem_not_counted_for_evict");
    double keys = fields_keys(info);
    double evictable = matches_any(policy, "allkeys-*")    ? keys
                       : matches_any(policy, "volatile-*") ? keys_with_ttl(info)
                                                           : 0;
    if (evictable <= keys / 2 ||
        used - (double)limit <= fields_number(info, "used_memory_dataset") / 2)
        return false;
    fprintf(stderr,
            "%s would EVICT most of its %.0f keys: it uses %.0f bytes, and maxmemory would be %llu "
            "bytes\n",
            m->address, keys, used, (unsigned long long)limit);
    return true;
}

static enum cli_exit set(struct config_args *c, struct members *members)
{
    struct bytes *before = arena_alloc(&c->node.arena, members->count * c->count * sizeof *before);
    bool evicts = false;
    EACH_MEMBER (m, members) {
        const char *unknown = read_before(c, m, before + (size_t)(m - members->all) * c->count);
        if (m->peer->failure != CLI_OK) return peer_check(m->peer);
        if (unknown != NULL)
            return cli_fail(CLI_NOT_FOUND, "`moonctl config get` lists them.",
                            "config: no setting \"%s\"", unknown);
        evicts |= would_evict_most(c, m);
    }
    if (evicts && !c->dry_run && !c->yes && !cli_confirm("Evict those keys?")) return CLI_REFUSED;
    /* A setting stored in the Raft log also applies to nodes that restart or join. */
    bool for_cluster = c->all && members->cluster;
    bool is_set = c->dry_run || (for_cluster && send_pairs(c, &c->node, "CLUSTER"));
    if (c->node.failure != CLI_OK) return peer_check(&c->node);
    output_begin("config.set");
    output_table(c->dry_run ? "planned" : "changed", "name before after node");
    EACH_MEMBER (m, members) {
        set_on(c, m, before + (size_t)(m - members->all) * c->count, is_set);
        if (m->peer->failure != CLI_OK) break;
    }
    output_end();
    enum cli_exit code = check_all(members);
    if (c->dry_run) fputs("Dry run: nothing was changed.\n", stderr);
    if (code == CLI_OK && for_cluster && !is_set)
        fputs("Set on each node by itself: nodes that join later do not get it.\n", stderr);
    return code;
}

static enum cli_exit run(struct config_args *c, enum action action)
{
    if (action == CHECK && c->count == 2)
        return moon_run((const char *const[]){"--check-config", c->words[1], NULL});
    if (action == CHECK || (action == SET && (c->count == 1 || c->count % 2 == 0)))
        return cli_fail(CLI_USAGE, "`moonctl config --help` shows the form.", "config: %s",
                        action == CHECK
                            ? "check takes one file"
                            : "set takes pairs of name and value; quote a value with blanks");
    enum cli_exit code = peer_open(&c->node);
    if (code != CLI_OK) return code;
    const struct resp_value *docs = PEER_TRY(&c->node, "COMMAND", "DOCS", "config|set");
    c->plain_names = fields_get(fields_get(docs, "config|set"), "plain_names");
    c->all |= action == DIFF;
    struct members members = members_read(&c->node, !c->all);
    code = check_all(&members); /* Nothing is set unless all members answer. */
    if (code == CLI_OK) code = action == SET ? set(c, &members) : show(c, &members, action == DIFF);
    members_free(&members);
    return code;
}

enum cli_exit cli_config(int argc, char **argv)
{
    struct config_args c = {.node = PEER("config")};
    const struct args_option options[] = {
        {.name = "all",
         .kind = ARGS_FLAG,
         .target = &c.all,
         .help = "on all nodes of the cluster; set: also on later ones"},
        {.name = "rewrite",
         .kind = ARGS_FLAG,
         .target = &c.rewrite,
         .help = "set: also in the node's file, to last over a restart"},
        {.name = "dry-run",
         .kind = ARGS_FLAG,
         .target = &c.dry_run,
         .help = "set: only show what would change"},
        {.name = "yes",
         .kind = ARGS_FLAG,
         .target = &c.yes,
         .help = "set: do not ask before most keys are evicted"},
        {.name = "show-secrets",
         .kind = ARGS_FLAG,
         .target = &c.show_secrets,
         .help = "do not hide passwords"},
        PEER_OPTIONS(&c.node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS("moonctl config get|set|diff|check [WORD…] [OPTION…]", options,
                            "get [PATTERN…]    shows settings\n"
                            "set NAME VALUE…   changes them; on each node all or none\n"
                            "diff [PATTERN…]   where the nodes of a cluster differ, addresses and "
                            "paths aside; exit 10 if they do\n"
                            "check FILE        whether a node would start with that file\n"
                            "\nexamples:\n"
                            "  moonctl config get 'maxmemory*'\n"
                            "  moonctl config set maxmemory 4gb --all --rewrite\n"
                            "  moonctl config check /etc/moon/moon.conf\n");
    enum cli_exit code;
    if (!args_read(&args, argc, argv, c.words, WORDS_MAX, &code)) return code;
    int action = args_action(&args, c.words[0]);
    while (c.words[c.count] != NULL)
        c.count++;
    code = action < 0 ? CLI_USAGE : run(&c, (enum action)action);
    peer_close(&c.node);
    return code;
}
