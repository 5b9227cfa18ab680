/* node/cluster/placement/parcels.c: brings packed keys to their new group, which stores them as reserved
 * keys until the change is committed. So its WAL, checkpoints and replicas have them, and nothing
 * shows them. A parcel's value is PARCEL_MARK and WAL records. Worker 0 sends and unpacks them. */
#include <endian.h>
#include <stdio.h>
#include <stdlib.h>

#include "engines/engines.h"
#include "engines/temporal/temporal.h"
#include "node/access/acl/acl.h"
#include "node/cluster/placement/placement_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/buf_array.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/evict.h"
#include "shard/journal/record.h"
#include "shard/resp/fields.h"
#include "shard/types/str.h"

#define PARCEL_MARK 'P'
#define PARCEL_BYTES (32u << 10)
#define MESSAGE_BYTES (512u << 10)
#define CALL_MS 3000u
#define MARGIN_SHARE 32u  /* This share of maxmemory stays free for clients. */
#define ELEMENT_BYTES 16u /* About what an element takes in memory beyond its text. */

/* The end of a parcel's name. The numbers are big-endian, so that parcels sort in the order in which
 * they must be unpacked. */
struct label {
    uint64_t attempt;
    uint64_t run_us; /* When the sender began to pack. */
    uint32_t group, message;
    uint64_t index; /* The number of the parcel in its message. */
};
struct name {
    char text[sizeof PARCEL_PREFIX + 16 + sizeof(struct label)];
    size_t len;
};

static struct {
    struct outbox {
        struct buf records;
        size_t sent;
    } to[TOPOLOGY_GROUPS_MAX];
    size_t bytes; /* What is packed and has not arrived yet. */
    uint64_t run_us, messages;
    struct proxy_caller *caller;
    bool is_calling, is_stale;
    /* The message that has not arrived yet. If it is sent again, it must be the same. */
    uint16_t called;
    size_t called_bytes;
} out;

static struct {
    uint64_t stored; /* The bytes of this attempt's parcels, which count as work memory. */
    uint64_t coming; /* About what the keys from other groups will take. */
    bool is_listed;
    struct buf names; /* Each is a struct name. */
    size_t done;
} in = {.names.tag = MEM_CLUSTER};

/* The parcels are no reason to evict a key or to refuse a write. */
static void set_stored(uint64_t bytes)
{
    budget_count_as_work((int64_t)(bytes - in.stored));
    in.stored = bytes;
}

void parcels__reset(void)
{
    set_stored(0);
    for (struct outbox *o = out.to; o < out.to + COUNT_OF(out.to); o++) {
        buf_free(&o->records);
        *o = (struct outbox){.records.tag = MEM_EXEC};
    }
    out.bytes = out.called_bytes = in.coming = in.done = 0;
    uint64_t now_us = (uint64_t)clock_wall_us(&clock_real);
    out.run_us = now_us > out.run_us ? now_us : out.run_us + 1;
    out.is_stale = true;
    in.is_listed = false;
    buf_free(&in.names);
}

/* Returns the length of the first whole records that reach `least` bytes, or of all. */
static size_t whole_records(struct bytes records, size_t least)
{
    struct journal_record_raw u;
    size_t at = 0;
    while (at < least && at < records.len &&
           journal_record_decode(records.data + at, records.len - at, &u) == RC_OK)
        at += u.bytes;
    return at;
}

/* ---- Storing */

/* Only what the node has after the change counts, so a full node can give keys away. A cache makes
 * room for a few keys as it does for any write. */
static bool has_room(void)
{
    uint64_t limit = atomic_load(&node.shared.maxmemory);
    if (limit == 0 || in.coming <= moving.freed || db_tier(node.workers[0]->shard.ks) != NULL)
        return true;
    return budget_use().lasting + in.coming - moving.freed <= limit - limit / MARGIN_SHARE ||
           (node.shared.evict.order != EVICT_NOTHING && in.coming - moving.freed <= limit / 4);
}

