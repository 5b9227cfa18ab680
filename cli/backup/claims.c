/* The two sides of a move learn of its end at different times. While both claim a slot, the newer map is right. While neither
 * does, the target has all its keys already: it was staging them, and the source was frozen. */
#include "cli/backup/claims.h"

#include "shard/base/num.h"
#include "shard/resp/fields.h"

struct claim {
    uint64_t version;
    struct slot_set owned, staged, importing;
};

struct bytes claims_line(const struct buf *slots, int64_t at_us)
{
    struct bytes found = BYTES_LIT("");
    for (struct bytes rest = buf_bytes(slots); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        int64_t us;
        if (num_parse_i64(fields_cut(&line, ' '), &us) && us <= at_us) found = line;
    }
    return found;
}

bool claims_equal(struct bytes a, struct bytes b)
{
    (void)fields_cut(&a, ' ');
    (void)fields_cut(&b, ' ');
    return bytes_equal(a, b);
}

static void read_claim(const struct part *p, int64_t at_us, struct claim *out)
{
    struct bytes line = claims_line(&p->slots, at_us);
    if (!num_parse_u64(fields_cut(&line, ' '), &out->version)) out->version = 0;
    out->owned = slot_set_parse(fields_cut(&line, ' '), ',');
    out->staged = slot_set_parse(fields_cut(&line, ' '), ',');
    out->importing = slot_set_parse(line, ',');
}

/* Returns `count` if there is none. */
static size_t owner_of(const struct claim *claims, size_t count, uint32_t slot)
{
    size_t owner = count, stager = count;
    for (size_t i = 0; i < count; i++) {
        if (slot_set_has(&claims[i].owned, slot) &&
            (owner == count || claims[i].version > claims[owner].version))
            owner = i;
        if (slot_set_has(&claims[i].staged, slot) || slot_set_has(&claims[i].importing, slot))
            stager = i;
    }
    return owner < count ? owner : stager;
}

/* A slot that no part has ever owned had no owner in the cluster, and so no keys. */
static bool was_ever_owned(const struct manifest *m, uint32_t slot, struct slot_set *ever,
                           bool *known)
{
    EACH_IN (const struct part, p, &m->parts) {
        for (struct bytes rest = buf_bytes(&p->slots); !*known && rest.len > 0;) {
            struct bytes line = fields_cut(&rest, '\n');
            (void)fields_cut(&line, ' ');
            (void)fields_cut(&line, ' ');
            struct slot_set owned = slot_set_parse(fields_cut(&line, ' '), ',');
            slot_set_unite(ever, &owned);
        }
    }
    *known = true;
    return slot_set_has(ever, slot);
}

int32_t claims_resolve(const struct manifest *m, int64_t at_us, struct slot_set *sets_out,
                       struct slot_set *shared_out)
{
    size_t count = COUNT_IN(struct part, &m->parts);
    struct claim *claims = mem_zalloc(MEM_CONN, count * sizeof *claims);
    struct slot_set ever = {{0}};
    bool known = false;
    int32_t missing = -1;
    *shared_out = ever;
    for (size_t i = 0; i < count; i++) {
        read_claim(manifest_part(m, i), at_us, &claims[i]);
        sets_out[i] = claims[i].importing;
        slot_set_unite(shared_out, &claims[i].importing);
    }
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        size_t owner = owner_of(claims, count, slot);
        if (owner < count)
            slot_set_add(&sets_out[owner], slot);
        else if (missing < 0 && was_ever_owned(m, slot, &ever, &known))
            missing = (int32_t)slot;
    }
    mem_free(MEM_CONN, claims, count * sizeof *claims);
    return missing;
}
