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
#define LARGE_BYTES (64u << 10) /* A smaller value needs no room worth counting while it loads. */
/* The next four mirror what a node asks for: room for copies of a request while it arrives
 * (node/core/oversized.c), and for copies of the value's WAL records, with an allowance for each
 * element (shard/cmd/dump.c). It also maps WAL buffers that it hardly touches. */
#define REQUEST_COPIES 3.5
#define WAL_COPIES 2
#define WAL_ELEMENT_BYTES 69
#define MAPPED_COPIES 5
#define MAPPED_SLACK_BYTES (24u << 20) /* Measured: what the allocator maps beyond those. */
#define OFFLOADED_KEY_BYTES 40         /* This stays in memory beside the name. */
#define OFFLOADED_NAME_BYTES_MAX 4096u
#define OFFLOADED_ENGINE_BYTES_MAX (4u << 20)
#define FREEING_S_MAX 60.0 /* Other clients may keep deleting. */
#define NEXT_MEMORY "Give it more memory, add primaries, or restore fewer keys."
#define NEXT_HISTORY                                                                               \
    "Give it more memory, or restore fewer keys. Or give up the target's history of these keys: "  \
    "TEMPORAL.RULES lists the rules, and TEMPORAL.RETAIN prefix 0 removes one."

/* One value, of those for which `need` is highest. */
struct largest {
    double need, bytes, sent; /* The last two are its sizes in memory and in a request. */
    char name[NAME_BYTES];
};
struct weight {
    double bytes, history;
    struct retained_slot retained;
    /* What eviction by a `volatile-` policy leaves in memory, and what disk offload does. */
    double without_ttl, not_offloaded;
    struct largest sent;   /* `need` is its size in a request. */
    struct largest logged; /* `need` is all the memory that it takes while it is loaded. */
};

static bool takes_all(const struct load *l)
{
    return l->prefix.len == 0 && !selection_is_some(l->selection);
}

/* ---- Weighing the backup */