static bool may_store(struct bytes records, bool are_foreign, struct buf *why)
{
    struct journal_record_raw u;
    struct bytes arg;
    for (size_t at = 0; at < records.len && why->len == 0; at += u.bytes) {
        if (journal_record_decode(records.data + at, records.len - at, &u) != RC_OK ||
            !journal_record_arg(&u.args, &arg))
            buf_addf(why, "ERR A parcel of keys is malformed");
        else if (u.db >= config.databases || config.databases > RESERVED_DB)
            buf_addf(why, "ERR Keys can move only if `databases` is alike on all nodes, and "
                          "below 256");
        for (bool more = are_foreign && why->len == 0; more;
             more = journal_record_arg(&u.args, &arg))
            in.coming += arg.len + ELEMENT_BYTES;
    }
    if (why->len == 0 && (!has_room() || !headroom_has_copies(2, records.len)))
        buf_addf(why, "OOM A node lacks the memory for the keys that it would get. Raise maxmemory "
                      "first");
    return why->len == 0;
}

/* Begins the name of a parcel, with a hash tag that leads to a slot of this group. */
static struct name name_start(const struct worker *w)
{
    struct name n;
    for (uint32_t tag = 0;; tag++) {
        n.len = (size_t)snprintf(n.text, sizeof n.text, PARCEL_PREFIX "{%u}", tag);
        if (w->map->group_of[slot_of_key(bytes_view(n.text, n.len))] ==
            w->map->nodes[w->map_me].group)
            return n;
    }
}

/* A message that comes twice overwrites its own parcels. */
static void store(struct worker *w, struct label label, struct bytes records, struct buf *why)
{
    struct buf value = {.tag = MEM_CLUSTER};
    uint16_t group = w->map->nodes[w->map_me].group;
    if (!moving.is_receiving || be64toh(label.attempt) != moving.attempt || !flow_may_write(w) ||
        group == SLOTMAP_NONE || w->map->groups[group].slots_count == 0 ||
        node.shared.refusing != 0)
        buf_addf(why, "TRYAGAIN This node is not ready for the keys");
    if (why->len > 0 || !may_store(records, label.group != group, why)) return;
    struct name n = name_start(w);
    set_stored(in.stored + records.len);
    moving.has_parcels = true;
    keys__begin_writing();
    for (uint64_t index = 0; records.len > 0 && why->len == 0; index++) {
        size_t len = whole_records(records, PARCEL_BYTES);
        label.index = htobe64(index);
        memcpy(n.text + n.len, &label, sizeof label);
        value.len = 0;
        buf_add_byte(&value, PARCEL_MARK);
        buf_add(&value, records.data, len);
        const struct bytes args[] = {bytes_view(n.text, n.len + sizeof label), buf_bytes(&value)};
        if (!keys__apply(RESERVED_DB, OP_SET, args, 2)) buf_addf(why, "%s", shard_oom_error());
        records = bytes_view(records.data + len, records.len - len);
    }
    keys__end_writing();
    buf_free(&value);
}

void placement_run_parcels(struct call *c)
{
    struct buf why = {.tag = MEM_REPLY};
    struct label label;
    uint16_t user = call_conn(c)->session.user;
    if ((user != ACL_PEER && user != ACL_NODE) || c->argv[3].len != sizeof label) {
        reply_error(c->reply, "ERR CLUSTER TAGRULES PARCELS is for the nodes of a cluster");
        return;
    }
    if (!barrier_begin(worker_self())) {
        reply_error(c->reply, "TRYAGAIN This node is shutting down");
        return;
    }
    memcpy(&label, c->argv[3].data, sizeof label);
    store(worker_self(), label, c->argv[4], &why);
    barrier_end();
    if (why.len > 0)
        reply_errorf(c->reply, "%.*s", (int)why.len, (const char *)why.data);
    else
        reply_ok(c->reply);
    buf_free(&why);
}

/* ---- Sending */

void parcels__add(uint16_t group, const struct journal_head *head, const struct bytes *args,
                  uint32_t argc)
{
    struct buf *records = &out.to[group].records;
    size_t size = journal_record_size(head, args, argc), bytes = size + varint_len(size);
    uint8_t *p = buf_room(records, bytes + RECORD_HEAD_BYTES_MAX);
    p += journal_record_encode_head(p, head, false, size);
    for (uint32_t i = 0; i < argc; i++) {
        p = varint_put(p, args[i].len);
        if (args[i].len > 0) p = mempcpy(p, args[i].data, args[i].len);
    }
    records->len += bytes;
    out.bytes += bytes;
}

