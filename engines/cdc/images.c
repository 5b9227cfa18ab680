/* Logs before-images for CDC. The image is taken when a key is opened, and logged only if an effect
 * on that key follows. It goes only into this node's WAL; a replica takes its own, if it is
 * configured to. */
#include "engines/cdc/images.h"

#include "engines/cdc/group.h"
#include "engines/cdc/json.h"
#include "engines/engines.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/xxh3.h"
#include "shard/exec/engines.h"
#include "shard/exec/shard.h"
#include "shard/exec/tap.h"
#include "shard/types/hash.h"
#include "shard/types/list.h"
#include "shard/types/set.h"
#include "shard/types/str.h"
#include "shard/types/zset.h"

/* The size is limited because each write copies the whole value. */
#define VALUE_BYTES_MAX (64u << 10)
#define UNCHECKED_BYTES                                                                            \
    (128u << 10) /* The process's memory is checked after values of this size. */
#define USUAL_WAL_BYTES (32u << 20)
/* The number of images kept at once. A command logs a key's effect before it has opened this many
 * other keys. */
#define OPEN_KEYS 4u
#define KEY_KEPT_MAX 1024u          /* A longer key is known by its digest. */
#define KEPT_BYTES_MAX (256u << 10) /* A larger buffer is not kept for the next image. */

struct image {
    enum { IMAGE_NONE, IMAGE_TAKEN, IMAGE_CHANGED } state;
    uint8_t db;
    struct buf key, json;
    size_t key_len;
};
struct images {
    struct shard_tap tap;
    struct engine_host *host;
    struct shard *shard; /* NULL while before-images are turned off. */
    uint32_t turn;
    struct image open[OPEN_KEYS];
};

/* ---- Encoding a value as JSON. */

static void add_element(struct buf *out, struct bytes element)
{
    if (out->data[out->len - 1] != '[') buf_add_byte(out, ',');
    cdc_json_bytes(out, element);
}

/* Writes the elements as HGETALL, LRANGE, SMEMBERS and ZRANGE WITHSCORES reply in RESP2. */
static void add_elements(struct buf *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX], other[NUM_DOUBLE_TEXT_MAX];
    struct bytes element, value;
    double score;
    if (record_type(r) == VALUE_HASH) {
        struct hash_iter it;
        for (hash_iter_start(r, &it); hash_iter_next(&it, tmp, other, &element, &value);) {
            add_element(out, element);
            add_element(out, value);
        }
    } else if (record_type(r) == VALUE_ZSET) {
        struct zset_iter it;
        for (zset_iter_start(r, 0, 1, &it); zset_iter_next(&it, tmp, &element, &score);) {
            add_element(out, element);
            add_element(out, bytes_view(other, num_format_double(other, score)));
        }
    } else if (record_type(r) == VALUE_SET) {
        struct set_iter it;
        for (set_iter_start(r, &it); set_iter_next(&it, tmp, &element);)
            add_element(out, element);
    } else {
        struct list_iter it;
        if (!list_iter_start(r, 0, 1, &it)) return;
        while (list_iter_next(&it, tmp, &element))
            add_element(out, element);
    }
}

/* The images of a transaction stay in memory until it ends, and a commit cannot be refused. So values
 * are left out while the WAL's buffers are about to fill the process. */
static bool has_room_for(const struct record *r)
{
    static _Thread_local size_t unchecked_bytes;
    size_t bytes = value_bytes(r);
    if (bytes > VALUE_BYTES_MAX) return false;
    if ((unchecked_bytes += bytes) < UNCHECKED_BYTES) return true;
    uint64_t waiting = mem_live_bytes(MEM_JOURNAL);
    if (waiting >= USUAL_WAL_BYTES && !headroom_has(waiting + headroom_reserve())) return false;
    unchecked_bytes = 0;
    return true;
}

static void add_image(struct buf *out, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    JSON_PUT(out, "{\"key\":");
    cdc_json_bytes(out, record_key(r));
    buf_addf(out, ",\"type\":\"%s\",\"value\":", value_type_name(record_type(r)));
    if (record_type(r) >= VALUE_STREAM || !has_room_for(r)) {
        JSON_PUT(out, "null");
    } else if (record_type(r) == VALUE_STRING) {
        cdc_json_bytes(out, str_view(r, tmp));
    } else {
        buf_add_byte(out, '[');
        add_elements(out, r);
        buf_add_byte(out, ']');
    }
    if (record_expire_ms(r) < 0)
        JSON_PUT(out, ",\"expires\":null}");
    else
        buf_addf(out, ",\"expires\":%lld}", (long long)record_expire_ms(r));
}

/* ---- Keeping an image from the opening of a key until its effect is logged. */

static struct bytes shorten(struct bytes key, uint64_t *digest)
{
    if (likely(key.len <= KEY_KEPT_MAX)) return key;
    *digest = xxh3(key);
    return bytes_view(digest, sizeof *digest);
}

static struct image *find(struct images *all, uint8_t db, struct bytes key)
{
    uint64_t digest;
    for (struct image *i = all->open; i < all->open + OPEN_KEYS; i++)
        if (i->state != IMAGE_NONE && i->db == db && i->key_len == key.len &&
            bytes_equal(buf_bytes(&i->key), shorten(key, &digest)))
            return i;
    return NULL;
}

static void forget(struct image *i)
{
    i->state = IMAGE_NONE;
    if (unlikely(i->json.cap > KEPT_BYTES_MAX)) buf_free(&i->json);
}

static void forget_all(struct images *all)
{
    for (uint32_t i = 0; i < OPEN_KEYS; i++)
        forget(&all->open[i]);
}