/* A key for which MEMORY USAGE has been sent. */
struct asked {
    struct weight *slot;
    size_t name_bytes;
    uint8_t name[NAME_BYTES]; /* The beginning of it. */
    bool has_ttl, stays_in_memory;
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

static void note_largest(struct largest *l, struct bytes key, struct largest value)
{
    if (value.need <= l->need) return;
    *l = value;
    snprintf(l->name, sizeof l->name, "%.63s", output_name(key).text);
}

/* A filter or sketch that is nearly empty is small in the request, and large in memory. */
static void weigh_sparse(const struct asked *a, double bytes)
{
    note_largest(&a->slot->logged, bytes_view(a->name, min_u64(a->name_bytes, NAME_BYTES)),
                 (struct largest){.need = (1 + WAL_COPIES) * bytes, .bytes = bytes});
}

/* Reads the outstanding replies, and returns the bytes of the last key. */
static double settle(struct scale *s)
{
    double bytes = 0;
    for (const struct asked *a = s->asked; a < s->asked + s->count; a++) {
        bytes = (double)peer_expect(&s->peer, peer_read(&s->peer))->integer;
        a->slot->bytes += bytes;
        if (bytes > LARGE_BYTES) weigh_sparse(a, bytes);
        if (!a->has_ttl) a->slot->without_ttl += bytes;
        a->slot->not_offloaded +=
            a->stays_in_memory ? bytes : fmin(bytes, (double)a->name_bytes + OFFLOADED_KEY_BYTES);
    }
    s->count = 0;
    peer_forget(&s->peer);
    return bytes;
}

/* Returns the number of elements in the current value, or 0 if it is not logged by elements. */
static double count_elements(struct scale *s)
{
    static const char *const counters[][2] = {{"list", "LLEN"},
                                              {"set", "SCARD"},
                                              {"zset", "ZCARD"},
                                              {"hash", "HLEN"},
                                              {"array", "ARCOUNT"}};
    PEER_SEND(&s->peer, BYTES_LIT("TYPE"), s->snapshot.file.key);
    struct bytes type = peer_read(&s->peer)->text;
    for (size_t i = 0; i < COUNT_OF(counters); i++) {
        if (!bytes_is(type, counters[i][0])) continue;
        PEER_SEND(&s->peer, bytes_of(counters[i][1]), s->snapshot.file.key);
        return (double)peer_read(&s->peer)->integer;
    }
    return 0;
}

/* The target holds the request, and builds the value before it asks for room in the WAL. Only a
 * string without a TTL is built afterwards. Building other types wastes up to half the request. The room
 * that it asks for goes by the value's size in memory. */
static void weigh_large(struct scale *s, struct weight *slot)
{
    const struct snapshot *v = &s->snapshot;
    double bytes = settle(s), sent = (double)v->value.len + 1, elements = count_elements(s);
    double logged = v->type != RDB_STRING ? fmax(sent, bytes + elements * WAL_ELEMENT_BYTES) : sent;
    double built = v->type != RDB_STRING ? bytes + sent / 2 : v->file.expire_ms >= 0 ? bytes : 0;
    struct largest value = {.need = sent, .bytes = bytes, .sent = sent};
    note_largest(&slot->sent, v->file.key, value);
    value.need = fmax(sent + built + WAL_COPIES * logged, REQUEST_COPIES * sent);
    note_largest(&slot->logged, v->file.key, value);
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
    /* These keys are sent, but not stored. */
    if ((v->file.expire_ms >= 0 && v->file.expire_ms <= s->now_ms) ||
        selection_is_conflict(s->room->load->selection, v->file.db, key)) {
        double sent = (double)v->value.len + 1;
        note_largest(&slot->sent, key, (struct largest){.need = sent, .sent = sent});
        return;
    }
    if (s->count == BATCH_KEYS || v->file.db != s->db) (void)settle(s);
    if (v->file.db != s->db) {
        PEER_SEND(&s->peer, BYTES_LIT("SELECT"), NUMBER(s->db = v->file.db));
        (void)peer_expect(&s->peer, peer_read(&s->peer));
    }
    PEER_SEND(&s->peer, BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), key);
    struct asked *a = &s->asked[s->count++];
    *a = (struct asked){.slot = slot,
                        .name_bytes = key.len,
                        .has_ttl = v->file.expire_ms >= 0,
                        .stays_in_memory = stays_in_memory(v)};
    memcpy(a->name, key.data, min_u64(key.len, NAME_BYTES));
    if (v->value.len > LARGE_BYTES) weigh_large(s, slot);
}

/* Returns the weight of the key's slot in the target, or NULL if this part does not restore the
 * key. A restore of everything brings its tag rules along. */
static struct weight *slot_of(const struct scale *s, const struct slot_set *slots, struct bytes key)
{
    const struct load *l = s->room->load;
    if (!bytes_has_prefix(key, l->prefix) || !selection_has(l->selection, key)) return NULL;
    uint16_t was = slot_by_rules(&s->snapshot.tag_rules, key);
    bool is_tied = takes_all(l) && !l->merges && tag_rules_match(&s->snapshot.tag_rules, key) > 0;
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
    (void)settle(s);
}

static enum cli_exit weigh_retained(struct room *r, const struct peer *scratch)
{
    struct sink *part = sink_open(scratch);
    retained_weigh(&r->retained, part);
    enum cli_exit code = peer_check(&part->entry);
    sink_close(part);
    return code;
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
    return code == CLI_OK && r->retained.rules.len > 0 ? weigh_retained(r, scratch) : code;
}

/* ---- Weighing what --replace deletes */

/* A key with a retention rule frees nothing, because its value becomes history. */
static bool ask_usage(void *room, uint32_t db, struct bytes key)
{
    const struct room *r = room;
    if (retained_covers(&r->retained, db, key)) return false;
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
    if (!l->replaces) return;
    (void)selection_scan(l->selection, l->sink, l->prefix, ask_usage, r);
    retained_weigh(&r->retained, l->sink);
}

/* ---- Comparing with the limits of one primary */

