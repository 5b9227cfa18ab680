/* moonctl export rdb writes the keys of a node, or of all primaries of its cluster, into one file
 * that Redis loads. Each node sends a snapshot as it would to a replica, and its values are written
 * as they arrive. Types that only Moon has are left out and reported. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "cli/backup/store.h"
#include "cli/copy/definitions.h"
#include "cli/copy/for_redis8.h"
#include "cli/output.h"
#include "shard/base/clock.h"
#include "shard/base/crc.h"
#include "shard/base/durable.h"
#include "shard/base/file_mode.h"
#include "shard/rdb/types.h"

#define USAGE "moonctl export rdb FILE [OPTION…]"
#define WRITE_BYTES (1u << 20)

static const char epilogue[] =
    "redis-server 7.0 and later, Valkey and Moon load the file, as dump.rdb in an empty "
    "directory.\n"
    "Of a cluster it holds all slots, one group after the other. The nodes go on serving.\n"
    "With --for redis8 it also holds indexes and vector sets, and needs Redis 8.\n"
    "What only Moon can load is left out and named, unless --for moon is given.\n"
    "\nexamples:\n"
    "  moonctl export rdb /backup/monday.rdb\n"
    "  moonctl export rdb /tmp/dump.rdb -p 7000 --alone\n";

#define MEMBER_TTLS "TTLs" /* The kind of sets whose members expire. */

enum reader { FOR_REDIS, FOR_REDIS8, FOR_MOON };

struct kind { /* A kind of value that not every Redis can load. */
    char name[16], example[48];
    uint64_t count;
};
struct export {
    const char *words[2];
    struct peer node;
    uint32_t reader; /* An enum reader. */
    /* Definitions for Redis 8 are being collected. They are written before the first key. */
    bool keeps;
    struct kept_definitions kept;
    const char *suggestions; /* A glob for the keys that hold suggestions, or NULL. */
    bool alone;
    FILE *file;
    struct buf out, args, kinds, value, later;
    uint64_t crc, keys, indexes, definitions, entries;
    int64_t db;
};

static void write_out(struct export *e)
{
    e->crc = crc64(e->crc, e->out.data, e->out.len);
    (void)fwrite(e->out.data, 1, e->out.len, e->file);
    e->out.len = 0;
    cli_progress("%llu keys written", (unsigned long long)e->keys);
}

static void count_kind(struct export *e, const char *name, struct bytes key)
{
    struct kind fresh = {.count = 1};
    EACH_IN (struct kind, k, &e->kinds) {
        if (strcmp(k->name, name) != 0) continue;
        k->count++;
        return;
    }
    snprintf(fresh.name, sizeof fresh.name, "%s", name);
    snprintf(fresh.example, sizeof fresh.example, "%.*s", (int)sizeof fresh.example - 1,
             output_name(key).text);
    buf_add(&e->kinds, &fresh, sizeof fresh);
}

static bool is_private(const char *module)
{
    return strncmp(module, "moon", 4) == 0;
}

static void add_kept(struct export *e)
{
    if (e->keeps) e->indexes = kept_definitions_write(&e->kept, &e->out);
    e->keeps = false;
}

/* Rewrites a set whose members expire as a plain one. Returns false if all of them have expired.
 * The snapshot's reader has checked the value's form. */
static bool drop_member_ttls(struct export *e, struct snapshot *s)
{
    struct buf members = {.tag = MEM_CONN};
    struct rdb_in in;
    uint64_t now_ms = (uint64_t)clock_wall_us(&clock_real) / 1000, first_ms, count, later, kept = 0;
    rdb_in_init(&in, s->value);
    bool ok = rdb_take_u64(&in, &first_ms) && rdb_take_length(&in, &count);
    for (; ok && count > 0 && rdb_take_length(&in, &later); count--) {
        const uint8_t *member = in.at;
        ok = rdb_skip_text(&in);
        if (later != 0 && first_ms + later - 1 < now_ms) continue;
        buf_add(&members, member, (size_t)(in.at - member));
        kept++;
    }
    assert(ok && count == 0);
    rdb_in_free(&in);
    e->value.len = 0;
    rdb_add_length(&e->value, kept);
    if (kept > 0) buf_add_bytes(&e->value, buf_bytes(&members));
    if (kept > 0) count_kind(e, MEMBER_TTLS, s->file.key);
    buf_free(&members);
    s->type = RDB_SET;
    s->value = buf_bytes(&e->value);
    return kept > 0;
}

