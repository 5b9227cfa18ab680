/* cli/copy/place.c: see place.h, and node/data/site/FORMAT.md for the bytes. */
#include "cli/copy/place.h"

#include <stdio.h>

#include "cli/backup/store.h"
#include "cli/copy/site.h"
#include "cli/output.h"
#include "shard/resp/reply.h"

#define PLACE_PREFIX "\xff moon part place " /* As in shard/db/reserved.h. */
#define PLACE_KEY PLACE_PREFIX "{}"
#define BRIDGE_KEY PLACE_PREFIX "{}+"

enum { IS_PLACE = 'P', IS_RECEIPT = 'R' };
struct stored_place { /* The cursor, the members, the held events and the batch follow. */
    uint64_t kind, number, equal_ms, bytes[4];
};
struct receipt { /* Ranges of slots follow, each as its first and last slot in two bytes. */
    uint64_t kind, number;
};

void place_init(struct place *p)
{
    *p = (struct place){.cursor.tag = MEM_CONN, .members.tag = MEM_CONN, .held.tag = MEM_CONN};
}

void place_free(struct place *p)
{
    buf_free(&p->cursor);
    buf_free(&p->members);
    buf_free(&p->held);
}

struct sink *place_open_sink(const struct peer *target, uint64_t epoch)
{
    struct sink *s = sink_open(target);
    site_attach_import(s, epoch);
    EACH_LANE (l, s) {
        if (sink_is_ok(s) && s->members.cluster && peer_ask_office(l->peer) != OFFICE_SERVES)
            sink_expect(s,
                        &(struct resp_value){.type = RESP_ERROR,
                                             .text = BYTES_LIT("TRYAGAIN a group does not serve")},
                        BYTES_LIT("this import"));
        /* No primary may forget a step on which another, the Raft log or the source has gone on. */
        struct bytes info = SINK_CALL(s, l, 0, BYTES_LIT("INFO"), BYTES_LIT("default"))->text;
        bool has_wal = fields_number(info, "aof_enabled") != 0, has_replica = false;
        EACH_MEMBER (m, &s->members) {
            const struct member *primary = members_primary_of(&s->members, m);
            has_replica |= primary != NULL && primary->peer == l->peer;
        }
        l->awaits_disk = has_wal && !has_replica;
        if (has_replica)
            sink_expect(s,
                        SINK_CALL(s, l, 0, BYTES_LIT("CLIENT"), BYTES_LIT("DURABILITY"),
                                  bytes_of(has_wal ? "SYNC-FSYNC" : "SYNC")),
                        BYTES_LIT("this import"));
    }
    return s;
}

/* ---- Writing */

/* Waits until the primaries without a replica have their writes on disk: all, or only that one. */
static bool await_disks(struct sink *s, const struct lane *only)
{
    EACH_LANE (l, s) {
        if (l->awaits_disk && (only == NULL || l == only))
            sink_send_to(s, l, l->db,
                         (const struct bytes[]){BYTES_LIT("WAITAOF"), BYTES_LIT("1"),
                                                BYTES_LIT("0"), BYTES_LIT("0")},
                         4);
    }
    return sink_drain(s);
}

static void put(struct sink *s, struct lane *l, struct bytes key, const struct buf *value)
{
    sink_send_to(
        s, l, l->db,
        (const struct bytes[]){BYTES_LIT("SITE"), BYTES_LIT("PLACE"), key, buf_bytes(value)}, 4);
}

static void put_place(struct sink *s, const struct place *p, const struct buf *batch)
{
    const struct buf *parts[] = {&p->cursor, &p->members, &p->held, batch};
    struct stored_place head = {IS_PLACE, p->number, p->equal_ms, {0}};
    struct buf value = {.tag = MEM_CONN};
    for (size_t i = 0; i < COUNT_OF(parts); i++)
        head.bytes[i] = parts[i] != NULL ? parts[i]->len : 0;
    buf_add(&value, &head, sizeof head);
    for (size_t i = 0; i < COUNT_OF(parts); i++)
        if (head.bytes[i] > 0) buf_add_bytes(&value, buf_bytes(parts[i]));
    put(s, sink_lane(s, BYTES_LIT(PLACE_KEY)), BYTES_LIT(PLACE_KEY), &value);
    buf_free(&value);
}

/* The receipt covers the slots of the primary, and those of `done`, which may be NULL. */
static void put_receipt(struct sink *s, struct lane *l, uint64_t number,
                        const struct slot_set *done)
{
    struct buf value = {.tag = MEM_CONN};
    char key[32];
    uint16_t range[2];
    bool was_in = false;
    buf_add(&value, &(struct receipt){IS_RECEIPT, number}, sizeof(struct receipt));
    for (uint32_t slot = 0; slot <= SLOT_COUNT; slot++) {
        bool is_in = slot < SLOT_COUNT && (s->lanes + s->lane_of[slot] == l ||
                                           (done != NULL && slot_set_has(done, slot)));
        if (is_in) range[was_in] = range[1] = (uint16_t)slot;
        if (was_in && !is_in) buf_add(&value, range, sizeof range);
        was_in = is_in;
    }
    do
        snprintf(key, sizeof key, PLACE_PREFIX "{%u}", l->receipt_tag);
    while (sink_lane(s, bytes_of(key)) != l && ++l->receipt_tag != 0);
    put(s, l, bytes_of(key), &value);
    buf_free(&value);
}

