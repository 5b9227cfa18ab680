#include "shard/offload/stub.h"

#include "shard/base/stat.h"
#include "shard/types/section.h"

static_assert(STORE_BLOCK_BYTES <= 1u << COLD_OFFSET_BITS, "a record has room for an offset");

struct chunk_list {
    struct cold_owner owner; /* It must be the first field. */
    uint32_t stubs, count;
    struct extent chunk[];
};

static size_t list_bytes(uint32_t count)
{
    return sizeof(struct chunk_list) + count * sizeof(struct extent);
}

static void release_list(const struct record_out *place)
{
    struct chunk_list *list = place->ptr;
    stat_bump(&list->chunk[0].block->store->stats->cold_keys, UINT64_MAX);
    if (--list->stubs > 0) return;
    for (uint32_t i = 0; i < list->count; i++)
        extent_release(list->chunk[i]);
    struct engine_value *stand_in = list->owner.stand_in;
    while (stand_in != NULL && !stand_in->type->free_slice(stand_in, UINT32_MAX))
        continue;
    mem_free(MEM_RT, list, list_bytes(list->count));
}

/* Returns the stub's list of chunks, or NULL if the record says all about the value (see
 * stub_new()). */
static struct chunk_list *list_of(const struct record *stub)
{
    const struct cold_owner *owner = record_out(stub)->ptr;
    return owner->release == release_list ? record_out(stub)->ptr : NULL;
}

static struct record_out place_of(struct extent e, uint32_t digest)
{
    assert(e.bytes > 0 && e.bytes < 1u << COLD_BYTES_BITS);
    return cold_pack(&e.block->owner, (struct cold_place){e.bytes, e.offset, digest});
}

static struct record *stub_at(const struct record *like, struct record_out place)
{
    struct record *r = record_try_new(record_key(like), record_type(like), ENC_COLD, 0, true,
                                      record_expire_ms(like));
    if (r == NULL) mem_die(record_block_bytes(like));
    r->flags |= RECORD_COLD | (like->flags & RECORD_BLESSED);
    memcpy(r->lru, like->lru, sizeof r->lru);
    *record_out(r) = place;
    return r;
}

static struct engine_value *stand_in_for(const struct record *r)
{
    struct engine_value *v = record_is_engine(r) ? engine_value_of(r) : NULL;
    struct engine_value *stand_in =
        v != NULL && v->type->stand_in != NULL ? v->type->stand_in(v) : NULL;
    if (stand_in == NULL) return NULL;
    stand_in->type = v->type;
    stand_in->counted = (int64_t)v->type->bytes(stand_in);
    return stand_in;
}

struct record *stub_new(const struct record *like, const struct extent *chunks, uint32_t count)
{
    struct engine_value *stand_in = stand_in_for(like);
    uint32_t digest = value_is_large(like) ? 0 : value_shorten(value_whole_digest(like));
    size_t loaded_bytes = value_bytes(like);
    if (count == 1 && stand_in == NULL && loaded_bytes <= cold_shared_bytes_max(chunks[0].bytes))
        return stub_at(like, place_of(chunks[0], digest));
    struct chunk_list *list = mem_alloc(MEM_RT, list_bytes(count));
    uint64_t bytes = list_bytes(count);
    *list = (struct chunk_list){
        .owner = {.release = release_list, .stand_in = stand_in}, .stubs = 1, .count = count};
    for (uint32_t i = 0; i < count; i++) {
        list->chunk[i] = chunks[i];
        bytes += chunks[i].bytes;
    }
    list->owner.disk_bytes = (uint32_t)min_u64(bytes, UINT32_MAX);
    list->owner.loaded_bytes = (uint32_t)min_u64(loaded_bytes, UINT32_MAX);
    return stub_at(like, cold_pack(&list->owner, (struct cold_place){.digest = digest}));
}

struct record *stub_clone_in_place(const struct record *stub)
{
    assert(stub_chunks(stub) == 1);
    struct extent at = stub_chunk(stub, 0);
    extent_retain(at);
    return stub_at(stub, place_of(at, cold_digest(stub)));
}

struct record *stub_clone(const struct record *stub)
{
    struct chunk_list *list = list_of(stub);
    if (list == NULL) return stub_clone_in_place(stub);
    list->stubs++;
    return stub_at(stub, *record_out(stub));
}

void stub_free(struct record *stub)
{
    /* record_free() decrements the count of cold keys, but this stub was not a key, so
     * compensate. */
    stat_bump(&stub_chunk(stub, 0).block->store->stats->cold_keys, 1);
    record_free(stub);
}

uint32_t stub_chunks(const struct record *stub)
{
    const struct chunk_list *list = list_of(stub);
    return list != NULL ? list->count : 1;
}

struct extent stub_chunk(const struct record *stub, uint32_t number)
{
    const struct chunk_list *list = list_of(stub);
    return list != NULL ? list->chunk[number] : extent_of(record_out(stub));
}

void stub_move_chunk(struct record *stub, uint32_t number, struct extent to)
{
    struct chunk_list *list = list_of(stub);
    extent_release(stub_chunk(stub, number));
    if (list != NULL)
        list->chunk[number] = to;
    else
        *record_out(stub) = place_of(to, cold_digest(stub));
}

bool stub_is_same(const struct record *stub, const struct record *r)
{
    return r != NULL && record_is_cold(r) && record_out(r)->ptr == record_out(stub)->ptr &&
           cold_unpack(record_out(r)).offset == cold_unpack(record_out(stub)).offset;
}

/* ---- Reading the value */

static void feed(struct decoder *d, const struct record *stub, struct store_read *read)
{
    decoder_feed(d, stub, entry_chunk(read, read->at.offset));
    store_read_end(read);
}

struct record *stub_read_now(const struct record *stub)
{
    struct decoder d = {.record = NULL};
    for (uint32_t i = 0; i < stub_chunks(stub); i++) {
        struct store_read read;
        store_read_now(&read, stub_chunk(stub, i));
        feed(&d, stub, &read);
    }
    return decoder_end(&d);
}

static void read_ahead(struct loader *l)
{
    for (; l->started < stub_chunks(l->stub) && l->started < l->fed + LOADER_READS; l->started++)
        store_read(&l->reads[l->started % LOADER_READS], stub_chunk(l->stub, l->started),
                   l->can_step, l->ctx);
}

void loader_begin(struct loader *l, const struct record *stub, void (*can_step)(void *), void *ctx)
{
    *l = (struct loader){.stub = stub, .can_step = can_step, .ctx = ctx};
    read_ahead(l);
}

bool loader_can_step(const struct loader *l)
{
    return l->reads[l->fed % LOADER_READS].data != NULL;
}

struct record *loader_step(struct loader *l)
{
    feed(&l->decoder, l->stub, &l->reads[l->fed++ % LOADER_READS]);
    read_ahead(l);
    return l->fed == stub_chunks(l->stub) ? decoder_end(&l->decoder) : NULL;
}