static void add_key(struct export *e, struct snapshot *s)
{
    const struct rdb_file *f = &s->file;
    add_kept(e);
    if (e->reader != FOR_MOON && s->type == RDB_SET_TIMES && !drop_member_ttls(e, s)) return;
    if (e->reader == FOR_REDIS8) rewrite_for_redis8(s, e->suggestions, &e->value);
    if (e->reader != FOR_MOON && s->module[0] != 0) count_kind(e, s->module, f->key);
    if (e->reader != FOR_MOON && s->type > RDB_STREAM_3) count_kind(e, "", f->key);
    if (e->reader != FOR_MOON && is_private(s->module)) return;
    if (f->db != e->db) {
        buf_add_byte(&e->out, RDB_OP_DB);
        rdb_add_length(&e->out, (uint64_t)(e->db = f->db));
    }
    if (f->expire_ms >= 0) {
        buf_add_byte(&e->out, RDB_OP_EXPIRE_MS);
        buf_add(&e->out, &f->expire_ms, sizeof f->expire_ms);
    }
    buf_add_byte(&e->out, s->type);
    rdb_add_length(&e->out, f->key.len);
    buf_add_bytes(&e->out, f->key);
    buf_add_bytes(&e->out, s->value);
    e->keys++;
}

/* A key that is written after the snapshot. Building the graph of a large vector set takes longer
 * than a node waits for a snapshot's reader. */
struct later_key {
    uint32_t db;
    int64_t expire_ms;
    size_t key_bytes, value_bytes; /* The key and the value follow this struct. */
};

static void add_key_now_or_later(struct export *e, struct snapshot *s)
{
    const struct later_key head = {s->file.db, s->file.expire_ms, s->file.key.len, s->value.len};
    if (e->reader != FOR_REDIS8 || strcmp(s->module, VECTOR_SET) != 0) {
        add_key(e, s);
        return;
    }
    buf_add(&e->later, &head, sizeof head);
    buf_add_bytes(&e->later, s->file.key);
    buf_add_bytes(&e->later, s->value);
}

__attribute__((noinline)) static void add_later_keys(struct export *e, bool wanted)
{
    struct later_key head;
    for (size_t at = 0; wanted && at < e->later.len; at += head.key_bytes + head.value_bytes) {
        memcpy(&head, e->later.data + at, sizeof head);
        at += sizeof head;
        struct snapshot s = {.file = {.db = head.db,
                                      .expire_ms = head.expire_ms,
                                      .key = bytes_view(e->later.data + at, head.key_bytes)},
                             .value =
                                 bytes_view(e->later.data + at + head.key_bytes, head.value_bytes),
                             .type = RDB_MODULE,
                             .module = VECTOR_SET};
        add_key(e, &s);
        write_out(e);
    }
    buf_free(&e->later);
}

/* All groups have the same definitions, so only those of the first group are used. */
static void add_record(struct export *e, struct bytes field, const struct slot_set *slots,
                       bool first)
{
    struct wal_record u;
    if (!record_of_field(field, &e->args, &u) ||
        !(u.slot == UINT16_MAX ? first : slot_set_has(slots, u.slot)))
        return;
    e->definitions += definition_name(&u, (char[40]){0}).data != NULL &&
                      !(e->keeps && kept_definitions_add(&e->kept, &u));
    e->entries += u.engine == ENGINE_HISTORY && u.kind == HISTORY_ENTRY;
    if (e->reader == FOR_MOON) rdb_save_about(&e->out, RECORD_FIELD, field);
}