static void before(struct engine_state *e, const struct db_key *key, const struct record *was)
{
    struct images *all = (void *)e;
    struct image *i = find(all, key->db, key->name);
    if (all->shard->journal == NULL || (i != NULL && i->state == IMAGE_CHANGED)) return;
    uint64_t digest;
    if (i != NULL) forget(i);
    i = &all->open[all->turn++ % OPEN_KEYS];
    forget(i);
    i->key_len = key->name.len;
    i->state = IMAGE_TAKEN;
    i->db = key->db;
    i->key.len = i->json.len = 0;
    buf_add_bytes(&i->key, shorten(key->name, &digest));
    if (was == NULL)
        JSON_PUT(&i->json, "null");
    else
        add_image(&i->json, was);
}

static void on_change(struct engine_state *e, const struct engine_change *c)
{
    struct image *i = find((void *)e, c->key->db, c->key->name);
    if (i != NULL) i->state = IMAGE_CHANGED;
}

static void log_image(struct journal *j, struct journal_head head, struct bytes json,
                      const struct bytes *args, uint32_t argc)
{
    size_t bytes = json.len + 256;
    for (uint32_t i = 0; i < argc; i++)
        bytes += args[i].len + 8;
    enum rc rc = journal_reserve(j, bytes);
    (void)rc; /* The command was admitted, so a full WAL only makes this record wait in memory. */
    head.engine = cdc_engine.id;
    head.opcode = CDC_IMAGE;
    journal_append(j, &head, &json, 1);
}

static void on_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    struct images *all = container_of(t, struct images, tap);
    (void)joined;
    if (head->engine != 0 || head->opcode == OP_TX) return;
    struct image *i =
        head->slot != JOURNAL_SLOT_ALL && argc > 0 ? find(all, head->db, args[0]) : NULL;
    if (i != NULL && all->shard->journal != NULL)
        log_image(all->shard->journal, *head, buf_bytes(&i->json), args, argc);
    if (i != NULL) forget(i);
    /* These records change keys that have no effect of their own in the WAL, so the kept images may
     * be stale. */
    if (head->slot == JOURNAL_SLOT_ALL || head->opcode == OP_MOVE ||
        (head->opcode == OP_DEL && argc > 1))
        forget_all(all);
}

void cdc_images_switch(struct shard *s, bool on)
{
    struct images *all = (void *)engine_state_of(&(struct exec){.shard = s}, &cdc_engine);
    if (on == (all->shard != NULL)) return;
    all->shard = on ? s : NULL;
    forget_all(all);
    engine_listen(all->host, on);
    (on ? shard_tap_add : shard_tap_remove)(s, &all->tap);
}

/* ---- The engine's hooks. */

static struct engine_state *open_state(struct engine_host *host)
{
    struct images *all = mem_alloc(MEM_ENGINE, sizeof *all);
    *all = (struct images){.tap.record = on_record, .host = host};
    for (uint32_t i = 0; i < OPEN_KEYS; i++)
        all->open[i].key.tag = all->open[i].json.tag = MEM_JOURNAL;
    return (void *)all;
}

static void close_state(struct engine_state *e)
{
    struct images *all = (void *)e;
    for (uint32_t i = 0; i < OPEN_KEYS; i++) {
        buf_free(&all->open[i].key);
        buf_free(&all->open[i].json);
    }
    mem_free(MEM_ENGINE, all, sizeof *all);
}

void cdc_log_record(struct shard *s, const struct engine_record *u)
{
    const struct images *all = (void *)engine_state_on(s, &cdc_engine);
    bool has_room =
        engine_reserve(all->host, u->argc > 0 ? u->args[1].len + u->args[2].len + BLOCK_BYTES : 0);
    (void)has_room; /* A full WAL only makes the record wait in memory. */
    engine_log(all->host, u);
}

static bool speaks_for_node(const struct engine_state *e)
{
    return engine_shard(((const struct images *)(const void *)e)->host)->index == 0;
}

/* Before-images and migration marks are only for CDC readers. A replay skips them, and a checkpoint
 * does not store them. */
static enum rc apply(struct engine_state *e, const struct engine_record *u)
{
    if (u->kind == CDC_TICK || u->kind == CDC_STATE)
        return speaks_for_node(e) && u->log == 0 ? cdc_group_apply(u) : RC_OK;
    return u->kind == CDC_IMAGE || (u->kind >= CDC_MOVE_BEGINS && u->kind <= CDC_NOTE)
               ? RC_OK
               : RC_UNSUPPORTED;
}

static void restate(const struct engine_state *e, engine_put *put, void *to)
{
    if (speaks_for_node(e)) cdc_group_restate(put, to);
}

static void clear(struct engine_state *e)
{
    const struct cdc_tick none = {.time = 0};
    const uint32_t no_terms = 0;
    const struct bytes args[] = {bytes_view(&none, sizeof none), BYTES_LIT(""),
                                 bytes_view(&no_terms, sizeof no_terms)};
    const struct engine_record u = {
        .kind = CDC_STATE, .slot = ENGINE_SLOT_ALL, .args = args, .argc = COUNT_OF(args)};
    if (speaks_for_node(e) && cdc_group.any_count > 0 && cdc_group_apply(&u) == RC_OK)
        engine_log(((struct images *)(void *)e)->host, &u);
}

const struct engine cdc_engine = {.name = "cdc",
                                  .id = ENGINE_ID(cdc),
                                  .open = open_state,
                                  .close = close_state,
                                  .before = before,
                                  .on_change = on_change,
                                  .apply = apply,
                                  .restate = restate,
                                  .clear = clear};
