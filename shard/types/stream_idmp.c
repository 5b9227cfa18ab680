/* Keeps the IDs that producers gave to their messages, indexed by name and listed from the oldest
 * to the newest. An ID's age counts from the ms part of its entry's ID, so that a replay forgets
 * the same ones. */
#include "shard/base/assert.h"
#include "shard/types/stream_priv.h"

struct bytes stream__producer_key(const void *item)
{
    const struct stream_producer *p = item;
    return bytes_view(p->name, p->name_len);
}

struct bytes stream__iid_key(const void *item)
{
    const struct stream_iid *i = item;
    return bytes_view(i->name, i->name_len);
}

static size_t producer_bytes(size_t name_len)
{
    return slab_good_size(sizeof(struct stream_producer) + name_len);
}

static size_t iid_bytes(size_t name_len)
{
    return slab_good_size(sizeof(struct stream_iid) + name_len);
}

static size_t idmp_bytes(void)
{
    return slab_good_size(sizeof(struct stream_idmp));
}

static bool is_over(const struct stream_idmp *m, const struct stream_iid *i, uint64_t now_ms)
{
    return now_ms > i->id.ms && now_ms - i->id.ms > m->duration_s * UINT64_C(1000);
}

const struct stream_producer *stream_producer_find(const struct stream *s, struct bytes name)
{
    return s->idmp != NULL ? stream__name_find(&s->idmp->producers, name, stream__producer_key)
                           : NULL;
}

bool stream_idmp_find(const struct stream *s, struct bytes producer, struct bytes iid,
                      int64_t now_ms, struct stream_id *id_out)
{
    const struct stream_producer *p = stream_producer_find(s, producer);
    const struct stream_iid *i =
        p == NULL ? NULL : stream__name_find(&p->iids, iid, stream__iid_key);
    if (i == NULL || is_over(s->idmp, i, (uint64_t)now_ms)) return false;
    *id_out = i->id;
    return true;
}

static void drop_oldest(struct stream *s, struct stream_producer *p)
{
    struct stream_iid *i = p->oldest;
    p->oldest = i->newer;
    if (p->oldest == NULL) p->newest = NULL;
    stream__name_remove(&p->iids, i, stream__iid_key, &s->bytes);
    s->bytes -= iid_bytes(i->name_len);
    slab_free(i, iid_bytes(i->name_len));
    s->idmp->tracked--;
}

static void drop_producer(struct stream *s, struct stream_producer *p)
{
    stream__name_remove(&s->idmp->producers, p, stream__producer_key, &s->bytes);
    s->bytes -= producer_bytes(p->name_len);
    slab_free(p, producer_bytes(p->name_len));
}

static bool try_begin(struct stream *s)
{
    if (s->idmp != NULL) return true;
    s->idmp = slab_try_alloc(idmp_bytes());
    if (s->idmp == NULL) return false;
    *s->idmp =
        (struct stream_idmp){.duration_s = STREAM_IDMP_DURATION_S, .max_size = STREAM_IDMP_SIZE};
    s->bytes += idmp_bytes();
    return true;
}

static struct stream_producer *try_take_producer(struct stream *s, struct bytes name)
{
    struct stream_producer *p = stream__name_find(&s->idmp->producers, name, stream__producer_key);
    if (p != NULL) return p;
    p = slab_try_alloc(producer_bytes(name.len));
    if (p == NULL) return NULL;
    stream_note_name(s, name);
    *p = (struct stream_producer){.name_len = (uint32_t)name.len};
    if (name.len > 0) memcpy(p->name, name.data, name.len);
    if (!stream__name_try_add(&s->idmp->producers, p, stream__producer_key, &s->bytes)) {
        slab_free(p, producer_bytes(name.len));
        return NULL;
    }
    s->bytes += producer_bytes(name.len);
    return p;
}

/* Forgets a producer's oldest IDs until none has expired, there is space for one more, and any
 * earlier use of `iid` is gone. */
static void forget(struct stream *s, struct stream_producer *p, struct bytes iid, uint64_t now_ms)
{
    const struct stream_idmp *m = s->idmp;
    while (p->oldest != NULL && (is_over(m, p->oldest, now_ms) || p->iids.count >= m->max_size ||
                                 stream__name_find(&p->iids, iid, stream__iid_key) != NULL))
        drop_oldest(s, p);
}

/* Expires the IDs of two other producers in each call, so that inactive producers are not kept
 * forever. */
