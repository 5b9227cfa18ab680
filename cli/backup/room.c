#include "cli/backup/room.h"

#include <math.h>

#include "cli/copy/definitions.h"
#include "cli/output.h"
#include "shard/base/buf_array.h"
#include "shard/base/clock.h"
#include "shard/base/minmax.h"
#include "shard/base/num.h"
#include "shard/rdb/types.h"

#define BATCH_KEYS 1024u
#define NAME_BYTES 64u
#define LOAD_COPIES 4   /* A value that is loaded is also in a request and in the WAL. */
#define MAPPED_COPIES 5 /* A node maps so many more, which it hardly touches. */
#define MAPPED_SLACK_BYTES (24u << 20)
/* What a process takes beside used_memory: stacks, and the allocator's own pages. */
#define UNCOUNTED_BYTES (8u << 20)
#define CHAIN_BYTES 176        /* What history takes for a key, beside its value. */
#define OFFLOADED_KEY_BYTES 40 /* This stays in memory beside the name. */
#define OFFLOADED_NAME_BYTES_MAX 4096u
#define OFFLOADED_ENGINE_BYTES_MAX (4u << 20)
#define FREEING_S_MAX 60.0 /* Other clients may keep deleting. */
#define NEXT_MEMORY "Give it more memory, add primaries, or restore fewer keys."
#define NEXT_HISTORY                                                                               \
    "Give it more memory, or restore fewer keys. Or give up the target's history of these keys: "  \
    "TEMPORAL.RULES lists the rules, and TEMPORAL.RETAIN prefix 0 removes one."

struct largest {
    double bytes;
    char name[NAME_BYTES];
};
struct weight {
    double bytes;
    /* What eviction by a `volatile-` policy leaves in memory, and what disk offload does. */
    double without_ttl, not_offloaded;
    /* The backup's history, and what the target's own rules will add. Neither leaves memory. */
    double history, recorded;
    double doomed_history;       /* What they will add for the keys that --replace deletes. */
    struct largest sent, loaded; /* The largest request, and the most that loading a value takes. */
};

static bool takes_all(const struct load *l)
{
    return l->prefix.len == 0 && !selection_is_some(l->selection);
}

/* ---- The target's retention rules */

struct rule {
    uint32_t db;
    struct bytes prefix;
};

/* A --replace of everything drops the indexes first, and their rules with them. */
static void find_rules(struct room *r, uint32_t db)
{
    const struct load *l = r->load;
    const struct resp_value *rules =
        SINK_CALL(l->sink, l->sink->lanes, db, BYTES_LIT("TEMPORAL.RULES"));
    for (uint32_t i = 0; i < rules->count; i++) {
        struct bytes prefix = fields_get(&rules->items[i], "prefix")->text;
        bool is_of_index = fields_get(&rules->items[i], "index")->text.len > 0;
        if (is_of_index && l->replaces && takes_all(l) && !l->of_workspace) continue;
        buf_add(&r->rules, &(struct rule){db, bytes_view(cli_keep(prefix), prefix.len)},
                sizeof(struct rule));
    }
}

static bool is_retained(const struct room *r, uint32_t db, struct bytes key)
{
    EACH_IN (const struct rule, rule, &r->rules) {
        if (rule->db == db && bytes_has_prefix(key, rule->prefix)) return true;
    }
    return false;
}

/* ---- Weighing the backup */

/* A key for which MEMORY USAGE has been sent. */
struct asked {
    struct weight *slot;
    size_t name_bytes;
    uint8_t name[NAME_BYTES]; /* The beginning of it. */
    double sent_bytes;
    bool has_ttl, has_elements, stays_in_memory, is_retained;
};
struct scale {
    struct room *room;
    struct peer peer; /* A second connection to the scratch node. */
    struct snapshot snapshot;
    struct buf args;
    int64_t now_ms;
    uint32_t db, count;
    struct asked asked[BATCH_KEYS];
};

static void note_largest(struct largest *l, struct bytes key, double bytes)
{
    if (bytes <= l->bytes) return;
    l->bytes = bytes;
    snprintf(l->name, sizeof l->name, "%.63s", output_name(key).text);
}

