#include "shard/script/library.h"

#include <ctype.h>
#include <pthread.h>

#include "shard/base/assert.h"
#include "shard/base/hash.h"
#include "shard/base/limits.h"
#include "shard/base/num.h"
#include "shard/resp/fields.h"

#define BUCKETS 4096u
#define FUNCTIONS_MAX 4096u /* the most functions in one library */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
/* The mutex guards the following variables. */
static struct library **all; /* sorted by name */
static uint32_t all_count, all_cap;
static size_t text_bytes;
static struct library_function *buckets[BUCKETS];
static _Atomic uint64_t version = 1;

/* ---- One library. */

struct library *library_new(struct bytes name, struct bytes text, size_t skip)
{
    struct library *l = mem_zalloc(MEM_SCRIPT, sizeof *l);
    l->refs = 1;
    l->skip = skip;
    buf_init(&l->name, MEM_SCRIPT);
    buf_init(&l->text, MEM_SCRIPT);
    buf_add_bytes(&l->name, name);
    buf_add_bytes(&l->text, text);
    return l;
}

void library_drop(struct library *l)
{
    if (atomic_fetch_sub_explicit(&l->refs, 1, memory_order_acq_rel) > 1) return;
    for (uint32_t i = 0; i < l->count; i++) {
        struct library_function *f = l->functions[i];
        buf_free(&f->name);
        buf_free(&f->description);
        mem_free(MEM_SCRIPT, f, sizeof *f);
    }
    mem_free(MEM_SCRIPT, l->functions, l->cap * sizeof *l->functions);
    buf_free(&l->name);
    buf_free(&l->text);
    mem_free(MEM_SCRIPT, l, sizeof *l);
}

uint64_t library_hash(struct bytes function)
{
    uint64_t h = 0;
    for (size_t i = 0; i < function.len; i++)
        h = (h ^ (uint64_t)tolower(function.data[i])) * 0x100000001B3u;
    return h ^ h >> 32;
}

const char *library_add(struct library *l, struct bytes name, const struct bytes *description,
                        uint32_t flags)
{
    uint64_t hash = library_hash(name);
    if (l->count == FUNCTIONS_MAX) return "a library has at most 4096 functions";
    for (uint32_t i = 0; i < l->count; i++)
        if (l->functions[i]->hash == hash &&
            bytes_equal_nocase(buf_bytes(&l->functions[i]->name), name))
            return "Function already exists in the library";
    if (l->count == l->cap) {
        uint32_t more = l->cap == 0 ? 4 : 2 * l->cap;
        l->functions = mem_resize(MEM_SCRIPT, l->functions, l->cap * sizeof *l->functions,
                                  more * sizeof *l->functions);
        l->cap = more;
    }
    struct library_function *f = mem_zalloc(MEM_SCRIPT, sizeof *f);
    *f = (struct library_function){
        .hash = hash, .library = l, .flags = flags, .described = description != NULL};
    buf_init(&f->name, MEM_SCRIPT);
    buf_init(&f->description, MEM_SCRIPT);
    buf_add_bytes(&f->name, name);
    if (description != NULL) buf_add_bytes(&f->description, *description);
    l->functions[l->count++] = f;
    return NULL;
}

bool library_is_name(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        bool letter = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
        if (!letter && !(c >= '0' && c <= '9') && c != '_') return false;
    }
    return text.len > 0;
}

/* Removes "name=value" and the space after it from the start of the line. */
static bool take_field(struct bytes *line, const char *name, struct bytes *value_out)
{
    struct bytes word = fields_cut(line, ' ');
    bool fits = bytes_is(fields_cut(&word, '='), name);
    *value_out = word;
    return fits;
}

static const char *add_declared(struct library *l)
{
    struct buf full = {.tag = MEM_SCRIPT};
    const char *error = NULL;
    for (struct bytes rest = l->declared; error == NULL && rest.len > 0;) {
        full.len = 0;
        buf_add_bytes(&full, buf_bytes(&l->name));
        buf_add_byte(&full, '.');
        buf_add_bytes(&full, fields_cut(&rest, ','));
        error = library_add(l, buf_bytes(&full), NULL, 0);
    }
    buf_free(&full);
    return error;
}