static void forget_silent(struct stream *s, uint64_t now_ms)
{
    struct stream_idmp *m = s->idmp;
    for (uint32_t i = 0; i < 2 && m->producers.count > 0; i++) {
        if (m->next >= m->producers.count) m->next = 0;
        struct stream_producer *p = stream_names_at(&m->producers, m->next);
        while (p->oldest != NULL && is_over(m, p->oldest, now_ms))
            drop_oldest(s, p);
        if (p->oldest == NULL)
            drop_producer(s, p);
        else
            m->next++;
    }
}

bool stream_idmp_try_add(struct stream *s, struct bytes producer, struct bytes iid,
                         struct stream_id id)
{
    if (!try_begin(s)) return false;
    struct stream_iid *i = slab_try_alloc(iid_bytes(iid.len));
    if (i == NULL) return false;
    *i = (struct stream_iid){.id = id, .name_len = (uint32_t)iid.len};
    if (iid.len > 0) memcpy(i->name, iid.data, iid.len);
    forget_silent(s, id.ms);
    struct stream_producer *p = try_take_producer(s, producer);
    if (p != NULL) forget(s, p, iid, id.ms);
    if (p == NULL || !stream__name_try_add(&p->iids, i, stream__iid_key, &s->bytes)) {
        if (p != NULL && p->iids.count == 0) drop_producer(s, p);
        slab_free(i, iid_bytes(iid.len));
        return false;
    }
    *(p->newest == NULL ? &p->oldest : &p->newest->newer) = i;
    p->newest = i;
    s->bytes += iid_bytes(iid.len);
    s->idmp->tracked++;
    s->idmp->added++;
    return true;
}

bool stream__free_idmp_slice(struct stream *s, uint32_t *max)
{
    while (s->idmp != NULL && s->idmp->producers.count > 0) {
        struct stream_producer *p = stream_names_at(&s->idmp->producers, 0);
        for (; p->oldest != NULL; --*max) {
            if (*max == 0) return false;
            drop_oldest(s, p);
        }
        drop_producer(s, p);
    }
    if (s->idmp == NULL) return true;
    s->bytes -= idmp_bytes();
    slab_free(s->idmp, idmp_bytes());
    s->idmp = NULL;
    return true;
}

bool stream_idmp_try_set(struct stream *s, uint32_t duration_s, uint32_t max_size)
{
    if (!try_begin(s)) return false;
    while (s->idmp->producers.count > 0) {
        struct stream_producer *p = stream_names_at(&s->idmp->producers, 0);
        while (p->oldest != NULL)
            drop_oldest(s, p);
        drop_producer(s, p);
    }
    s->idmp->duration_s = duration_s;
    s->idmp->max_size = max_size;
    return true;
}

bool stream__try_copy_idmp(const struct stream *from, struct stream *to)
{
    if (from->idmp == NULL) return true;
    if (!stream_idmp_try_set(to, from->idmp->duration_s, from->idmp->max_size)) return false;
    for (uint64_t k = 0; k < from->idmp->producers.count; k++) {
        const struct stream_producer *p = stream_names_at(&from->idmp->producers, k);
        for (const struct stream_iid *i = p->oldest; i != NULL; i = i->newer)
            if (!stream_idmp_try_add(to, stream__producer_key(p), stream__iid_key(i), i->id))
                return false;
    }
    to->idmp->added = from->idmp->added;
    to->idmp->duplicates = from->idmp->duplicates;
    return true;
}

bool stream__check_idmp(const struct stream *s, uint64_t *bytes)
{
    if (s->idmp == NULL) return true;
    *bytes += idmp_bytes() + s->idmp->producers.bytes;
    uint64_t tracked = 0;
    for (uint64_t k = 0; k < s->idmp->producers.count; k++) {
        const struct stream_producer *p = stream_names_at(&s->idmp->producers, k);
        uint64_t in_list = 0;
        *bytes += producer_bytes(p->name_len) + p->iids.bytes;
        for (const struct stream_iid *i = p->oldest; i != NULL; i = i->newer, in_list++)
            *bytes += iid_bytes(i->name_len);
        if (in_list != p->iids.count) return false;
        tracked += in_list;
    }
    return tracked == s->idmp->tracked;
}

void stream_idmp_forget(struct stream *s, struct bytes producer)
{
    struct stream_producer *p =
        stream__name_find(&s->idmp->producers, producer, stream__producer_key);
    struct stream_iid *last = p->newest, *i = p->oldest;
    while (i != last && i->newer != last)
        i = i->newer;
    if (i == last) {
        drop_oldest(s, p);
        drop_producer(s, p);
        return;
    }
    i->newer = NULL;
    p->newest = i;
    stream__name_remove(&p->iids, last, stream__iid_key, &s->bytes);
    s->bytes -= iid_bytes(last->name_len);
    slab_free(last, iid_bytes(last->name_len));
    s->idmp->tracked--;
}