static void add_key(const struct asked *a, double bytes)
{
    struct weight *w = a->slot;
    double loaded = LOAD_COPIES * fmax(bytes, a->sent_bytes);
    /* The WAL sets room aside for each element, so many small ones need more. */
    if (a->has_elements) loaded += 2 * fmax(0, bytes - a->sent_bytes);
    note_largest(&w->loaded, bytes_view(a->name, min_u64(a->name_bytes, NAME_BYTES)), loaded);
    w->bytes += bytes;
    if (!a->has_ttl) w->without_ttl += bytes;
    w->not_offloaded +=
        a->stays_in_memory ? bytes : fmin(bytes, (double)a->name_bytes + OFFLOADED_KEY_BYTES);
    if (a->is_retained) w->recorded += CHAIN_BYTES + 2 * bytes;
}

/* Reads the outstanding replies. */
static void settle(struct scale *s)
{
    for (const struct asked *a = s->asked; a < s->asked + s->count; a++)
        add_key(a, (double)peer_expect(&s->peer, peer_read(&s->peer))->integer);
    s->count = 0;
    peer_forget(&s->peer);
}

/* Mirrors what disk offload leaves alone (shard/offload/spill.c). */
static bool stays_in_memory(const struct snapshot *v)
{
    static const char *const modules[] = {"moongraph", "moonqueue", "moon-vset"};
    for (size_t i = 0; i < COUNT_OF(modules); i++)
        if (strcmp(v->module, modules[i]) == 0) return true;
    if (v->file.key.len > OFFLOADED_NAME_BYTES_MAX) return true;
    if (v->type == RDB_MODULE || v->type == RDB_ARRAY)
        return v->value.len > OFFLOADED_ENGINE_BYTES_MAX;
    return v->type >= RDB_HASH_TIMES_1 && v->type <= RDB_HASH_LISTPACK_TIMES;
}

static void weigh_key(struct scale *s, struct weight *slot)
{
    const struct snapshot *v = &s->snapshot;
    struct bytes key = v->file.key;
    if (v->file.db > s->room->last_db) s->room->last_db = v->file.db;
    note_largest(&slot->sent, key, (double)v->value.len + 1);
    /* These keys are sent, but not stored. */
    if ((v->file.expire_ms >= 0 && v->file.expire_ms <= s->now_ms) ||
        selection_is_conflict(s->room->load->selection, v->file.db, key))
        return;
    if (s->count == BATCH_KEYS || v->file.db != s->db) settle(s);
    if (v->file.db != s->db) {
        PEER_SEND(&s->peer, BYTES_LIT("SELECT"), NUMBER(s->db = v->file.db));
        (void)peer_expect(&s->peer, peer_read(&s->peer));
    }
    PEER_SEND(&s->peer, BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), key);
    struct asked *a = &s->asked[s->count++];
    *a = (struct asked){.slot = slot,
                        .name_bytes = key.len,
                        .sent_bytes = (double)v->value.len,
                        .has_ttl = v->file.expire_ms >= 0,
                        .has_elements = v->type != RDB_STRING && v->type != RDB_MODULE,
                        .stays_in_memory = stays_in_memory(v),
                        .is_retained = is_retained(s->room, v->file.db, key)};
    memcpy(a->name, key.data, min_u64(key.len, NAME_BYTES));
}

/* Returns the weight of the key's slot in the target, or NULL if this part does not restore the
 * key. A restore of everything brings its tag rules along. */
static struct weight *slot_of(const struct scale *s, const struct slot_set *slots, struct bytes key)
{
    const struct load *l = s->room->load;
    if (!bytes_has_prefix(key, l->prefix) || !selection_has(l->selection, key)) return NULL;
    uint16_t was = slot_by_rules(&s->snapshot.tag_rules, key);
    bool is_tied =
        takes_all(l) && !l->merges && tag_rules_match(&s->snapshot.tag_rules, key).rule.reach > 0;
    return slot_set_has(slots, was) ? &s->room->slots[is_tied ? was : slot_of_key(key)] : NULL;
}

