/* The checks before an import: which of the source's data cannot be imported, and whether the
 * target can take the rest. Nothing is changed, except that each library, each index and one value
 * of each module type is tried on the target, and removed again. */
#include <stdio.h>

#include "cli/backup/store.h"
#include "cli/copy/compare.h"
#include "cli/copy/definitions.h"
#include "cli/copy/import.h"
#include "cli/copy/indexes.h"
#include "cli/copy/proposals.h"
#include "cli/output.h"

#define PROBE_KEY "{moonctl-import}:probe"

struct module_type {
    char name[32], example[64];
    uint64_t keys;
    bool loads;
};
struct survey {
    struct import *im;
    struct sink *target;
    struct buf types;
    double keys, bytes;
    bool other_databases;
    uint64_t crossing_series;
    struct output_name crossing_example;
};

static bool is_plain(struct bytes type)
{
    static const char *const names[] = {"string", "list", "set", "zset", "hash", "stream", "none"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_is(type, names[i])) return true;
    return false;
}

static void count_type(struct survey *s, struct peer *p, struct bytes type, struct bytes key)
{
    struct module_type t = {.keys = 1};
    EACH_IN (struct module_type, known, &s->types) {
        if (!bytes_is(type, known->name)) continue;
        known->keys++;
        return;
    }
    PEER_SEND(p, BYTES_LIT("DUMP"), key);
    const struct resp_value *value = peer_read(p);
    struct lane *l = sink_lane(s->target, BYTES_LIT(PROBE_KEY));
    if (value->type != RESP_BULK) return;
    t.loads = SINK_CALL(s->target, l, 0, BYTES_LIT("RESTORE"), BYTES_LIT(PROBE_KEY), BYTES_LIT("0"),
                        value->text, BYTES_LIT("REPLACE"))
                  ->type != RESP_ERROR;
    (void)SINK_CALL(s->target, l, 0, BYTES_LIT("UNLINK"), BYTES_LIT(PROBE_KEY));
    snprintf(t.name, sizeof t.name, "%.*s", BYTES_ARG(type));
    snprintf(t.example, sizeof t.example, "%.*s", (int)sizeof t.example - 1, output_name(key).text);
    buf_add(&s->types, &t, sizeof t);
}

/* TS.INFO gives the rules as a map by destination. A module that predates RESP3 gives an array of
 * rows that begin with it. Returns `otherwise` for an empty row. */
static struct bytes destination_of_rule(const struct resp_value *rules, size_t i,
                                        struct bytes otherwise)
{
    if (rules->type == RESP_MAP) return rules->items[2 * i].text;
    return rules->items[i].count > 0 ? rules->items[i].items[0].text : otherwise;
}

/* Checks a time series for compaction rules into another slot, which a cluster cannot follow. */
static void check_rules(struct survey *s, struct peer *p, struct bytes key)
{
    PEER_SEND(p, BYTES_LIT("TS.INFO"), key);
    const struct resp_value *rules = fields_get(peer_read(p), "rules");
    bool crosses = false;
    for (size_t i = 0; i < rules->count; i++)
        crosses |= slot_of_key(destination_of_rule(rules, i, key)) != slot_of_key(key);
    if (crosses && s->crossing_series++ == 0) s->crossing_example = output_name(key);
}

static void scan_types(struct survey *s, struct peer *p)
{
    char cursor[24] = "0";
    do {
        peer_forget(p);
        const struct resp_value *page = PEER_CALL(p, "SCAN", cursor, "COUNT", "1000");
        if (page->count != 2) return;
        const struct resp_value *keys = &page->items[1];
        struct bytes *types = arena_alloc(&p->arena, (keys->count + 1) * sizeof *types);
        snprintf(cursor, sizeof cursor, "%.*s", BYTES_ARG(page->items[0].text));
        for (uint32_t i = 0; i < keys->count; i++)
            PEER_SEND(p, BYTES_LIT("TYPE"), keys->items[i].text);
        for (uint32_t i = 0; i < keys->count; i++)
            types[i] = peer_read(p)->text;
        for (uint32_t i = 0; i < keys->count && p->failure == CLI_OK; i++) {
            if (!s->im->from_moon && !is_plain(types[i]))
                count_type(s, p, types[i], keys->items[i].text);
            if (s->target->members.cluster && bytes_is(types[i], "TSDB-TYPE"))
                check_rules(s, p, keys->items[i].text);
        }
        cli_progress("looking for types of modules on %s", p->address);
    } while (strcmp(cursor, "0") != 0);
}