struct library *library_of_javascript(struct bytes text, struct buf *why)
{
    const uint8_t *end = memchr(text.data, '\n', text.len);
    size_t skip = end != NULL ? (size_t)(end - text.data) : 0;
    struct bytes line = bytes_view(text.data, skip), name, order, declared;
    uint64_t place;
    (void)fields_cut(&line, ' ');
    if (!take_field(&line, "name", &name) || !library_is_name(name) ||
        !take_field(&line, "order", &order) || !num_parse_u64(order, &place) ||
        !take_field(&line, "functions", &declared) || line.len > 0) {
        buf_addf(why, "ERR Invalid library metadata: load JavaScript with GRAPH.UDF LOAD");
        return NULL;
    }
    struct library *l = library_new(name, text, skip);
    l->is_javascript = true;
    l->order = place;
    if (declared.len > 0)
        l->declared = bytes_view(l->text.data + (declared.data - text.data), declared.len);
    const char *error = add_declared(l);
    if (error == NULL) return l;
    buf_addf(why, "ERR %s", error);
    library_drop(l);
    return NULL;
}

/* ---- Helpers that need the mutex held */

/* Returns the index at which `name` is, or would be inserted, in the sorted array of libraries. */
static uint32_t place_of(struct bytes name, bool *found_out)
{
    uint32_t low = 0, high = all_count;
    *found_out = false;
    while (low < high && !*found_out) {
        uint32_t middle = (low + high) / 2;
        int order = bytes_compare(buf_bytes(&all[middle]->name), name);
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
        *found_out = order == 0;
    }
    return high;
}

static struct library_function *find(uint64_t hash, struct bytes name)
{
    struct library_function *f = buckets[hash % BUCKETS];
    while (f != NULL && (f->hash != hash || !bytes_equal_nocase(buf_bytes(&f->name), name)))
        f = f->next;
    return f;
}

/* Removes a library from the registry, and passes the registry's reference to the caller. */
static struct library *take_out(uint32_t at)
{
    struct library *l = all[at];
    all_count--;
    memmove(&all[at], &all[at + 1], (all_count - at) * sizeof *all);
    for (uint32_t i = 0; i < l->count; i++) {
        struct library_function **link = &buckets[l->functions[i]->hash % BUCKETS];
        while (*link != l->functions[i])
            link = &(*link)->next;
        *link = (*link)->next;
    }
    text_bytes -= l->text.len;
    return l;
}

static void put_in(struct library *l)
{
    bool found;
    uint32_t at = place_of(buf_bytes(&l->name), &found);
    assert(!found);
    if (all_count == all_cap) {
        uint32_t more = all_cap == 0 ? 16 : 2 * all_cap;
        all = mem_resize(MEM_SCRIPT, all, all_cap * sizeof *all, more * sizeof *all);
        all_cap = more;
    }
    memmove(&all[at + 1], &all[at], (all_count - at) * sizeof *all);
    all[at] = l;
    all_count++;
    for (uint32_t i = 0; i < l->count; i++) {
        struct library_function *f = l->functions[i];
        f->next = buckets[f->hash % BUCKETS];
        buckets[f->hash % BUCKETS] = f;
    }
    text_bytes += l->text.len;
}

static bool fits(const struct library *l, struct buf *why)
{
    bool found;
    (void)place_of(buf_bytes(&l->name), &found);
    if (found) {
        buf_addf(why, "ERR Library %.*s already exists", (int)l->name.len, (char *)l->name.data);
        return false;
    }
    for (uint32_t i = 0; i < l->count; i++) {
        const struct library_function *f = l->functions[i];
        if (find(f->hash, buf_bytes(&f->name)) == NULL) continue;
        buf_addf(why, "ERR Function %.*s already exists", (int)f->name.len, (char *)f->name.data);
        return false;
    }
    if (text_bytes + l->text.len <= SCRIPTS_BYTES_MAX) return true;
    buf_addf(why, "OOM the libraries of this node take all the memory that is set aside for them");
    return false;
}

/* Removes the libraries that the new ones replace: those with the same names, or every Lua
 * library. */
