/* Before an import begins: what of the source will not come along, and whether the target can take the rest. Nothing is changed, except
 * that a value of each type of a module is tried on the target under a name of its own. */
#include <stdio.h>

#include "cli/backup/store.h"
#include "cli/copy/import.h"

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
    snprintf(t.example, sizeof t.example, "%.*s", BYTES_ARG(key));
    buf_add(&s->types, &t, sizeof t);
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
        for (uint32_t i = 0; i < keys->count && p->failure == CLI_OK; i++)
            if (!is_plain(types[i])) count_type(s, p, types[i], keys->items[i].text);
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
    if (s->im->from_moon || PEER_TRY(p, "MODULE", "LIST")->count == 0) return;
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
            printf("%s %.*s", count++ == 0 ? what : ",", BYTES_ARG(names->items[i].text));
    if (count > 0) putchar('\n');
}

/* Returns the number of keys that the target cannot load. */
static uint64_t print_left_behind(struct survey *s)
{
    struct peer *p = &s->im->source;
    uint64_t keys = 0;
    puts("These do not come along:\n  settings, the script cache and messages of channels");
    print_names("  the users", PEER_TRY(p, "ACL", "USERS"), "default");
    if (!s->im->from_moon) print_names("  the search indexes", PEER_TRY(p, "FT._LIST"), "");
    if (s->im->from_moon && PEER_TRY(p, "TEMPORAL.RULES")->count > 0)
        puts("  the history of keys so far; the target records its own");
    EACH_IN (const struct module_type, t, &s->types) {
        if (!t->loads)
            printf("  %llu keys of the type %s, such as %s\n", (unsigned long long)t->keys, t->name,
                   t->example);
        keys += t->loads ? 0 : t->keys;
    }
    return keys;
}

/* A cutover ends import-mode, so the keys of a target that is not in it are nobody's copy. */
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

static enum cli_exit judge(struct survey *s, size_t primaries)
{
    struct import *im = s->im;
    uint64_t live = sink_count_keys(s->target);
    if (!sink_is_ok(s->target)) return peer_check(&s->target->entry);
    printf("from   %s: %zu primar%s, %.0f keys, %.1f MB\ninto   %s: %zu primar%s\n",
           im->source.address, primaries, primaries == 1 ? "y" : "ies", s->keys, s->bytes / 1e6,
           s->target->entry.address, s->target->count, s->target->count == 1 ? "y" : "ies");
    if (live > 0 && im->replaces)
        printf("REPLACES the %llu keys of the target\n", (unsigned long long)live);
    uint64_t unloadable = print_left_behind(s);
    (void)fflush(stdout);
    if (live > 0) im->copied = slot_set_all();
    if (live > 0 && !im->replaces)
        return cli_fail(CLI_REFUSED, "--replace makes it a copy of the source all the same.",
                        "import: the target has %llu keys", (unsigned long long)live);
    if (live > 0 && !im->replaces_live && !is_a_copy(s->target))
        return cli_fail(CLI_REFUSED,
                        "If they are to be lost, give --replace-live, once and by hand.",
                        "import: the target is not in import-mode, as after a cutover, so its %llu "
                        "keys may be the only copy",
                        (unsigned long long)live);
    if (s->other_databases && s->target->members.cluster)
        return cli_fail(
            CLI_REFUSED, "Move those keys, or import into a single node.",
            "import: the source has keys outside database 0, the only one of a cluster");
    if (unloadable > 0 && !im->skips_refused)
        return cli_fail(CLI_REFUSED, "--skip-refused goes on without them.",
                        "import: Moon cannot load %llu keys of the source",
                        (unsigned long long)unloadable);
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

enum cli_exit import_survey(struct import *im)
{
    struct survey s = {.im = im, .target = sink_open(&im->target), .types.tag = MEM_CONN};
    struct members list = members_read(&im->source, false);
    enum cli_exit code = peer_check(&im->source);
    size_t primaries = 0;
    im->from_cluster = list.cluster;
    im->from_moon = PEER_TRY(&im->source, "COMMAND", "INFO", "CDC.READ")->count == 1 &&
                    !PEER_TRY(&im->source, "COMMAND", "INFO", "CDC.READ")->items[0].null;
    EACH_MEMBER (m, &list) {
        if (code != CLI_OK || m->slots == 0) continue;
        primaries++;
        if (is_target(&s, member_peer(m)))
            code = cli_fail(CLI_REFUSED, "-h and -p name the target.",
                            "import: %s is source and target at once", m->address);
        if (code == CLI_OK) survey_primary(&s, m->peer);
        if (code == CLI_OK) code = peer_check(m->peer);
    }
    if (code == CLI_OK) code = judge(&s, primaries);
    members_free(&list);
    sink_close(s.target);
    buf_free(&s.types);
    return code;
}
