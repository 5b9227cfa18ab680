/* Decides which part of a backup (one group's data) owns each slot. The two sides of a slot
 * migration learn of its end at different times. While both list a slot, the newer slot map wins.
 * While neither does, the target already has all the keys, because it was staging them and the
 * source was frozen. That counts only if the source is seen to have given the slot up. A replica's
 * lines have version 0, so any line of a primary beats them. */
#include "cli/backup/owners.h"

#include "shard/base/num.h"
#include "shard/resp/fields.h"

struct holding {
    uint64_t version;
    struct slot_set owned, staged, importing;
};

struct bytes owners_line(const struct buf *slots, int64_t at_us)
{
    struct bytes found = BYTES_LIT("");
    for (struct bytes rest = buf_bytes(slots); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        int64_t us;
        if (num_parse_i64(fields_cut(&line, ' '), &us) && us <= at_us) found = line;
    }
    return found;
}

bool owners_equal(struct bytes a, struct bytes b)
{
    (void)fields_cut(&a, ' ');
    (void)fields_cut(&b, ' ');
    return bytes_equal(a, b);
}

static void parse_holding(struct bytes line, struct holding *out)
{
    if (!num_parse_u64(fields_cut(&line, ' '), &out->version)) out->version = 0;
    out->owned = slot_set_parse(fields_cut(&line, ' '), ',');
    out->staged = slot_set_parse(fields_cut(&line, ' '), ',');
    out->importing = slot_set_parse(line, ',');
}

bool owners_serve(struct bytes line)
{
    struct holding c;
    parse_holding(line, &c);
    return c.version > 0 && slot_set_count(&c.owned) + slot_set_count(&c.importing) > 0;
}

struct slot_set owners_owned(struct bytes line)
{
    struct holding c;
    parse_holding(line, &c);
    return c.owned;
}

bool owners_has_some(const struct group_copy *p, const struct slot_set *slots)
{
    struct slot_set both = owners_owned(owners_line(&p->slots, INT64_MAX));
    uint32_t own = slot_set_count(&both);
    slot_set_unite(&both, slots);
    return slot_set_count(&both) < own + slot_set_count(slots);
}

void owners_add(struct buf *candidates, const struct manifest *m)
{
    EACH_IN (const struct group_copy, p, &m->parts) {
        buf_add(candidates, &(struct candidate){.part = p}, sizeof(struct candidate));
    }
}

struct verdict {
    struct {
        struct candidate *owner, *stager;
        uint64_t version;
        bool is_leaving; /* The owner is handing the slot over key by key. */
    } of[SLOT_COUNT];
    /* The slots that any group has ever owned. The others had no owner in the cluster, and so no
     * keys. */
    struct slot_set ever;
    /* The slots that a group whose WAL reaches this moment has owned as a primary. */
    struct slot_set given_up;
    /* The slots that any group imports, and those imported by a group whose WAL reaches this
     * moment. */
    struct slot_set importing, imported;
    /* The slots that a part which reaches this moment has imported by then, in any role, and those
     * that a part without slots of its own imports. */
    struct slot_set once_imported, only_imported;
};

/* True if a part that does not reach this moment may have some of the slot's keys. If that part has
 * slots of its own, its successor is among the others, and may have seen the import end. */
static bool lacks_importer(const struct verdict *v, uint32_t slot)
{
    bool has_ended = !v->of[slot].is_leaving && slot_set_has(&v->once_imported, slot) &&
                     !slot_set_has(&v->only_imported, slot);
    return slot_set_has(&v->importing, slot) && !slot_set_has(&v->imported, slot) && !has_ended;
}

static void read_past(struct verdict *v, const struct group_copy *p, bool covers, bool leads,
                      int64_t stamp_us)
{
    struct holding c;
    for (struct bytes rest = buf_bytes(&p->slots); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        int64_t us;
        if (!num_parse_i64(fields_cut(&line, ' '), &us)) continue;
        parse_holding(line, &c);
        slot_set_unite(&v->ever, &c.owned);
        if (!covers || us > stamp_us) continue;
        if (leads && c.version > 0) slot_set_unite(&v->given_up, &c.owned);
        slot_set_unite(&v->once_imported, &c.importing);
    }
}