struct primary {
    const char *address;
    double maxmemory, process; /* The limits; 0 if there is none. */
    double data_max;           /* The part of `process` at which writes stop. */
    /* The memory that stays in use: all of it, what counts toward maxmemory, and what neither
     * eviction nor offload can free. */
    double kept, counted, least;
    double history;
    bool reserves_wal, counts_mappings, offloads, evicts_any, evicts_expiring;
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
    p.history = fields_number(info, "temporal_used_memory");
    p.maxmemory = fields_number(info, "maxmemory");
    p.process = fields_number(info, "process_memory_limit");
    bool has_ceiling = p.process < fields_number(info, "total_system_memory") &&
                       (p.maxmemory == 0 || p.maxmemory >= p.process);
    p.data_max = p.process * (has_ceiling ? 7.0 / 8 : 63.0 / 64);
    /* Release 0.2.0 lacks this field, and does not ask for room in the WAL. */
    p.counts_mappings = fields_number(info, "process_address_space_limit") > 0;
    p.reserves_wal =
        fields_text(info, "process_address_space_limit").len > 0 &&
        fields_number(info, "aof_enabled") + fields_number(info, "connected_slaves") > 0;
    p.evicts_any = fields_skip(&policy, "allkeys-");
    p.evicts_expiring = fields_skip(&policy, "volatile-");
    p.kept = fmax(0, fields_number(info, "used_memory") - freed);
    p.counted = fmax(0, p.kept - fields_number(info, "mem_not_counted_for_evict"));
    bool sheds = p.offloads || p.evicts_any || (p.evicts_expiring && has_expiring_keys(info));
    p.least = sheds ? 0 : p.counted;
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
        sum.retained.growth += r->retained.slots[slot].growth;
        sum.retained.pinned += r->retained.slots[slot].pinned;
        sum.without_ttl += w->without_ttl;
        sum.not_offloaded += w->not_offloaded;
        if (w->sent.need > sum.sent.need) sum.sent = w->sent;
        if (w->logged.need > sum.logged.need) sum.logged = w->logged;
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
    if (value->need <= limit) return CLI_OK;
    return cli_fail(CLI_REFUSED, "Raise that setting with CONFIG SET, and run the restore again.",
                    "restore: the value of %s is sent as %.1f MiB, but %s has a %s of %.1f MiB",
                    value->name, mib(value->need), l->peer->address, setting, mib(limit));
}

static enum cli_exit check_maxmemory(const struct primary *p, const struct weight *w)
{
    double all = w->bytes + w->history, stays = all;
    if (p->maxmemory == 0 || p->counted + all <= p->maxmemory) return CLI_OK;
    if (p->offloads) stays = w->not_offloaded + w->history;
    if (p->evicts_expiring) stays = fmin(stays, w->without_ttl + w->history);
    if (!p->evicts_any && p->least + stays > p->maxmemory)
        return cli_fail(CLI_REFUSED, "Raise maxmemory, add primaries, or restore fewer keys.",
                        "restore: %s would hold %.1f MiB that it cannot evict or offload, but its "
                        "maxmemory is %.1f MiB",
                        p->address, mib(p->least + stays), mib(p->maxmemory));
    if (!p->offloads)
        fprintf(stderr, "%s will evict keys: it would hold %.1f MiB, and its maxmemory is %.1f\n",
                p->address, mib(p->counted + all), mib(p->maxmemory));
    return CLI_OK;
}

/* Returns the memory in use once `bytes` are loaded. Eviction and offload stop it at maxmemory. */
static double held_with(const struct primary *p, double bytes)
{
    if (p->maxmemory != 0) bytes = fmin(bytes, p->maxmemory - p->counted);
    return p->kept + bytes;
}