static void survey_primary(struct survey *s, struct peer *p)
{
    uint64_t databases[4];
    char db[16];
    if (s->im->from_cluster) (void)PEER_CALL(p, "READONLY");
    struct bytes info = PEER_CALL(p, "INFO")->text;
    s->keys += fields_keys(info);
    s->bytes += fields_number(info, "used_memory");
    databases_of(info, databases);
    s->other_databases |= (databases[0] >> 1 | databases[1] | databases[2] | databases[3]) != 0;
    bool may_cross = s->target->members.cluster && !s->im->from_cluster;
    if ((s->im->from_moon && !may_cross) || PEER_TRY(p, "MODULE", "LIST")->count == 0) return;
    for (uint32_t i = 0; i < 256; i++) {
        if (!(databases[i / 64] >> i % 64 & 1)) continue;
        snprintf(db, sizeof db, "%u", i);
        (void)PEER_CALL(p, "SELECT", db);
        scan_types(s, p);
    }
    (void)PEER_CALL(p, "SELECT", "0");
    cli_progress_end();
}

static void print_names(const char *what, const struct resp_value *names, const char *except)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < names->count; i++)
        if (!bytes_is(names->items[i].text, except))
            printf("%s %s", count++ == 0 ? what : ",", output_name(names->items[i].text).text);
    if (count > 0) putchar('\n');
}

/* True if the error says that the library already exists. An earlier import has loaded it, and this
 * one will replace it. */
static bool is_loaded(struct bytes error)
{
    return fields_skip(&error, "ERR Library '") &&
           memmem(error.data, error.len, "already exists", 14) != NULL;
}

/* Returns the number of libraries that the target refuses. */
static uint64_t print_refused_libraries(struct survey *s)
{
    const struct resp_value *all = PEER_TRY(&s->im->source, "FUNCTION", "LIST", "WITHCODE");
    uint64_t refused = 0;
    for (uint32_t i = 0; i < all->count && sink_is_ok(s->target); i++) {
        struct bytes name = fields_get(&all->items[i], "library_name")->text;
        const struct resp_value *reply =
            SINK_CALL(s->target, s->target->lanes, 0, BYTES_LIT("FUNCTION"), BYTES_LIT("LOAD"),
                      fields_get(&all->items[i], "library_code")->text);
        if (reply->type != RESP_ERROR) {
            (void)definition_call(
                s->target, 0,
                (const struct bytes[]){BYTES_LIT("FUNCTION"), BYTES_LIT("DELETE"), name}, 3);
        } else if (sink_error_is_final(reply->text) && !is_loaded(reply->text)) {
            printf("  the library %.*s: %.*s\n", BYTES_ARG(name), BYTES_ARG(reply->text));
            refused++;
        }
    }
    return refused;
}

/* Reads Redis's index definitions from a snapshot, the only place that has them in full. They
 * precede the keys, so the rest is not read. */
static void read_indexes(const struct peer *source, struct buf *commands_out)
{
    struct peer p = {.verb = source->verb, .target = source->target, .link.fd = -1};
    struct snapshot snapshot = {.peer = &p};
    cli_progress("reading the search indexes from a snapshot of %s", source->address);
    enum rdb_what what =
        peer_connect(&p) && snapshot_open(&snapshot, &p, NULL) ? RDB_ABOUT : RDB_BAD;
    while (what != RDB_BAD && what != RDB_KEY && what != RDB_END)
        if ((what = snapshot_next(&snapshot)) == RDB_COMMANDS)
            buf_add_bytes(commands_out, snapshot.file.value);
    cli_progress_end();
    if (p.failure != CLI_OK) fprintf(stderr, "the search indexes cannot be examined: %s\n", p.why);
    snapshot_close(&snapshot);
    peer_close(&p);
}

static void print_refused_indexes(struct survey *s)
{
    const struct resp_value *all = PEER_TRY(&s->im->source, "FT._LIST");
    struct buf commands = {.tag = MEM_CONN}, words = {.tag = MEM_CONN};
    if (all->count == 0) return;
    bool *tried = mem_zalloc(MEM_CONN, all->count);
    (void)fflush(stdout);
    read_indexes(&s->im->source, &commands);
    struct bytes rest = buf_bytes(&commands);
    for (uint32_t argc; (argc = rdb_take_command(&rest, &words)) > 0;) {
        const struct bytes *argv = (const void *)words.data;
        if (argc < 2 || !bytes_is(argv[0], "FT.CREATE")) continue;
        struct bytes error = indexes_try(s->target, argv, argc);
        if (error.len > 0)
            printf("  the search index %s: %.*s\n", output_name(argv[1]).text, BYTES_ARG(error));
        for (uint32_t i = 0; i < all->count; i++)
            tried[i] |= bytes_equal(all->items[i].text, argv[1]);
    }
    for (uint32_t i = 0; i < all->count; i++)
        if (!tried[i])
            printf("  the search index %.*s: Moon cannot read its definition\n",
                   BYTES_ARG(all->items[i].text));
    mem_free(MEM_CONN, tried, all->count);
    buf_free(&commands);
    buf_free(&words);
}