bool parcels__are_due(void)
{
    return out.bytes >= MESSAGE_BYTES || out.called_bytes > 0;
}

uint64_t parcels__sent(void)
{
    return out.messages;
}

/* After any other error the message is sent again. */
static void take_error(struct bytes error)
{
    struct bytes rest = error;
    if (fields_skip(&rest, "ERR ") || fields_skip(&rest, "OOM "))
        keys__refuse("%.*s", (int)error.len, (const char *)error.data);
}

static void note_arrival(void)
{
    struct outbox *o = &out.to[out.called];
    out.messages++;
    out.bytes -= out.called_bytes;
    o->sent += out.called_bytes;
    out.called_bytes = 0;
    if (o->sent < o->records.len) return;
    buf_free(&o->records);
    o->sent = 0;
}

static void hear(void *unused, struct bytes reply)
{
    (void)unused;
    out.is_calling = false;
    if (out.is_stale) return;
    if (fields_skip(&reply, "-"))
        take_error(fields_cut(&reply, '\r'));
    else if (fields_skip(&reply, "+OK")) {
        note_arrival();
        placement_wake();
    }
}

static void call(struct worker *w, uint16_t member, const struct bytes *argv, uint32_t argc)
{
    if (out.caller == NULL) out.caller = one_address.caller_new(w);
    out.is_calling = true;
    out.is_stale = false;
    one_address.call(out.caller, w->map->nodes[member].info.id, argv, argc, CALL_MS, hear, NULL);
}

bool parcels__send(struct worker *w)
{
    struct buf why = {.tag = MEM_CLUSTER};
    uint16_t own = w->map->nodes[w->map_me].group;
    if (out.bytes == 0 || out.is_calling) return out.bytes == 0;
    for (out.called = 0; out.to[out.called].records.len == 0;)
        out.called++;
    const struct outbox *o = &out.to[out.called];
    struct bytes records = bytes_view(o->records.data + o->sent, o->records.len - o->sent);
    const struct label label = {htobe64(moving.attempt), htobe64(out.run_us), own,
                                htobe32((uint32_t)out.messages), 0};
    records.len = out.called_bytes = whole_records(records, MESSAGE_BYTES);
    if (out.called == own) {
        store(w, label, records, &why);
        why.len == 0 ? note_arrival() : take_error(buf_bytes(&why));
        buf_free(&why);
        return out.bytes == 0;
    }
    const struct bytes argv[] = {BYTES_LIT("CLUSTER"), BYTES_LIT("TAGRULES"), BYTES_LIT("PARCELS"),
                                 bytes_view(&label, sizeof label), records};
    call(w, w->map->groups[out.called].primary, argv, COUNT_OF(argv));
    return false;
}

/* It shares the parcels' connection, as keys and slots never move at the same time. */
void placement_move_slots(struct worker *w, const uint16_t *slots, uint32_t count, uint16_t group)
{
    if (out.is_calling) return;
    struct arena_mark mark = arena_mark(&w->args);
    struct bytes *argv = arena_alloc(&w->args, (5 + 2 * count) * sizeof *argv), *next = argv;
    struct topo_hex id = topo_id_hex(w->map->nodes[w->map->groups[group].primary].info.id);
    *next++ = BYTES_LIT("CLUSTER");
    *next++ = BYTES_LIT("MIGRATESLOTS");
    *next++ = BYTES_LIT("SLOTSRANGE");
    for (uint32_t i = 0; i < 2 * count; i++) {
        char *text = arena_alloc(&w->args, 8);
        *next++ = bytes_view(text, (size_t)snprintf(text, 8, "%u", slots[i / 2]));
    }
    *next++ = BYTES_LIT("NODE");
    *next = bytes_of(id.text);
    call(w, w->map_me, argv, 5 + 2 * count);
    out.is_stale = true;
    arena_rewind(&w->args, mark);
}

bool parcels__are_in_flight(void)
{
    return out.is_calling;
}

void parcels__close(void)
{
    if (out.caller != NULL) one_address.caller_free(out.caller);
    out.caller = NULL;
    parcels__reset();
}

/* ---- Unpacking */

static struct label label_of(const struct name *n)
{
    struct label label;
    memcpy(&label, n->text + n->len - sizeof label, sizeof label);
    return label;
}