static void weigh_history(struct scale *s, const struct slot_set *slots)
{
    struct wal_record u;
    if (!record_of_field(s->snapshot.file.value, &s->args, &u) || u.engine != ENGINE_HISTORY ||
        u.kind != HISTORY_ENTRY || u.argc != 2)
        return;
    struct weight *slot = slot_of(s, slots, u.args[0]);
    if (slot != NULL) slot->history += (double)u.args[1].len;
}

static void weigh_snapshot(struct scale *s, const struct slot_set *slots)
{
    const struct rdb_file *f = &s->snapshot.file;
    for (enum rdb_what what; (what = snapshot_next(&s->snapshot)) != RDB_END && what != RDB_BAD;) {
        struct weight *slot = what == RDB_KEY ? slot_of(s, slots, f->key) : NULL;
        if (slot != NULL) weigh_key(s, slot);
        if (what == RDB_ABOUT && bytes_is(f->key, RECORD_FIELD)) weigh_history(s, slots);
    }
    settle(s);
}

enum cli_exit room_weigh(struct room *r, struct peer *scratch, const struct slot_set *slots)
{
    static struct scale s; /* Static because it is too large for the stack. */
    s = (struct scale){.room = r,
                       .peer = {.verb = scratch->verb, .target = scratch->target, .link.fd = -1},
                       .args.tag = MEM_CONN,
                       .now_ms = clock_wall_us(&clock_real) / 1000};
    cli_progress("checking that the backup fits the target");
    if (peer_connect(&s.peer) && snapshot_open(&s.snapshot, scratch, NULL))
        weigh_snapshot(&s, slots);
    cli_progress_end();
    enum cli_exit code = peer_check(scratch->failure != CLI_OK ? scratch : &s.peer);
    snapshot_close(&s.snapshot);
    peer_close(&s.peer);
    buf_free(&s.args);
    return code;
}

/* ---- Weighing what --replace deletes */

/* A key with a retention rule frees nothing, because its value becomes history. */
static bool ask_usage(void *room, uint32_t db, struct bytes key)
{
    const struct room *r = room;
    if (is_retained(r, db, key))
        r->slots[slot_of_key(key)].doomed_history += CHAIN_BYTES;
    else
        sink_send(r->load->sink, db, key,
                  (const struct bytes[]){BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), key}, 3);
    return false;
}

/* Sets each lane's `sum` to the bytes that --replace frees there. */
static void weigh_doomed(struct room *r)
{
    const struct load *l = r->load;
    EACH_LANE (lane, l->sink) {
        lane->sum = 0;
    }
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        r->slots[slot].doomed_history = 0;
    if (l->replaces) (void)selection_scan(l->selection, l->sink, l->prefix, ask_usage, r);
}

/* ---- Comparing with the limits of one primary */

struct primary {
    const char *address;
    double maxmemory, process; /* The limits; 0 if there is none. */
    double data_max;           /* The part of `process` at which writes stop. */
    /* The memory that stays in use: all of it, what counts toward maxmemory, and what neither
     * eviction nor offload can free. */
    double kept, counted, least;
    bool counts_mappings, offloads, evicts_any, evicts_expiring;
};

static struct bytes setting_of(struct sink *s, struct lane *l, const char *name)
{
    return fields_get(SINK_CALL(s, l, l->db, BYTES_LIT("CONFIG"), BYTES_LIT("GET"), bytes_of(name)),
                      name)
        ->text;
}

static double limit_of(struct sink *s, struct lane *l, const char *name)
{
    uint64_t number;
    return num_parse_u64(setting_of(s, l, name), &number) ? (double)number : HUGE_VAL;
}

static bool has_expiring_keys(struct bytes info)
{
    for (struct bytes name, value; fields_next(&info, &name, &value);)
        if (fields_skip(&name, "db") && fields_item(value, "expires") > 0) return true;
    return false;
}