/* A former primary ends with a replica's line, which would lose against the primaries before it. */
static struct bytes last_claim(const struct group_copy *p)
{
    struct bytes found = owners_line(&p->slots, INT64_MAX);
    for (struct bytes rest = buf_bytes(&p->slots); !p->from_replica && rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        (void)fields_cut(&line, ' ');
        if (line.len > 0 && line.data[0] != '0') found = line;
    }
    return found;
}

struct slot_set owners_last_owned(const struct group_copy *p)
{
    return owners_owned(last_claim(p));
}

void owners_restate(struct group_copy *p, int64_t end_us, bool are_leaving)
{
    struct buf line = {.tag = MEM_CONN};
    struct bytes importing = last_claim(p), version = fields_cut(&importing, ' '),
                 owned = fields_cut(&importing, ' '), staged = fields_cut(&importing, ' ');
    buf_addf(&line, "%lld %.*s %.*s ", (long long)end_us + 1, BYTES_ARG(version), BYTES_ARG(owned));
    if (are_leaving) buf_addf(&line, "%.*s%s", BYTES_ARG(owned), bytes_is(staged, "-") ? "" : ",");
    if (!are_leaving || !bytes_is(staged, "-")) buf_add_bytes(&line, staged);
    buf_addf(&line, " %.*s\n", BYTES_ARG(importing));
    buf_add_bytes(&p->slots, buf_bytes(&line));
    buf_free(&line);
}

static void hear(struct verdict *v, struct candidate *who, int64_t time_us)
{
    const struct group_copy *p = who->part;
    bool is_replaced = p->replaced_us != 0 && time_us >= p->replaced_us;
    bool covers = !is_replaced && (time_us == AT_THE_END || part_covers(p, time_us));
    int64_t stamp_us = part_stamp_of(p, time_us);
    struct holding c;
    parse_holding(time_us == AT_THE_END ? last_claim(p) : owners_line(&p->slots, stamp_us), &c);
    read_past(v, p, covers, c.version > 0, stamp_us);
    if (!is_replaced) slot_set_unite(&v->importing, &c.importing);
    if (!is_replaced && slot_set_count(&c.owned) == 0)
        slot_set_unite(&v->only_imported, &c.importing);
    who->slots = covers ? c.importing : (struct slot_set){{0}};
    slot_set_unite(&v->imported, &who->slots);
    for (uint32_t slot = 0; covers && slot < SLOT_COUNT; slot++) {
        bool owns = slot_set_has(&c.owned, slot), stages = slot_set_has(&c.staged, slot);
        if (!owns && (stages || slot_set_has(&c.importing, slot))) v->of[slot].stager = who;
        if (!owns || (v->of[slot].owner != NULL && c.version <= v->of[slot].version)) continue;
        v->of[slot].is_leaving = stages;
        v->of[slot].owner = who;
        v->of[slot].version = c.version;
    }
}

int32_t owners_resolve(struct buf *candidates, int64_t time_us)
{
    struct verdict *v = mem_zalloc(MEM_CONN, sizeof *v);
    int32_t missing = -1;
    EACH_IN (struct candidate, who, candidates) {
        hear(v, who, time_us);
    }
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        struct candidate *owner = v->of[slot].owner;
        if (owner == NULL && slot_set_has(&v->given_up, slot)) owner = v->of[slot].stager;
        if (owner != NULL) slot_set_add(&owner->slots, slot);
        bool lacks_keys = owner == NULL ? slot_set_has(&v->ever, slot) || v->of[slot].stager != NULL
                                        : lacks_importer(v, slot);
        /* The stager's WAL may end long before the source gave the slot up. */
        lacks_keys |= time_us == AT_THE_END && owner != v->of[slot].owner;
        /* A key that moved between the ends of two WALs is in neither, or in both. */
        lacks_keys |=
            time_us == AT_THE_END && (v->of[slot].is_leaving || slot_set_has(&v->importing, slot));
        if (missing < 0 && lacks_keys) missing = (int32_t)slot;
    }
    mem_free(MEM_CONN, v, sizeof *v);
    return missing;
}

uint32_t owners_count(const struct manifest *m)
{
    struct buf candidates = {.tag = MEM_CONN};
    struct slot_set all = {{0}};
    owners_add(&candidates, m);
    (void)owners_resolve(&candidates, AT_THE_END);
    EACH_IN (const struct candidate, c, &candidates) {
        slot_set_unite(&all, &c->slots);
    }
    buf_free(&candidates);
    return slot_set_count(&all);
}