static int by_label(const void *a, const void *b)
{
    struct label x = label_of(a), y = label_of(b);
    return memcmp(&x, &y, sizeof x);
}

static void list_parcel(void *are_own, struct record *r)
{
    struct bytes key = record_key(r);
    struct name n = {.len = key.len};
    if (!key_is_parcel(RESERVED_DB, key) || key.len > sizeof n.text ||
        key.len < sizeof(struct label))
        return;
    memcpy(n.text, key.data, key.len);
    if ((be64toh(label_of(&n).attempt) == moving.attempt) == *(const bool *)are_own)
        buf_add(&in.names, &n, sizeof n);
}

static void list_parcels(bool are_own)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct keyspace *ks = node.workers[i]->shard.ks;
        for (uint32_t slot = 0; db_count(ks, RESERVED_DB) > 0 && slot < SLOT_COUNT; slot++)
            db_slot_each(ks, RESERVED_DB, (uint16_t)slot, list_parcel, &are_own);
    }
    if (in.names.len > 0)
        qsort(in.names.data, COUNT_IN(struct name, &in.names), sizeof(struct name), by_label);
    in.is_listed = true;
}

static bool apply_record(struct journal_record_raw *u, struct buf *args)
{
    args->len = 0;
    for (struct bytes arg; journal_record_arg(&u->args, &arg);)
        buf_add(args, &arg, sizeof arg);
    const struct bytes *argv = (const void *)args->data;
    uint32_t argc = (uint32_t)COUNT_IN(struct bytes, args);
    if (u->engine == 0) return keys__apply(u->db, u->opcode, argv, argc);
    struct db_key key = db_key(u->db, argv[0]);
    (void)slab_use(shard_of_key(&key)->slab);
    return temporal_adopt_key(
        shard_of_key(&key),
        &(struct engine_record){
            .kind = u->opcode, .slot = key.slot, .db = u->db, .args = argv, .argc = argc});
}

static void unpack(struct bytes name)
{
    struct buf records = {.tag = MEM_CLUSTER}, args = {.tag = MEM_CLUSTER};
    struct db_key key = db_key(RESERVED_DB, name);
    struct journal_record_raw u;
    char digits[NUM_I64_TEXT_MAX];
    bool ok = true;
    (void)slab_use(shard_of_key(&key)->slab);
    buf_add_bytes(&records, str_view(db_find(shard_of_key(&key)->ks, &key), digits));
    for (size_t at = 1; journal_record_decode(records.data + at, records.len - at, &u) == RC_OK;
         at += u.bytes)
        ok &= apply_record(&u, &args);
    if (!ok) log_warning("cluster", "a key has moved in part: the allocator refused a value");
    buf_free(&records);
    buf_free(&args);
}

static bool is_log_behind(void)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct journal *log = node.workers[i]->shard.journal;
        if (log != NULL && journal_behind(log)) return true;
    }
    return false;
}

/* A caller without a time limit runs no event loop, so it cannot wait for the WAL. */
static bool take_parcels(bool are_own, uint64_t until_ns)
{
    if (!in.is_listed) list_parcels(are_own);
    if (in.done < in.names.len && (until_ns == UINT64_MAX || !is_log_behind())) {
        int64_t data_max = mem_thread_data_bytes() + MESSAGE_BYTES; /* Offloading must keep up. */
        keys__begin_writing();
        do {
            const struct name *n = (const void *)(in.names.data + in.done);
            struct bytes name = bytes_view(n->text, n->len);
            if (are_own) unpack(name);
            bool ok = keys__apply(RESERVED_DB, OP_DEL, &name, 1);
            assert(ok);
        } while ((in.done += sizeof(struct name)) < in.names.len && !slice_is_over(until_ns) &&
                 mem_thread_data_bytes() < data_max);
        keys__end_writing();
    }
    if (in.done < in.names.len) return false;
    buf_free(&in.names);
    in.done = 0;
    in.is_listed = false;
    return true;
}

bool parcels__unpack(uint64_t until_ns)
{
    set_stored(0);
    return take_parcels(true, until_ns);
}

bool parcels__drop_others(uint64_t until_ns)
{
    return take_parcels(false, until_ns);
}