/* Prints the commands that the source's clients use, according to INFO commandstats, and that the
 * target lacks. */
static void print_missing_commands(struct survey *s)
{
    struct bytes rest = PEER_TRY(&s->im->source, "INFO", "commandstats")->text, name, figures;
    uint32_t count = 0;
    while (fields_next(&rest, &name, &figures)) {
        if (!fields_skip(&name, "cmdstat_") || fields_item(figures, "calls") == 0) continue;
        const struct resp_value *info = SINK_CALL(s->target, s->target->lanes, 0,
                                                  BYTES_LIT("COMMAND"), BYTES_LIT("INFO"), name);
        if (info->count == 1 && info->items[0].null)
            printf("%s %s",
                   count++ == 0 ? "  commands that the source has run and Moon lacks:" : ",",
                   output_name(name).text);
    }
    if (count > 0) putchar('\n');
}

/* Returns the number of keys and libraries that the target cannot load. */
static uint64_t print_left_behind(struct survey *s)
{
    struct peer *p = &s->im->source;
    uint64_t keys = 0;
    puts("These do not come along:\n  settings, the script cache and messages of channels");
    if (s->im->from_moon && s->im->to.is_kept)
        puts("  the user default, and the one with which moonctl logs in to the target");
    else
        print_names("  the users", PEER_TRY(p, "ACL", "USERS"), "default");
    if (!s->im->from_moon) print_refused_indexes(s);
    if (!s->im->from_moon) keys += print_refused_libraries(s);
    if (s->im->from_moon && PEER_TRY(p, "TEMPORAL.RULES")->count > 0)
        puts("  the history of keys so far; the target records its own");
    EACH_IN (const struct module_type, t, &s->types) {
        if (!t->loads)
            printf("  %s of the type %s, such as %s\n", keys_text(t->keys).text, t->name,
                   t->example);
        keys += t->loads ? 0 : t->keys;
    }
    if (s->crossing_series > 0)
        printf("  new samples of %s, such as %s: a compaction rule leads to another slot. Give "
               "both keys one {hash tag}\n",
               keys_text(s->crossing_series).text, s->crossing_example.text);
    keys += s->crossing_series;
    if (!s->im->from_moon) print_missing_commands(s);
    struct buf surplus = {.tag = MEM_CONN};
    compare_definitions(p, s->target, false, &surplus);
    printf("%.*s", BYTES_ARG(buf_bytes(&surplus)));
    buf_free(&surplus);
    return keys;
}

/* True if all primaries of the target are in import-mode. A cutover ends that mode, so otherwise
 * the target's keys are not a mere copy. */
static bool is_a_copy(struct sink *target)
{
    bool all = true;
    EACH_LANE (l, target) {
        const struct resp_value *mode = SINK_CALL(target, l, 0, BYTES_LIT("CONFIG"),
                                                  BYTES_LIT("GET"), BYTES_LIT("import-mode"));
        all &= mode->count > 0 && bytes_is(mode->items[1].text, "yes");
    }
    return all;
}

/* Returns the reason why the target's data may not be overwritten without --replace-live, or
 * NULL. */
static const char *objection(struct survey *s, uint64_t live)
{
    const struct site *from = &s->im->from, *to = &s->im->to;
    bool is_peer = to->is_kept && site_names_match(to->peer, from->name);
    if (to->is_standby)
        return is_peer || live == 0 || strcmp(to->peer, SITE_UNNAMED) == 0
                   ? NULL
                   : "the target is a copy of other data than the source has now";
    if (to->is_closed && is_peer && s->im->is_way_back) return NULL;
    if (is_peer && (live > 0 || from->is_kept))
        return "the target has taken over from this source, so its keys may be the only copy";
    if (live == 0 || is_a_copy(s->target)) return NULL;
    return "the target is not in import-mode, as after a cutover, so its keys may be the only copy";
}

