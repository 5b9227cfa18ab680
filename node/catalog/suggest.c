/* node/catalog/suggest.c: suggests tag rules that would keep requests on one node. Workers note the
 * requests whose keys are on several nodes. If all those keys have the same prefix, up to a colon, a
 * rule for that prefix keeps them together. */
#include "node/catalog/catalog.h"
#include "node/dispatch/dispatch.h"
#include "shard/base/scope.h"

#define FAMILIES_MAX 16u
#define NAME_BYTES_MAX 60u

static struct {
    pthread_mutex_t lock;
    struct family {
        /* The common prefix of the keys, up to the first colon. */
        char name[NAME_BYTES_MAX];
        size_t len;
        bool differs_next; /* The keys of some request differed before their second colon. */
        uint64_t requests;
    } at[FAMILIES_MAX];
} families = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct kinship { /* The common prefix of a set of keys. */
    uint8_t common[256];
    size_t len, keys;
};

static void add_keys(struct conn *c, const struct request *rq, void *kinship)
{
    struct kinship *k = kinship;
    struct arena *arena = &c->worker->args;
    struct arena_mark mark = arena_mark(arena);
    uint32_t *at = arena_alloc(arena, rq->argc * sizeof *at);
    for (uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at); n > 0; n--) {
        struct bytes key = rq->argv[at[n - 1]];
        size_t len = 0;
        if (k->keys++ == 0) {
            k->len = key.len < sizeof k->common ? key.len : sizeof k->common;
            if (k->len > 0) memcpy(k->common, key.data, k->len);
        }
        while (len < k->len && len < key.len && k->common[len] == key.data[len])
            len++;
        k->len = len;
    }
    arena_rewind(arena, mark);
}

static void note(const struct kinship *k)
{
    const uint8_t *colon = memchr(k->common, ':', k->len);
    size_t len = colon != NULL ? (size_t)(colon + 1 - k->common) : 0;
    struct bytes name = bytes_view(k->common, len);
    if (len > NAME_BYTES_MAX || scope_of(name).len > 0 || memchr(name.data, '*', len) != NULL ||
        !tag_rules_change(&(struct tag_rules){0}, name, true))
        return;
    (void)pthread_mutex_lock(&families.lock);
    struct family *f = families.at, *rarest = f;
    for (; f < families.at + FAMILIES_MAX && !bytes_equal(bytes_view(f->name, f->len), name); f++)
        if (f->requests < rarest->requests) rarest = f;
    if (f == families.at + FAMILIES_MAX) {
        *(f = rarest) = (struct family){.len = len};
        memcpy(f->name, name.data, len);
    }
    f->differs_next |= memchr(k->common + len, ':', k->len - len) == NULL;
    f->requests++;
    (void)pthread_mutex_unlock(&families.lock);
}

void catalog_note_apart(struct conn *c, const struct request *rq)
{
    struct kinship kinship = {.keys = 0};
    add_keys(c, rq, &kinship);
    multi_each_of_exec(c, rq, add_keys, &kinship);
    note(&kinship);
}

void catalog_suggest_rules(struct reply *r)
{
    struct reply_later later = reply_later(r, '*');
    int64_t count = 0;
    (void)pthread_mutex_lock(&families.lock);
    for (const struct family *f = families.at; f < families.at + FAMILIES_MAX; f++) {
        char text[NAME_BYTES_MAX + 2];
        struct bytes rule = bytes_view(text, f->len + (f->differs_next ? 0 : 2));
        memcpy(text, f->name, f->len);
        memcpy(text + f->len, "*:", 2);
        if (f->requests == 0 || slot_is_ruled(rule)) continue;
        reply_array(r, 2);
        reply_bulk(r, rule);
        reply_i64(r, (int64_t)f->requests);
        count++;
    }
    (void)pthread_mutex_unlock(&families.lock);
    reply_later_done(r, later, count);
}
