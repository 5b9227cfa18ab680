#include "cli/backup/retained.h"

#include <math.h>

#include "shard/base/buf_array.h"
#include "shard/base/scope.h"

#define BATCH_KEYS 512u
#define CHAIN_BYTES 176 /* It mirrors engines/temporal/limits.c. */

struct rule {
    uint32_t db;
    struct bytes prefix;
};
struct tenant {
    const char *id;
    struct scope scope;
    double quota, bytes, growth;
};

/* A --replace of everything drops the indexes first, and their rules with them. */
static void find_rules(struct retained *r, uint32_t db)
{
    const struct load *l = r->load;
    bool drops_indexes =
        l->replaces && l->prefix.len == 0 && !l->of_workspace && !selection_is_some(l->selection);
    const struct resp_value *rules =
        SINK_CALL(l->sink, l->sink->lanes, db, BYTES_LIT("TEMPORAL.RULES"));
    for (uint32_t i = 0; i < rules->count; i++) {
        struct bytes prefix = fields_get(&rules->items[i], "prefix")->text;
        if (drops_indexes && fields_get(&rules->items[i], "index")->text.len > 0) continue;
        buf_add(&r->rules, &(struct rule){db, bytes_view(cli_keep(prefix), prefix.len)},
                sizeof(struct rule));
    }
}

static void find_tenants(struct retained *r)
{
    struct sink *s = r->load->sink;
    const struct resp_value *all = SINK_CALL(s, s->lanes, 0, BYTES_LIT("WS"), BYTES_LIT("LIST"));
    for (uint32_t i = 0; i < all->count; i++) {
        const struct resp_value *w = &all->items[i];
        struct bytes id = w->type == RESP_MAP ? fields_get(w, "id")->text : w->items[0].text;
        buf_add(&r->tenants, &(struct tenant){.id = cli_keep(id)}, sizeof(struct tenant));
    }
    EACH_IN (struct tenant, t, &r->tenants) {
        const struct resp_value *info =
            SINK_CALL(s, s->lanes, 0, BYTES_LIT("WS"), BYTES_LIT("INFO"), bytes_of(t->id));
        t->scope = scope_copy(fields_get(info, "prefix")->text);
        t->quota = (double)fields_get(info, "quota_bytes")->integer;
        t->bytes = (double)fields_get(info, "bytes")->integer;
    }
}

void retained_open(struct retained *r, const struct load *l, uint32_t databases)
{
    *r = (struct retained){.load = l,
                           .rules.tag = MEM_CONN,
                           .tenants.tag = MEM_CONN,
                           .slots = mem_zalloc(MEM_CONN, SLOT_COUNT * sizeof *r->slots)};
    for (uint32_t db = 0; db < databases; db++)
        find_rules(r, db);
    if (r->rules.len > 0) find_tenants(r);
}

void retained_close(struct retained *r)
{
    buf_free(&r->rules);
    buf_free(&r->tenants);
    mem_free(MEM_CONN, r->slots, SLOT_COUNT * sizeof *r->slots);
}

bool retained_covers(const struct retained *r, uint32_t db, struct bytes key)
{
    EACH_IN (const struct rule, rule, &r->rules) {
        if (rule->db == db && bytes_has_prefix(key, rule->prefix)) return true;
    }
    return false;
}

/* ---- Weighing keys */

struct scale {
    struct retained *retained;
    struct sink *sink; /* A second one, because the first is busy with its scan. */
    struct lane *lane;
    bool is_deleted;
    uint32_t count;
    struct asked {
        struct tenant *tenant;
        uint16_t slot;
    } asked[BATCH_KEYS];
};

/* History writes out packed elements, and the allocator rounds its entries up. */
static double expansion_of(struct bytes encoding)
{
    if (bytes_is(encoding, "intset")) return 5;
    return bytes_has_prefix(encoding, BYTES_LIT("listpack")) || bytes_is(encoding, "quicklist")
               ? 3
               : 1.25;
}

static void settle(struct scale *s)
{
    struct peer *p = s->lane->peer;
    for (const struct asked *a = s->asked; a < s->asked + s->count; a++) {
        double bytes = (double)peer_expect(p, peer_read(p))->integer;
        double history = CHAIN_BYTES + bytes * expansion_of(peer_read(p)->text);
        s->retained->slots[a->slot].growth += history - (s->is_deleted ? bytes : 0);
        s->retained->slots[a->slot].pinned += history + (s->is_deleted ? 0 : bytes);
        if (a->tenant != NULL) a->tenant->growth += history + (s->is_deleted ? -bytes : bytes);
    }
    s->count = 0;
    peer_forget(p);
}

static struct tenant *tenant_of(const struct retained *r, struct bytes key)
{
    struct bytes scope = scope_of(key);
    EACH_IN (struct tenant, t, &r->tenants) {
        if (t->quota > 0 && bytes_equal(scope, scope_bytes(&t->scope))) return t;
    }
    return NULL;
}

static bool ask(void *scale, uint32_t db, struct bytes key)
{
    struct scale *s = scale;
    if (!retained_covers(s->retained, db, key) ||
        selection_is_conflict(s->retained->load->selection, db, key))
        return false;
    struct lane *lane = sink_lane(s->sink, key);
    if (s->count == BATCH_KEYS || lane != s->lane || db != lane->db) {
        settle(s);
        s->lane = lane;
        (void)SINK_CALL(s->sink, lane, db, BYTES_LIT("PING")); /* It selects the database. */
    }
    PEER_SEND(lane->peer, BYTES_LIT("MEMORY"), BYTES_LIT("USAGE"), key);
    PEER_SEND(lane->peer, BYTES_LIT("OBJECT"), BYTES_LIT("ENCODING"), key);
    s->asked[s->count++] = (struct asked){tenant_of(s->retained, key), slot_of_key(key)};
    return false;
}

void retained_weigh(struct retained *r, struct sink *from)
{
    if (r->rules.len == 0) return;
    struct scale s = {
        .retained = r, .sink = sink_open(&from->entry), .is_deleted = from == r->load->sink};
    s.lane = s.sink->lanes;
    if (sink_is_ok(s.sink))
        (void)selection_scan(r->load->selection, from, r->load->prefix, ask, &s);
    if (s.count > 0) settle(&s);
    bool ok = sink_is_ok(s.sink);
    EACH_LANE (lane, s.sink) {
        ok &= lane->peer->failure == CLI_OK;
    }
    if (!ok)
        (void)peer_fail(&from->entry, CLI_FAILED, "Run the restore again.",
                        "the keys with a retention rule could not be weighed");
    sink_close(s.sink);
}

/* ---- Quotas */

const char *retained_over_quota(const struct retained *r, const struct lane *lane)
{
    EACH_IN (const struct tenant, t, &r->tenants) {
        struct bytes scope = scope_bytes(&t->scope);
        if (t->growth > 0 && t->bytes + t->growth > t->quota &&
            (!scope_is_tagged(scope) || sink_lane(r->load->sink, scope) == lane))
            return t->id;
    }
    return NULL;
}

/* A cluster reports only the sum of a workspace's usage, so any primary may owe the whole quota. */
double retained_promised(const struct retained *r)
{
    double sum = 0;
    EACH_IN (const struct tenant, t, &r->tenants) {
        sum += r->load->sink->count > 1 ? t->quota : fmax(0, t->quota - t->bytes - t->growth);
    }
    return sum;
}