/* The keys come in no fixed order, so the largest value must fit when it comes last. */
static enum cli_exit check_process(const struct primary *p, const struct weight *w)
{
    struct largest value = p->reserves_wal ? w->logged : w->sent;
    if (!p->reserves_wal) value.need = fmax(value.sent + value.bytes, REQUEST_COPIES * value.sent);
    if (p->reserves_wal && p->counts_mappings && value.sent > 0)
        value.need += MAPPED_COPIES * value.sent + MAPPED_SLACK_BYTES;
    double all = held_with(p, w->bytes + w->history), usable = p->process * 15 / 16,
           others = held_with(p, w->bytes + w->retained.growth - value.bytes);
    if (p->process == 0) return CLI_OK;
    if (all > p->data_max)
        return cli_fail(CLI_REFUSED, NEXT_MEMORY,
                        "restore: %s would hold %.1f MiB, but it refuses writes at %.1f MiB, "
                        "because its process is limited to %.1f MiB",
                        p->address, mib(all), mib(p->data_max), mib(p->process));
    if (others + value.need <= usable) return CLI_OK;
    return cli_fail(CLI_REFUSED, NEXT_MEMORY,
                    "restore: %s needs %.1f MiB to load the value of %s, but beside the other data "
                    "only %.1f MiB are free, because its process is limited to %.1f MiB",
                    p->address, mib(value.need), value.name, mib(fmax(0, usable - others)),
                    mib(p->process));
}

/* Mirrors what a node lets the history of workspaces take (engines/temporal/unbound.c). */
static enum cli_exit check_neighbours(const struct room *r, const struct lane *lane,
                                      const struct primary *p, const struct weight *w)
{
    const char *id = retained_over_quota(&r->retained, lane);
    double unclaimed = p->maxmemory * 7 / 8 - p->kept - w->bytes - retained_promised(&r->retained);
    if (id == NULL || p->maxmemory == 0 || w->retained.growth <= unclaimed) return CLI_OK;
    return cli_fail(
        CLI_REFUSED, NEXT_HISTORY,
        "restore: the history of the deleted and restored keys would take workspace %s above its "
        "quota: it adds up to %.1f MiB, but %s has only %.1f MiB that others do not need",
        id, mib(w->retained.growth), p->address, mib(fmax(0, unclaimed)));
}

/* A node stops recording history before its other writes stop, and deleted keys leave holes. */
static enum cli_exit check_history(const struct primary *p, const struct weight *w)
{
    double all = p->kept + w->bytes + w->retained.growth;
    if (p->least == 0) all = p->history + (p->offloads ? w->retained.growth : w->retained.pinned);
    bool is_over_max = p->maxmemory != 0 && all > p->maxmemory;
    if (!is_over_max &&
        (p->process == 0 || held_with(p, w->bytes + w->retained.growth) <= p->process * 13 / 16))
        return CLI_OK;
    return cli_fail(CLI_REFUSED, NEXT_HISTORY,
                    "restore: with the history of the deleted and restored keys, %s would hold up "
                    "to %.1f MiB, but its %s %.1f MiB",
                    p->address, mib(all), is_over_max ? "maxmemory is" : "process has room for",
                    mib(is_over_max ? p->maxmemory : p->process * 13 / 16));
}

static enum cli_exit check_primary(const struct room *r, struct lane *lane, bool takes_history)
{
    struct sink *s = r->load->sink;
    const struct primary p = primary_of(r->load, lane);
    struct weight w = weight_for(r, lane);
    if (!takes_history) w.history = 0;
    enum cli_exit code = check_request(s, lane, &w.sent, "proto-max-bulk-len");
    if (code == CLI_OK) code = check_request(s, lane, &w.sent, "client-query-buffer-limit");
    bool records = w.retained.growth > 0 && sink_is_ok(s);
    if (code == CLI_OK && records) code = check_history(&p, &w);
    if (code == CLI_OK && records) code = check_neighbours(r, lane, &p, &w);
    w.history += w.retained.growth;
    if (code != CLI_OK || !sink_is_ok(s) || w.bytes == 0) return code;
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
    *r = (struct room){.load = l, .slots = mem_zalloc(MEM_CONN, SLOT_COUNT * sizeof *r->slots)};
    retained_open(&r->retained, l, isinf(databases) ? 1 : (uint32_t)databases);
}

void room_close(struct room *r)
{
    retained_close(&r->retained);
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
    bool takes_history =
        r->retained.rules.len == 0 && !l->merges && !selection_is_some(l->selection);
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