static void add_snapshot(struct export *e, struct peer *p, const struct slot_set *slots, bool first)
{
    static struct tag_rules first_rules;
    static struct snapshot s;
    enum rdb_what what = snapshot_open(&s, p, NULL) ? RDB_ABOUT : RDB_BAD;
    while (what != RDB_BAD && !ferror(e->file) && (what = snapshot_next(&s)) != RDB_END) {
        if (what == RDB_KEY && slot_set_has(slots, slot_by_rules(&s.tag_rules, s.file.key)))
            add_key_now_or_later(e, &s);
        if (what == RDB_ABOUT && bytes_is(s.file.key, RECORD_FIELD))
            add_record(e, s.file.value, slots, first);
        if (what == RDB_ABOUT && bytes_is(s.file.key, RDB_TAG_RULES) && first &&
            e->reader == FOR_MOON)
            rdb_save_about(&e->out, RDB_TAG_RULES, s.file.value);
        if (what == RDB_FUNCTIONS && first) rdb_save_library(&e->out, s.file.value);
        if (e->out.len >= WRITE_BYTES) write_out(e);
    }
    if (first) first_rules = s.tag_rules;
    if (what == RDB_END && !tag_rules_equal(&first_rules, &s.tag_rules))
        (void)peer_fail(p, CLI_REFUSED, "Try again.",
                        "the tag rules have changed, and keys with them");
    snapshot_close(&s);
}

/* Checks that the node's slots have not changed and are not migrating, since keys of a moving slot
 * could be missed. Each node must be asked, because CLUSTER NODES marks a key-by-key migration only
 * in the node's own line. */
static bool keeps_slots(struct peer *p, const struct slot_set *slots)
{
    struct members now = members_read(p, false);
    const struct member *primary = members_primary_of(&now, now.self);
    struct bytes ranges = primary != NULL ? primary->ranges : now.self->ranges;
    struct slot_set has = slot_set_parse(ranges, ' ');
    bool same = !now.cluster || (memcmp(&has, slots, sizeof has) == 0 &&
                                 (ranges.len == 0 || memchr(ranges.data, '[', ranges.len) == NULL));
    members_free(&now);
    return same || peer_fail(p, CLI_REFUSED, "Try again when they have arrived.",
                             "slots of %s are moving", p->address);
}

/* The export goes on, since it may be the way to save the keys of a cluster that is down. */
static void warn_unless_serving(struct peer *p)
{
    if (peer_ask_office(p) != OFFICE_SERVES && p->failure == CLI_OK)
        fprintf(stderr,
                "WARNING: %s does not serve its slots now, and may lack writes that other members "
                "have. Export again when `moonctl health` passes\n",
                p->address);
}

static enum cli_exit add_all(struct export *e)
{
    struct members members = members_read(&e->node, false);
    const struct member *own = members_primary_of(&members, members.self);
    enum cli_exit code = peer_check(&e->node);
    bool first = true;
    EACH_MEMBER (m, &members) {
        if (code != CLI_OK || (e->alone ? m != members.self : m->slots == 0)) continue;
        struct slot_set slots =
            members.cluster ? slot_set_parse(e->alone && own != NULL ? own->ranges : m->ranges, ' ')
                            : slot_set_all();
        struct peer p = {.verb = "export",
                         .target = m == members.self ? e->node.target : m->own.target,
                         .link.fd = -1};
        if (peer_connect(&p) && members.cluster && m->slots > 0) warn_unless_serving(&p);
        if (p.failure == CLI_OK && keeps_slots(&p, &slots)) add_snapshot(e, &p, &slots, first);
        if (p.failure == CLI_OK && peer_connect(&p)) (void)keeps_slots(&p, &slots);
        if (e->alone && members.cluster)
            fprintf(stderr, "only the slots %s of the cluster are exported\n",
                    slot_set_text(&slots).text);
        add_later_keys(e, p.failure == CLI_OK);
        cli_progress_end();
        code = peer_check(&p);
        peer_close(&p);
        first = false;
    }
    members_free(&members);
    return code;
}