static uint32_t take_out_old(struct library *const *new, uint32_t count, enum library_policy policy,
                             struct library **old)
{
    uint32_t n = 0;
    for (uint32_t at = all_count; policy == LIBRARY_FLUSH && at > 0; at--)
        if (!all[at - 1]->is_javascript) old[n++] = take_out(at - 1);
    for (uint32_t i = 0; policy == LIBRARY_REPLACE && i < count; i++) {
        bool found;
        uint32_t at = place_of(buf_bytes(&new[i]->name), &found);
        if (found) old[n++] = take_out(at);
    }
    return n;
}

/* ---- The interface of the registry */

static void changed(void)
{
    atomic_fetch_add_explicit(&version, 1, memory_order_release);
}

bool libraries_put(struct library *const *new, uint32_t count, enum library_policy policy,
                   struct buf *why)
{
    (void)pthread_mutex_lock(&lock);
    size_t room = (all_count + count) * sizeof(struct library *);
    struct library **old = mem_alloc(MEM_SCRIPT, room + 1);
    uint32_t taken = take_out_old(new, count, policy, old), put = 0;
    while (put < count && fits(new[put], why))
        put_in(new[put++]);
    bool ok = put == count;
    bool found;
    while (!ok && put > 0)
        (void)take_out(place_of(buf_bytes(&new[--put]->name), &found));
    for (uint32_t i = 0; i < taken; i++)
        if (ok)
            library_drop(old[i]);
        else
            put_in(old[i]);
    mem_free(MEM_SCRIPT, old, room + 1);
    if (ok) changed();
    (void)pthread_mutex_unlock(&lock);
    return ok;
}

bool libraries_have(struct bytes name)
{
    bool found;
    (void)pthread_mutex_lock(&lock);
    (void)place_of(name, &found);
    (void)pthread_mutex_unlock(&lock);
    return found;
}

bool libraries_have_javascript(struct bytes name)
{
    bool found;
    (void)pthread_mutex_lock(&lock);
    uint32_t at = place_of(name, &found);
    found = found && all[at]->is_javascript;
    (void)pthread_mutex_unlock(&lock);
    return found;
}

bool libraries_remove(struct bytes name)
{
    bool found;
    (void)pthread_mutex_lock(&lock);
    uint32_t at = place_of(name, &found);
    if (found) {
        library_drop(take_out(at));
        changed();
    }
    (void)pthread_mutex_unlock(&lock);
    return found;
}

void libraries_flush(void)
{
    (void)pthread_mutex_lock(&lock);
    while (all_count > 0)
        library_drop(take_out(all_count - 1));
    mem_free(MEM_SCRIPT, all, all_cap * sizeof *all);
    all = NULL;
    all_cap = 0;
    changed();
    (void)pthread_mutex_unlock(&lock);
}

struct library *libraries_find(struct bytes function)
{
    uint64_t hash = library_hash(function);
    (void)pthread_mutex_lock(&lock);
    const struct library_function *f = find(hash, function);
    if (f != NULL) atomic_fetch_add_explicit(&f->library->refs, 1, memory_order_relaxed);
    (void)pthread_mutex_unlock(&lock);
    return f != NULL ? f->library : NULL;
}

void libraries_each(void (*each)(void *ctx, const struct library *l), void *ctx)
{
    (void)pthread_mutex_lock(&lock);
    for (uint32_t i = 0; i < all_count; i++)
        each(ctx, all[i]);
    (void)pthread_mutex_unlock(&lock);
}

void libraries_names(bool of_javascript, struct buf *out)
{
    (void)pthread_mutex_lock(&lock);
    for (uint32_t i = 0; i < all_count; i++) {
        if (all[i]->is_javascript != of_javascript) continue;
        buf_add_bytes(out, buf_bytes(&all[i]->name));
        buf_add_byte(out, ' ');
    }
    (void)pthread_mutex_unlock(&lock);
}

uint64_t libraries_version(void)
{
    return atomic_load_explicit(&version, memory_order_acquire);
}

void libraries_counts(uint32_t *libraries_out, uint32_t *functions_out)
{
    (void)pthread_mutex_lock(&lock);
    *libraries_out = *functions_out = 0;
    for (uint32_t i = 0; i < all_count; i++) {
        if (all[i]->is_javascript) continue;
        ++*libraries_out;
        *functions_out += all[i]->count;
    }
    (void)pthread_mutex_unlock(&lock);
}