static enum cli_exit judge(struct survey *s, size_t primaries)
{
    struct import *im = s->im;
    uint64_t live = sink_count_keys(s->target);
    if (!sink_is_ok(s->target)) return peer_check(&s->target->entry);
    printf("from   %s: %zu primar%s, %s, %.1f MB\ninto   %s: %zu primar%s\n", im->source.address,
           primaries, primaries == 1 ? "y" : "ies", keys_text((uint64_t)s->keys).text,
           s->bytes / 1e6, s->target->entry.address, s->target->count,
           s->target->count == 1 ? "y" : "ies");
    if (live > 0 && im->replaces) printf("REPLACES %s of the target\n", keys_text(live).text);
    uint64_t unloadable = print_left_behind(s);
    if (im->from_moon && !im->uses_wal)
        puts("WARNING: it copies all keys again after a restart, and a forced cutover can halve "
             "transactions.\n  Both sites need a finished upgrade, the source a WAL, and its user "
             "CDC.READ and CDC.SLOT.");
    if (s->target->count > 1 && !im->from_cluster) proposals_print(&im->source);
    (void)fflush(stdout);
    if (!sink_is_ok(s->target)) return peer_check(&s->target->entry);
    if (live > 0) im->copied = slot_set_all();
    const char *why = objection(s, live);
    if (live > 0 && !im->replaces)
        return cli_fail(CLI_REFUSED,
                        why == NULL ? "--replace makes it a copy of the source all the same."
                                    : "Empty it, or replace its keys with --replace-live.",
                        "import: the target has %s", keys_text(live).text);
    im->sets_aside = why != NULL && live > 0;
    if (why != NULL && !im->replaces_live)
        return cli_fail(CLI_REFUSED,
                        "If its keys are to be replaced, give --replace-live, once and by hand.",
                        "import: %s", why);
    if (s->other_databases && !s->target->has_databases)
        return cli_fail(
            CLI_REFUSED, "Run `moonctl cluster upgrade finish`, or import into a single node.",
            "import: the source has keys outside database 0, the only one of this cluster");
    if (unloadable > 0 && !im->skips_refused)
        return cli_fail(CLI_REFUSED, "--skip-refused goes on without them.",
                        "import: Moon cannot load the keys or libraries that are named above");
    return CLI_OK;
}

static bool is_target(struct survey *s, struct peer *p)
{
    struct bytes id = fields_text(PEER_CALL(p, "INFO", "server")->text, "run_id");
    bool same = false;
    EACH_LANE (l, s->target) {
        same |=
            id.len > 0 &&
            bytes_equal(
                id, fields_text(
                        SINK_CALL(s->target, l, 0, BYTES_LIT("INFO"), BYTES_LIT("server"))->text,
                        "run_id"));
    }
    return same;
}

void import_take_shape(struct import *im, bool is_cluster)
{
    im->from_cluster = is_cluster;
    im->tag_rules = is_cluster ? tag_rules_of(&im->source) : (struct tag_rules){0};
}

enum cli_exit import_survey(struct import *im)
{
    struct survey s = {.im = im, .target = sink_open(&im->target), .types.tag = MEM_CONN};
    struct members list = members_read(&im->source, false);
    enum cli_exit code = peer_check(&im->source);
    size_t primaries = 0;
    im->from = site_of(&im->source);
    im->to = site_of(&im->target);
    im->is_way_back = im->from.is_kept && im->to.is_kept && !im->from.is_standby &&
                      !im->from.is_closed && site_names_match(im->from.peer, im->to.name);
    /* A standby takes the probes only from its import. */
    if (im->to.is_standby) site_attach(s.target, im->to.epoch);
    if (code == CLI_OK) code = peer_check(&im->source);
    if (code == CLI_OK) code = peer_check(&im->target);
    import_take_shape(im, list.cluster);
    im->from_moon = PEER_TRY(&im->source, "COMMAND", "INFO", "CDC.READ")->count == 1 &&
                    !PEER_TRY(&im->source, "COMMAND", "INFO", "CDC.READ")->items[0].null;
    im->uses_wal = im->from.has_notes && im->to.has_places &&
                   !bytes_begins(PEER_TRY(&im->source, "CDC.READ", "*", "none")->text, "NOPERM");
    /* A standby that has its place replaces nothing, and need not reach every primary. */
    im->resumes = im->uses_wal && im->to.resumes && site_names_match(im->to.peer, im->from.name);
    EACH_MEMBER (m, &list) {
        if (code != CLI_OK || m->slots == 0 || im->resumes) continue;
        primaries++;
        if (is_target(&s, member_peer(m)))
            code = cli_fail(CLI_REFUSED, "-h and -p name the target.",
                            "import: %s is source and target at once", m->address);
        if (code == CLI_OK) survey_primary(&s, m->peer);
        if (code == CLI_OK) code = peer_check(m->peer);
    }
    if (code == CLI_OK && !im->resumes) code = judge(&s, primaries);
    members_free(&list);
    sink_close(s.target);
    buf_free(&s.types);
    return code;
}
