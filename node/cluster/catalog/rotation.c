/* node/cluster/catalog/rotation.c: rotates the default user's password during a rolling restart. These
 * planners run on worker 0.
 *
 * When a node starts with a new password, that password is added, and the previous ones stay
 * valid until every other member has started with it too. So clients and probes work with either
 * one meanwhile. The Raft log holds the new hash, the old ones, and the members that have yet to
 * restart. */
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/log.h"
#include "shard/base/sha.h"
#include "shard/resp/fields.h"

enum { NEW_HASH = 1, OLD_HASHES, AWAITED };

bool user_next_hash(struct bytes *rules, struct bytes *hash_out)
{
    while (rules->len > 0) {
        *hash_out = fields_cut(rules, ' ');
        if (fields_skip(hash_out, "#") && hash_out->len == SHA256_TEXT) return true;
    }
    return false;
}

bool user_has_hash(const struct def *user, struct bytes hash)
{
    struct bytes rules = user != NULL ? def_word(user, 1) : BYTES_LIT(""), own;
    while (user_next_hash(&rules, &own))
        if (bytes_equal(own, hash)) return true;
    return false;
}

/* Appends each password hash that `user` has and `other` lacks, as " #hash". */
static void add_missing(struct buf *out, const struct def *user, const struct def *other)
{
    struct bytes rules = def_word(user, 1), hash;
    while (user_next_hash(&rules, &hash))
        if (!user_has_hash(other, hash))
            buf_addf(out, " #%.*s", (int)hash.len, (const char *)hash.data);
}

/* Stores `user` with these hashes added (sign '#') or removed (sign '!'). */
static void put_with(struct plan *p, const struct def *user, struct bytes hashes, char sign)
{
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    struct bytes *rules = arena_alloc(arena, (hashes.len / SHA256_TEXT + 1) * sizeof *rules), hash;
    uint32_t count = 0;
    while (user_next_hash(&hashes, &hash)) {
        if (user_has_hash(user, hash) == (sign == '#')) continue;
        char *rule = arena_alloc(arena, 1 + SHA256_TEXT);
        rule[0] = sign;
        memcpy(rule + 1, hash.data, SHA256_TEXT);
        rules[count++] = bytes_view(rule, 1 + SHA256_TEXT);
    }
    users__put_edited(p, user, rules, count);
    arena_rewind(arena, mark);
}

static const struct def *rotation_of(const struct defs *list)
{
    return defs_find(list, def_key(DEF_ROTATION, DEFAULT_USER));
}

static void put_rotation(struct plan *p, struct bytes hash, struct bytes old_hashes)
{
    const struct worker *w = worker_self();
    struct buf awaited = {.tag = MEM_CLUSTER};
    for (uint32_t i = 0; i < w->map->nodes_count; i++)
        if (i != w->map_me) buf_add(&awaited, &w->map->nodes[i].info.id, sizeof(struct topo_id));
    const struct bytes words[] = {DEFAULT_USER, hash, old_hashes, buf_bytes(&awaited)};
    defs_add(p->edit, def_new(def_key(DEF_ROTATION, DEFAULT_USER), words, COUNT_OF(words)));
    buf_free(&awaited);
}

bool rotation__begin(struct plan *p, const struct def *own, bool joins)
{
    const struct def *now = defs_find(p->base, own->key), *rotation = rotation_of(p->base);
    struct bytes rules = def_word(own, 1), hash;
    if (!bytes_equal(own->words[0], DEFAULT_USER) || now == NULL ||
        !user_next_hash(&rules, &hash) || worker_self()->map->nodes_count == 1)
        return false;
    /* A joining node may bring a new password, but not one that was retired. */
    if (joins && (user_has_hash(now, hash) || users__was_password(p, DEFAULT_USER, hash)))
        return false;
    struct buf old = {.tag = MEM_CLUSTER};
    add_missing(&old, now, own);
    bool rotates = old.len > 0;
    if (rotates && joins)
        put_with(p, now, def_word(own, 1), '#');
    else if (rotates)
        put_with(p, own, buf_bytes(&old), '#');
    if (rotates && (rotation == NULL || !bytes_equal(def_word(rotation, NEW_HASH), hash))) {
        log_notice("acl", "the former password of the user default stays valid until all nodes "
                          "have started with the new one");
        put_rotation(p, hash, buf_bytes(&old));
    }
    buf_free(&old);
    return rotates;
}

/* Appends the ids of the members that have yet to restart with the new password. */
static void list_awaited(const struct def *rotation, struct buf *out)
{
    const struct worker *w = worker_self();
    struct bytes ids = def_word(rotation, AWAITED);
    bool has_it = user_has_hash(memory__configured_default(), def_word(rotation, NEW_HASH));
    struct topo_id id;
    for (size_t at = 0; at + sizeof id <= ids.len; at += sizeof id) {
        memcpy(&id, ids.data + at, sizeof id);
        uint16_t place = slotmap_node_find(w->map, id);
        if (place != SLOTMAP_NONE && !(place == w->map_me && has_it)) buf_add(out, &id, sizeof id);
    }
}

static void plan_step(struct plan *p)
{
    const struct def *rotation = rotation_of(p->base),
                     *user = plan__find(p, DEF_USER, DEFAULT_USER);
    struct buf awaited = {.tag = MEM_CLUSTER};
    if (rotation == NULL || user == NULL) return;
    list_awaited(rotation, &awaited);
    if (awaited.len > 0) {
        const struct bytes words[] = {DEFAULT_USER, def_word(rotation, NEW_HASH),
                                      def_word(rotation, OLD_HASHES), buf_bytes(&awaited)};
        plan__put(p, DEF_ROTATION, words, COUNT_OF(words));
    } else {
        log_notice(
            "acl",
            "all nodes have the new password of the user default: the former one is removed");
        if (user_has_hash(user, def_word(rotation, NEW_HASH)))
            put_with(p, user, def_word(rotation, OLD_HASHES), '!');
        plan__drop(p, rotation);
    }
    buf_free(&awaited);
}

static void step_done(bool ok)
{
    (void)ok; /* A failed step is retried later. */
}

void rotation__go_on(void)
{
    static const struct change_kind step = {.plan = plan_step};
    static uint64_t step_at_ms;
    const struct def *rotation = rotation_of(catalog__wanted);
    const struct slotmap *map = worker_self()->map;
    struct buf awaited = {.tag = MEM_CLUSTER};
    cluster_definitions.awaited =
        rotation != NULL ? (uint32_t)(def_word(rotation, AWAITED).len / sizeof(struct topo_id)) : 0;
    /* A slot map older than the rotation may lack a member that is awaited. */
    if (rotation == NULL || !catalog__wanted->confirmed || map->unconfirmed ||
        !topo_cluster_equal(map->cluster_id, catalog__wanted->cluster) ||
        catalog__now_ms() < step_at_ms)
        return;
    list_awaited(rotation, &awaited);
    if (awaited.len < def_word(rotation, AWAITED).len && change__begin_own(&step, step_done))
        step_at_ms = catalog__now_ms() + 500;
    buf_free(&awaited);
}