/* Each primary replaces its receipt by one for the slots that it has now. A slot that has moved would
 * have none between two of those writes, so meanwhile one more receipt covers all. It has no ranges
 * once the number is 0. */
static bool put_bridge(struct sink *s, uint64_t number)
{
    struct lane *l = sink_lane(s, BYTES_LIT(BRIDGE_KEY));
    struct buf value = {.tag = MEM_CONN};
    if (s->count == 1 || !await_disks(s, NULL)) return sink_is_ok(s);
    buf_add(&value, &(struct receipt){IS_RECEIPT, number}, sizeof(struct receipt));
    if (number != 0) buf_add(&value, (uint16_t[]){0, SLOT_COUNT - 1}, 2 * sizeof(uint16_t));
    put(s, l, BYTES_LIT(BRIDGE_KEY), &value);
    buf_free(&value);
    return await_disks(s, l);
}

static void send_event(struct sink *s, struct lane *l, uint32_t *db, const struct standby_event *e)
{
    if (*db != e->db)
        sink_send_to(s, l, l->db, (const struct bytes[]){BYTES_LIT("SELECT"), NUMBER(e->db)}, 2);
    *db = e->db;
    sink_send_encoded(s, l, e->kind == EVENT_DATABASES ? BYTES_LIT("a flush") : event_key(e),
                      event_body(e));
}

static void read_outcomes(struct sink *s, struct buf *why_out)
{
    EACH_LANE (l, s) {
        PEER_SEND(l->peer, BYTES_LIT("EXEC"));
        (void)peer_flush(l->peer);
    }
    EACH_LANE (l, s) {
        const struct resp_value *reply = sink_read(s, l);
        sink_expect(s, reply, BYTES_LIT("a batch of changes"));
        for (uint32_t i = 0; i < reply->count; i++) {
            if (reply->items[i].type != RESP_ERROR) continue;
            s->refused += s->skips_refused;
            if (!s->skips_refused && why_out->len == 0)
                buf_addf(why_out, "the target has refused a change: %.*s",
                         BYTES_ARG(reply->items[i].text));
        }
    }
}

/* Each primary applies the events of its slots that are not `done`. */
static void apply(struct sink *s, const struct place *p, const struct buf *batch,
                  const struct slot_set *done, struct buf *why_out)
{
    uint32_t *dbs = mem_zalloc(MEM_CONN, s->count * sizeof *dbs);
    bool flushes = false;
    EACH_LANE (l, s) {
        sink_send_to(s, l, 0, &BYTES_LIT("MULTI"), 1);
    }
    EACH_EVENT (e, batch) {
        bool is_wide = e->kind == EVENT_DATABASES;
        uint16_t slot = is_wide ? 0 : slot_of_key(event_key(e));
        uint16_t own = s->lane_of[slot];
        flushes |= is_wide;
        if (!is_wide && (done == NULL || !slot_set_has(done, slot)))
            send_event(s, &s->lanes[own], &dbs[own], e);
        for (size_t i = 0; is_wide && i < s->count; i++)
            if (done == NULL || !slot_set_has(done, s->lanes[i].first_slot))
                send_event(s, &s->lanes[i], &dbs[i], e);
    }
    EACH_LANE (l, s) {
        if (dbs[l - s->lanes] != 0)
            sink_send_to(s, l, 0, (const struct bytes[]){BYTES_LIT("SELECT"), BYTES_LIT("0")}, 2);
        put_receipt(s, l, p->number, done);
    }
    /* FLUSHALL deletes hidden keys too. */
    if (s->count == 1 || flushes) put_place(s, p, s->count == 1 ? NULL : batch);
    if (sink_drain(s)) read_outcomes(s, why_out);
    (void)await_disks(s, NULL);
    mem_free(MEM_CONN, dbs, s->count * sizeof *dbs);
}

bool place_commit(struct sink *s, struct place *p, const struct buf *batch, struct buf *why_out)
{
    uint8_t last_db = 0;
    bool skips = s->skips_refused;
    EACH_EVENT (e, batch) {
        if (e->db > last_db) last_db = e->db;
    }
    /* Inside MULTI, the commands behind a refused SELECT would go to another database. */
    EACH_LANE (l, s) {
        if (last_db > l->last_db) sink_send_to(s, l, l->last_db = last_db, &BYTES_LIT("PING"), 1);
    }
    p->number++;
    s->skips_refused = false;
    if (s->count > 1) put_place(s, p, batch);
    bool is_stored = await_disks(s, sink_lane(s, BYTES_LIT(PLACE_KEY)));
    s->skips_refused = skips;
    if (is_stored) apply(s, p, batch, NULL, why_out);
    return sink_is_ok(s) && why_out->len == 0;
}