static void report(const struct export *e)
{
    printf("%s: %s\n", e->words[1], keys_text(e->keys).text);
    if (e->indexes > 0)
        fprintf(stderr,
                "indexes and dictionaries, which need a Redis with the search module: %llu\n",
                (unsigned long long)e->indexes);
    EACH_IN (const struct kind, k, &e->kinds) {
        if (e->reader == FOR_REDIS && strcmp(k->name, VECTOR_SET) == 0)
            fprintf(
                stderr,
                "left out without --for redis8, since only Moon has the type %s: %s, such as %s\n",
                k->name, keys_text(k->count).text, k->example);
        else if (strcmp(k->name, MEMBER_TTLS) == 0)
            fprintf(stderr,
                    "left out, since Redis has none: the TTLs of the members of %s, such as %s\n",
                    keys_text(k->count).text, k->example);
        else if (is_private(k->name))
            fprintf(stderr, "left out, since only Moon has the type %s: %s, such as %s\n", k->name,
                    keys_text(k->count).text, k->example);
        else
            fprintf(stderr, "%s, such as %s, need%s %s%s to load\n", keys_text(k->count).text,
                    k->example, k->count == 1 ? "s" : "",
                    k->name[0] != 0 ? "a Redis with the module type " : "a Redis newer than 7.2",
                    k->name);
    }
    if (e->reader != FOR_MOON && e->definitions + e->entries > 0)
        fprintf(stderr,
                "left out: %llu definitions of indexes, dictionaries, workspaces and retention "
                "rules, %llu entries of history\n",
                (unsigned long long)e->definitions, (unsigned long long)e->entries);
}

static enum cli_exit run(struct export *e)
{
    char part[PATH_MAX];
    snprintf(part, sizeof part, "%s.part", e->words[1]);
    int fd = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, SECRET_FILE_MODE);
    e->file = fd >= 0 ? fdopen(fd, "w") : NULL;
    if (e->file == NULL)
        return cli_fail(CLI_FAILED, NULL, "export: cannot write %s: %s", e->words[1],
                        strerror(errno));
    rdb_save_head(&e->out, "7.0.0", clock_wall_us(&clock_real) / 1000000);
    e->keeps = e->reader == FOR_REDIS8;
    if (e->keeps) kept_definitions_init(&e->kept);
    enum cli_exit code = add_all(e);
    add_kept(e);
    write_out(e);
    rdb_save_end(&e->out, e->crc);
    write_out(e);
    bool ok = fflush(e->file) == 0 && !ferror(e->file) && fsync(fd) == 0;
    ok = fclose(e->file) == 0 && ok;
    if (code == CLI_OK &&
        (!ok || rename(part, e->words[1]) != 0 || !durable_sync_folder_of(e->words[1])))
        code =
            cli_fail(CLI_FAILED, NULL, "export: cannot write %s: %s", e->words[1], strerror(errno));
    if (code != CLI_OK) (void)unlink(part);
    if (code == CLI_OK) report(e);
    return code;
}

enum cli_exit cli_export(int argc, char **argv)
{
    static const char *const readers[] = {"redis", "redis8", "moon", NULL};
    struct export e = {.node = PEER("export"),
                       .db = -1,
                       .out.tag = MEM_CONN,
                       .args.tag = MEM_CONN,
                       .kinds.tag = MEM_CONN,
                       .value.tag = MEM_CONN,
                       .later.tag = MEM_CONN};
    // clang-format off
    const struct args_option options[] = {
        {.name = "for", .kind = ARGS_CHOICE, .target = &e.reader, .choices = readers, .help = "redis; redis8: with indexes and vector sets; moon: with graphs, queues, indexes and history"},
        {.name = "suggestions", .kind = ARGS_TEXT, .target = &e.suggestions, .value = "PATTERN", .help = "with --for redis8: the keys of FT.SUGADD; otherwise they stay sorted sets"},
        {.name = "alone", .kind = ARGS_FLAG, .target = &e.alone, .help = "only this node's slots, not its cluster"},
        PEER_OPTIONS(&e.node),
    };
    // clang-format on
    struct args args = ARGS(USAGE, options, epilogue);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, e.words, COUNT_OF(e.words), &code)) return code;
    if (e.words[1] == NULL || strcmp(e.words[0], "rdb") != 0)
        return cli_fail(CLI_USAGE, "`moonctl export --help` shows the form.",
                        "export: rdb, and the name of the file to write");
    code = peer_open(&e.node);
    if (code == CLI_OK) code = run(&e);
    peer_close(&e.node);
    buf_free(&e.out);
    buf_free(&e.args);
    buf_free(&e.kinds);
    buf_free(&e.value);
    return code;
}