static struct primary primary_of(const struct load *l, struct lane *lane)
{
    struct primary p = {.address = lane->peer->address,
                        .offloads = bytes_is(setting_of(l->sink, lane, "disk-offload"), "yes")};
    struct bytes info =
        SINK_CALL(l->sink, lane, lane->db, BYTES_LIT("INFO"), BYTES_LIT("everything"))->text;
    struct bytes policy = fields_text(info, "maxmemory_policy");
    double freed = (double)lane->sum;
    if (l->replaces && takes_all(l)) freed += fields_number(info, "search_used_memory");
    p.maxmemory = fields_number(info, "maxmemory");
    p.process = fields_number(info, "process_memory_limit");
    bool has_ceiling = p.process < fields_number(info, "total_system_memory") &&
                       (p.maxmemory == 0 || p.maxmemory >= p.process);
    p.data_max = p.process * (has_ceiling ? 7.0 / 8 : 63.0 / 64);
    p.counts_mappings = fields_number(info, "process_address_space_limit") > 0;
    p.evicts_any = fields_skip(&policy, "allkeys-");
    p.evicts_expiring = fields_skip(&policy, "volatile-");
    p.kept = fmax(0, fields_number(info, "used_memory") - freed);
    p.counted = fmax(0, p.kept - fields_number(info, "mem_not_counted_for_evict"));
    bool sheds = p.offloads || p.evicts_any || (p.evicts_expiring && has_expiring_keys(info));
    p.least = sheds ? fields_number(info, "temporal_used_memory") : p.counted;
    return p;
}

static struct weight weight_for(const struct room *r, const struct lane *lane)
{
    const struct sink *s = r->load->sink;
    struct weight sum = {.bytes = 0};
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        const struct weight *w = &r->slots[slot];
        if (&s->lanes[s->lane_of[slot]] != lane) continue;
        sum.bytes += w->bytes;
        sum.history += w->history;
        sum.recorded += w->recorded + w->doomed_history;
        sum.without_ttl += w->without_ttl;
        sum.not_offloaded += w->not_offloaded;
        if (w->sent.bytes > sum.sent.bytes) sum.sent = w->sent;
        if (w->loaded.bytes > sum.loaded.bytes) sum.loaded = w->loaded;
    }
    return sum;
}

static double mib(double bytes)
{
    return bytes / 0x1p20;
}

static enum cli_exit check_request(struct sink *s, struct lane *l, const struct largest *value,
                                   const char *setting)
{
    double limit = limit_of(s, l, setting);
    if (value->bytes <= limit) return CLI_OK;
    return cli_fail(CLI_REFUSED, "Raise that setting with CONFIG SET, and run the restore again.",
                    "restore: the value of %s is sent as %.1f MiB, but %s has a %s of %.1f MiB",
                    value->name, mib(value->bytes), l->peer->address, setting, mib(limit));
}

/* No policy evicts history, or the keys that have it. Those that are restored and those that are
 * deleted together take about as much as is recorded. */
static enum cli_exit check_maxmemory(const struct primary *p, const struct weight *w)
{
    double all = w->bytes + w->history, stays = w->bytes;
    if (p->maxmemory == 0 || p->counted + all <= p->maxmemory) return CLI_OK;
    if (p->offloads) stays = w->not_offloaded;
    if (p->evicts_expiring) stays = fmin(stays, w->without_ttl + w->recorded);
    if (p->evicts_any) stays = fmin(stays, w->recorded);
    stays += w->history + p->least;
    if (stays > p->maxmemory)
        return cli_fail(CLI_REFUSED,
                        w->recorded > 0 ? NEXT_HISTORY
                                        : "Raise maxmemory, add primaries, or restore fewer keys.",
                        "restore: %s would hold %.1f MiB that it cannot evict or offload, but its "
                        "maxmemory is %.1f MiB",
                        p->address, mib(stays), mib(p->maxmemory));
    if (!p->offloads)
        fprintf(stderr, "%s will evict keys: it would hold %.1f MiB, and its maxmemory is %.1f\n",
                p->address, mib(p->counted + all), mib(p->maxmemory));
    return CLI_OK;
}

