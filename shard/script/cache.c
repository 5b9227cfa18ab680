/* The node's script cache, keyed by SHA-1. A shard looks here only for scripts that it has not
 * compiled yet, so it takes the mutex once per script.
 *
 * Scripts are accounted in holdings (groups with one owner). Each workspace has one for SCRIPT LOAD
 * and one for EVAL, and so do the clients outside workspaces. Only the last EVAL_SCRIPTS_MAX
 * scripts from EVAL are kept (as in Redis since 7.4), because some clients embed values in their
 * scripts. When the cache is full, the largest holding loses its oldest script, so a tenant cannot
 * push out the scripts of a smaller one. So does a holding that outgrows the share of its workspace's quota. Scripts loaded outside workspaces stay until SCRIPT
 * FLUSH. */
#include <pthread.h>

#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/script/script_priv.h"

#define BUCKETS 4096u
#define SHARE_PART 4u /* A holding gets this part of its workspace's limit for working memory. */
#define PROCESS_PART 32u
#define SEVERAL_TENANTS 1u /* The owner id of scripts that several tenants have added. */

struct holding {
    struct holding *next;
    struct holder by;
    struct source *oldest, *newest;
    uint32_t count;
    size_t bytes;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
/* The mutex guards the following variables. */
static struct source *buckets[BUCKETS];
static struct holding *holdings; /* The list of per-owner script groups. Empty ones are removed. */
static uint32_t count;
static size_t bytes, tenants_bytes;
static _Atomic uint64_t generation;

static size_t size_of(size_t len)
{
    return sizeof(struct source) + len;
}

void script__source_drop(struct source *s)
{
    if (atomic_fetch_sub_explicit(&s->refs, 1, memory_order_acq_rel) > 1) return;
    mem_free(MEM_SCRIPT, s, size_of(s->len));
}

static struct source *share(struct source *s)
{
    atomic_fetch_add_explicit(&s->refs, 1, memory_order_relaxed);
    return s;
}

static struct source **link_of(const char sha[static SHA1_TEXT])
{
    uint32_t h = 0;
    for (uint32_t i = 0; i < 8; i++)
        h = h << 4 ^ (uint32_t)(sha[i] & 31);
    struct source **link = &buckets[h % BUCKETS];
    while (*link != NULL && memcmp((*link)->sha, sha, SHA1_TEXT) != 0)
        link = &(*link)->next;
    return link;
}

/* ---- Each owner's share of the cache */

static bool is_permanent(struct holder by)
{
    return by.loads && by.tenant == 0;
}

static struct holding **holding_link(struct holder by)
{
    struct holding **link = &holdings;
    while (*link != NULL && ((*link)->by.tenant != by.tenant || (*link)->by.loads != by.loads))
        link = &(*link)->next;
    return link;
}

static void join(struct source *s, struct holder by)
{
    struct holding **link = holding_link(by);
    if (*link == NULL) *link = mem_zalloc(MEM_SCRIPT, sizeof **link);
    struct holding *h = s->holding = *link;
    h->by = by;
    s->older = h->newest;
    s->newer = NULL;
    *(h->newest == NULL ? &h->oldest : &h->newest->newer) = s;
    h->newest = s;
    h->count++;
    h->bytes += size_of(s->len);
    if (by.tenant != 0) tenants_bytes += size_of(s->len);
}

static void leave(struct source *s)
{
    struct holding *h = s->holding;
    *(s->older == NULL ? &h->oldest : &s->older->newer) = s->newer;
    *(s->newer == NULL ? &h->newest : &s->newer->older) = s->older;
    h->bytes -= size_of(s->len);
    if (h->by.tenant != 0) tenants_bytes -= size_of(s->len);
    if (--h->count > 0) return;
    *holding_link(h->by) = h->next;
    mem_free(MEM_SCRIPT, h, sizeof *h);
}

static void forget(struct source *s)
{
    struct source **link = link_of(s->sha);
    assert(*link == s);
    *link = s->next;
    count--;
    leave(s);
    bytes -= size_of(s->len);
    script__source_drop(s);
}

/* Returns the holding (one owner's scripts) that must give up a script to make space for a new one,
 * or NULL. A tenant takes space only from holdings that are larger than its own would be. */
static struct holding *who_yields(struct holder by, size_t size, bool among_tenants)
{
    struct holding *own = *holding_link(by), *largest = NULL;
    for (struct holding *h = holdings; h != NULL; h = h->next)
        if ((among_tenants ? h->by.tenant != 0 : !is_permanent(h->by)) &&
            (largest == NULL || h->bytes > largest->bytes))
            largest = h;
    if (by.tenant == 0 || largest == NULL) return largest;
    return largest->bytes > (own != NULL ? own->bytes : 0) + size ? largest : own;
}

size_t script__tenants_part(size_t most)
{
    uint64_t part = memory_budget.process_bytes / PROCESS_PART,
             least = ACCOUNT_LIMIT_MIN_BYTES / SHARE_PART;
    if (part == 0 || part > most) return most;
    return part > least ? part : least;
}

size_t script__cache_share(struct holder by)
{
    if (by.tenant == 0) return SCRIPTS_BYTES_MAX;
    uint64_t quota = account_quota(by.tenant), most = script__tenants_part(SCRIPTS_BYTES_MAX);
    if (quota == 0 || quota / SHARE_PART > most) return most;
    return (quota > ACCOUNT_LIMIT_MIN_BYTES ? quota : ACCOUNT_LIMIT_MIN_BYTES) / SHARE_PART;
}

static bool make_room(struct holder by, size_t size)
{
    struct holding *own = *holding_link(by);
    size_t share = script__cache_share(by);
    if (size > share) return false;
    if (own != NULL && !by.loads && own->count >= EVAL_SCRIPTS_MAX) forget(own->oldest);
    while (by.tenant != 0 && (own = *holding_link(by)) != NULL && own->bytes + size > share)
        forget(own->oldest);
    size_t most = script__tenants_part(SCRIPTS_BYTES_MAX);
    for (struct holding *h; by.tenant != 0 && tenants_bytes + size > most; forget(h->oldest))
        if ((h = who_yields(by, size, true)) == NULL) return false;
    for (struct holding *h; bytes + size > SCRIPTS_BYTES_MAX; forget(h->oldest))
        if ((h = who_yields(by, size, false)) == NULL) return false;
    return true;
}

/* Records another owner of a script. A shared script must not be dropped along with one owner's
 * scripts. */
static void add_holder(struct source *s, struct holder by)
{
    struct holder was = s->holding->by;
    if (is_permanent(was)) return;
    if (!is_permanent(by) && by.tenant != was.tenant) by.tenant = SEVERAL_TENANTS;
    by.loads |= was.loads;
    if (by.tenant == was.tenant && by.loads == was.loads) return;
    leave(s);
    join(s, by);
}

/* ---- The interface of the cache. */

struct source *script__cache_find(const char sha[static SHA1_TEXT])
{
    pthread_mutex_lock(&lock);
    struct source *s = *link_of(sha);
    if (s != NULL) share(s);
    pthread_mutex_unlock(&lock);
    return s;
}

static struct source *add(const struct source *like, struct bytes text, struct holder by)
{
    size_t size = size_of(text.len);
    if (!make_room(by, size)) return NULL;
    struct source *s = mem_try_alloc(MEM_SCRIPT, size);
    if (s == NULL) return NULL;
    *s = (struct source){.refs = 1, .flags = like->flags, .skip = like->skip, .len = text.len};
    s->is_of_tenant = by.tenant != 0;
    memcpy(s->sha, like->sha, SHA1_TEXT);
    if (text.len > 0) memcpy(s->text, text.data, text.len);
    *link_of(s->sha) = s; /* The source goes at the end of its bucket. */
    join(s, by);
    bytes += size;
    count++;
    return s;
}

struct source *script__cache_add(const struct source *like, struct bytes text, struct holder by)
{
    pthread_mutex_lock(&lock);
    struct source *s = *link_of(like->sha);
    if (s == NULL)
        s = add(like, text, by);
    else
        add_holder(s, by);
    if (s != NULL) share(s);
    pthread_mutex_unlock(&lock);
    return s;
}

uint64_t script__cache_generation(void)
{
    return atomic_load_explicit(&generation, memory_order_acquire);
}

void script__cache_flush(void)
{
    pthread_mutex_lock(&lock);
    while (holdings != NULL)
        forget(holdings->oldest);
    atomic_fetch_add_explicit(&generation, 1, memory_order_release);
    pthread_mutex_unlock(&lock);
}

uint32_t script__cache_count(void)
{
    pthread_mutex_lock(&lock);
    uint32_t n = count;
    pthread_mutex_unlock(&lock);
    return n;
}

void script_flush(void)
{
    script__cache_flush();
}
