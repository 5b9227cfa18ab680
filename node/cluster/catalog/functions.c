/* node/cluster/catalog/functions.c: the planners of FUNCTION LOAD, DELETE, FLUSH and RESTORE, on worker
 * 0. A library is compiled once here to learn the names of its functions. They are stored with
 * it, so later plans find name clashes without compiling the other libraries. */
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/rdb/rdb.h"
#include "shard/script/library.h"

struct def *functions__def_of(const struct library *l)
{
    size_t bytes = (2 + l->count) * sizeof(struct bytes);
    struct bytes *words = mem_alloc(MEM_CLUSTER, bytes);
    words[0] = buf_bytes(&l->name);
    words[1] = buf_bytes(&l->text);
    for (uint32_t i = 0; i < l->count; i++)
        words[2 + i] = buf_bytes(&l->functions[i]->name);
    struct def *d = def_new(def_key(DEF_LIBRARY, words[0]), words, 2 + l->count);
    mem_free(MEM_CLUSTER, words, bytes);
    return d;
}

static const struct bytes *common_function(const struct def *a, const struct def *b)
{
    for (uint32_t i = 2; i < a->count; i++)
        for (uint32_t k = 2; k < b->count; k++)
            if (a->words[i].len == b->words[k].len && bytes_equal_nocase(a->words[i], b->words[k]))
                return &a->words[i];
    return NULL;
}

/* Returns a function name that `library` shares with another library of `list`, or NULL.
 * Libraries that are in `replaced`, which may be NULL, are ignored. */
static const struct bytes *clash(const struct defs *list, const struct defs *replaced,
                                 const struct def *library)
{
    EACH_DEF(other, defs_of(list, DEF_LIBRARY))
    {
        const struct bytes *name = common_function(library, other);
        if (name != NULL && !bytes_equal(other->words[0], library->words[0]) &&
            (replaced == NULL || defs_find(replaced, other->key) == NULL))
            return name;
    }
    return NULL;
}

const struct bytes *functions__clash(const struct defs *list, const struct def *library)
{
    return clash(list, NULL, library);
}

static void add_library(void *list, const struct library *l)
{
    defs_add(list, functions__def_of(l));
}

/* A flush keeps the libraries of GRAPH.UDF. */
static bool is_flushed(const struct def *library, enum library_policy policy)
{
    return policy == LIBRARY_FLUSH && !rdb_library_is_javascript(library->words[1]);
}

/* Checks that the library may be stored. On false it has replied with an error. */
static bool may_put(struct plan *p, const struct defs *new, const struct def *library,
                    enum library_policy policy)
{
    const struct def *old = defs_find(p->base, library->key);
    const struct bytes *name = clash(new, NULL, library);
    if (name == NULL && policy != LIBRARY_FLUSH) name = clash(p->base, new, library);
    if (policy != LIBRARY_REPLACE && old != NULL && !is_flushed(old, policy) &&
        !(def_same(old, library) && plan__excuses(p, old)))
        reply_errorf(p->reply,
                     bytes_is(p->argv[1], "load") ? "ERR Library '%.*s' already exists"
                                                  : "ERR Library %.*s already exists",
                     (int)old->words[0].len, (const char *)old->words[0].data);
    else if (name != NULL)
        reply_errorf(p->reply, "ERR Function %.*s already exists", (int)name->len,
                     (const char *)name->data);
    return !p->reply->errored;
}

static void put_all(struct plan *p, const struct defs *new, enum library_policy policy)
{
    uint64_t bytes = new->bytes;
    EACH_DEF(old, defs_of(p->base, DEF_LIBRARY))
    {
        if (defs_find(new, old->key) != NULL) continue;
        if (is_flushed(old, policy))
            plan__drop(p, old);
        else
            bytes += old->value.len;
    }
    EACH_DEF(library, defs_of(new, DEF_LIBRARY))
    {
        if (!may_put(p, new, library, policy)) return;
        plan__put(p, DEF_LIBRARY, library->words, library->count);
    }
    if (bytes > SCRIPTS_BYTES_MAX)
        reply_error(
            p->reply,
            "OOM the libraries of this node take all the memory that is set aside for them");
}

/* Plans storing the command's libraries and returns them, or NULL after an error. The caller
 * releases the list. */
static struct defs *plan_libraries(struct plan *p)
{
    struct defs *new = defs_new();
    enum library_policy policy;
    const struct call call = {.argv = p->argv, .argc = p->argc, .reply = p->reply};
    if (script_read_libraries(p->shard, &call, &policy, add_library, new)) {
        defs_seal(new);
        put_all(p, new, policy);
    }
    if (!p->reply->errored) return new;
    defs_release(new);
    return NULL;
}

void functions__load(struct plan *p)
{
    struct defs *new = plan_libraries(p);
    if (new != NULL) reply_bulk(p->reply, new->at[0]->words[0]);
    defs_release(new);
}

void functions__restore(struct plan *p)
{
    struct defs *new = plan_libraries(p);
    if (new != NULL) reply_ok(p->reply);
    defs_release(new);
}

void functions__flush(struct plan *p)
{
    functions__restore(p); /* FLUSH is parsed as a RESTORE without libraries. */
}

void functions__delete(struct plan *p)
{
    struct def_key key = def_key(DEF_LIBRARY, p->argv[2]);
    const struct def *library = defs_find(p->base, key);
    if (library != NULL) plan__drop(p, library);
    if (library != NULL || plan__excuses(p, plan__tombstone(p, key)))
        reply_ok(p->reply);
    else
        reply_error(p->reply, "ERR Library not found");
}