/* The keys come in no fixed order, so the largest value must fit when it comes last. */
static enum cli_exit check_process(const struct primary *p, const struct weight *w)
{
    if (p->process == 0) return CLI_OK;
    double added = w->bytes + w->history, need = w->loaded.bytes, usable = p->process * 15 / 16;
    double others = added - need / LOAD_COPIES;
    if (p->maxmemory != 0) { /* Eviction and offload stop the data there. */
        added = fmin(added, p->maxmemory - p->counted);
        others = fmin(others, p->maxmemory - p->counted);
    }
    others += UNCOUNTED_BYTES;
    if (p->counts_mappings) need += MAPPED_COPIES * w->sent.bytes + MAPPED_SLACK_BYTES;
    if (p->kept + added > p->data_max)
        return cli_fail(CLI_REFUSED, w->recorded > 0 ? NEXT_HISTORY : NEXT_MEMORY,
                        "restore: %s would hold %.1f MiB, but it refuses writes at %.1f MiB, "
                        "because its process is limited to %.1f MiB",
                        p->address, mib(p->kept + added), mib(p->data_max), mib(p->process));
    if (p->kept + others + need <= usable) return CLI_OK;
    return cli_fail(CLI_REFUSED, NEXT_MEMORY,
                    "restore: %s needs %.1f MiB to load the value of %s, but beside the other data "
                    "only %.1f MiB are free, because its process is limited to %.1f MiB",
                    p->address, mib(need), w->loaded.name, mib(fmax(0, usable - p->kept - others)),
                    mib(p->process));
}

static enum cli_exit check_primary(const struct room *r, struct lane *lane, bool takes_history)
{
    struct sink *s = r->load->sink;
    const struct primary p = primary_of(r->load, lane);
    struct weight w = weight_for(r, lane);
    w.history = takes_history ? w.history : w.recorded;
    enum cli_exit code = check_request(s, lane, &w.sent, "proto-max-bulk-len");
    if (code == CLI_OK) code = check_request(s, lane, &w.sent, "client-query-buffer-limit");
    if (code != CLI_OK || !sink_is_ok(s) || w.bytes + w.recorded == 0) return code;
    code = check_maxmemory(&p, &w);
    return code == CLI_OK ? check_process(&p, &w) : code;
}

static double count_databases(struct sink *s)
{
    return s->has_databases ? limit_of(s, s->lanes, "databases") : 1;
}

void room_open(struct room *r, const struct load *l)
{
    double databases = count_databases(l->sink);
    *r = (struct room){.load = l,
                       .slots = mem_zalloc(MEM_CONN, SLOT_COUNT * sizeof *r->slots),
                       .rules.tag = MEM_CONN};
    for (uint32_t db = 0; db < (isinf(databases) ? 1 : databases); db++)
        find_rules(r, db);
}

void room_close(struct room *r)
{
    buf_free(&r->rules);
    mem_free(MEM_CONN, r->slots, SLOT_COUNT * sizeof *r->slots);
}

enum cli_exit room_check(struct room *r)
{
    const struct load *l = r->load;
    struct sink *s = l->sink;
    double databases = count_databases(s);
    if (r->last_db >= databases)
        return cli_fail(CLI_REFUSED, "Restore into a node with a higher setting `databases`.",
                        "restore: the backup has keys in database %u, which the target lacks",
                        r->last_db);
    weigh_doomed(r);
    bool takes_history = r->rules.len == 0 && !l->merges && !selection_is_some(l->selection);
    enum cli_exit code = CLI_OK;
    EACH_LANE (lane, s) {
        if (code == CLI_OK) code = check_primary(r, lane, takes_history);
    }
    return code;
}

static bool is_freeing(struct sink *s, struct lane *l)
{
    struct bytes info = SINK_CALL(s, l, l->db, BYTES_LIT("INFO"), BYTES_LIT("memory"))->text;
    return fields_number(info, "lazyfree_pending_objects") > 0;
}

void room_await(const struct load *l)
{
    double end_s = cli_now_s() + FREEING_S_MAX;
    EACH_LANE (lane, l->sink) {
        while (is_freeing(l->sink, lane) && cli_now_s() < end_s && !cli_interrupted) {
            l->tick(l->tick_ctx);
            cli_sleep(0.01);
        }
    }
}