/* ---- Reading */

static bool has_whole_events(const struct buf *list)
{
    size_t at = 0;
    while (list->len - at >= sizeof(struct standby_event)) {
        const struct standby_event *e = (const void *)(list->data + at);
        if (e->body_bytes > list->len || event_size(e) > list->len - at) return false;
        at += event_size(e);
    }
    return at == list->len;
}

static void take_place(struct bytes value, struct place *p, struct buf *batch)
{
    struct buf *parts[] = {&p->cursor, &p->members, &p->held, batch};
    struct stored_place head;
    struct bytes part;
    if (!bytes_take(&value, sizeof head, &part)) return;
    memcpy(&head, part.data, sizeof head);
    if (head.kind != IS_PLACE || head.number <= p->number) return;
    bool ok = true;
    for (size_t i = 0; i < COUNT_OF(parts); i++) {
        parts[i]->len = 0;
        ok = ok && bytes_take(&value, head.bytes[i], &part);
        if (ok && part.len > 0) buf_add_bytes(parts[i], part);
    }
    p->number = ok && has_whole_events(&p->held) && has_whole_events(batch) ? head.number : 0;
    p->equal_ms = head.equal_ms;
}

/* The slots of the newest batch that has receipts, and of the one before. */
struct progress {
    uint64_t number;
    struct slot_set done, before;
};

static void take_receipt(struct bytes value, struct progress *g)
{
    struct receipt head;
    struct bytes part;
    uint16_t range[2];
    if (!bytes_take(&value, sizeof head, &part)) return;
    memcpy(&head, part.data, sizeof head);
    if (head.kind != IS_RECEIPT || head.number + 1 < g->number) return;
    if (head.number > g->number) {
        g->before = head.number == g->number + 1 ? g->done : (struct slot_set){{0}};
        g->done = (struct slot_set){{0}};
        g->number = head.number;
    }
    while (bytes_take(&value, sizeof range, &part)) {
        memcpy(range, part.data, sizeof range);
        for (uint32_t slot = range[0]; slot <= range[1] && slot < SLOT_COUNT; slot++)
            slot_set_add(head.number == g->number ? &g->done : &g->before, slot);
    }
}

/* Asks each primary twice, since a key may move from one that is asked later to an earlier one. */
static bool read_all(struct sink *s, struct place *p, struct buf *batch, struct progress *g)
{
    p->number = 0;
    for (size_t i = 0; i < 2 * s->count; i++) {
        const struct resp_value *all =
            SINK_CALL(s, &s->lanes[i % s->count], 0, BYTES_LIT("SITE"), BYTES_LIT("PLACES"));
        sink_expect(s, all, BYTES_LIT("this import"));
        for (uint32_t k = 0; k < all->count; k++) {
            take_place(all->items[k].text, p, batch);
            take_receipt(all->items[k].text, g);
        }
    }
    return sink_is_ok(s) && p->number != 0;
}

bool place_peek(struct sink *s, struct place *out)
{
    struct buf batch = {.tag = MEM_CONN};
    bool found = read_all(s, out, &batch, &(struct progress){.number = 0});
    buf_free(&batch);
    return found;
}

/* A flush cannot be repeated on only some slots of a primary. */
static bool can_finish(const struct sink *s, const struct buf *batch, const struct slot_set *done)
{
    EACH_EVENT (e, batch) {
        for (uint32_t slot = 0; e->kind == EVENT_DATABASES && slot < SLOT_COUNT; slot++)
            if (slot_set_has(done, slot) !=
                slot_set_has(done, s->lanes[s->lane_of[slot]].first_slot))
                return false;
    }
    return true;
}

/* Every slot must have a receipt of the place's batch, or of the one before. Otherwise a primary has
 * lost writes. */
bool place_recover(struct sink *s, struct place *out)
{
    struct buf batch = {.tag = MEM_CONN}, why = {.tag = MEM_CONN};
    struct progress g = {.number = 0};
    bool ok = read_all(s, out, &batch, &g) && out->number - g.number <= 1;
    if (g.number < out->number) g = (struct progress){.before = g.done};
    slot_set_unite(&g.before, &g.done);
    ok = ok && slot_set_count(&g.before) == SLOT_COUNT && can_finish(s, &batch, &g.done);
    if (ok && slot_set_count(&g.done) < SLOT_COUNT && put_bridge(s, out->number - 1))
        apply(s, out, &batch, &g.done, &why);
    ok = ok && why.len == 0 && put_bridge(s, out->number);
    EACH_LANE (l, s) {
        if (ok && sink_drain(s)) put_receipt(s, l, out->number, NULL);
    }
    ok = ok && sink_drain(s) && put_bridge(s, 0);
    buf_free(&batch);
    buf_free(&why);
    return ok;
}
