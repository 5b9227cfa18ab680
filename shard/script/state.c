/* A shard's Lua state: its memory, which is counted and limited, and its compiled functions.
 * Anything that may raise a Lua error, including lack of memory, runs inside lua_pcall, so the
 * state is never left inconsistent. */
#include "shard/base/hash.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/script/script_priv.h"

#define CHUNK_NAME "@user_script"
/* An allocation of this size counts toward the time limit, because filling it takes longer than one
 * Lua instruction should. */
#define LARGE_BYTES 4096u
#define SPARE_STEP ((size_t)16)
#define HANDED_OUT_FACTOR 8u /* Short elements take so many times their reply as Lua values. */
#define SPARE_BYTES_MAX (16u << 10)
/* What the compiled scripts of all workspaces may take on a node, and at least on each shard. */
#define TENANTS_BYTES_MAX (16u << 20)
#define TENANTS_SHARD_BYTES_MIN (1u << 20)

size_t script__bytes_max = SCRIPT_STATE_BYTES_MAX;

/* ---- Memory */

/* A pop was given room for its Lua values and for the script's reply (exec/reply_room.h). The data
 * that it removed may have been all that the node had. */
static bool fits_handed_out(const struct script *s, size_t bytes, size_t more)
{
    return bytes / HANDED_OUT_FACTOR <= s->run->handed_out && headroom_has(more);
}

static bool leaves_room(const struct script *s, size_t more)
{
    return s->memory.tenant == 0 || headroom_has(more + headroom_reserve() / 4);
}

/* Aborting a script that has written would lose the data that it has removed. So such a script may
 * exceed the work budget, as long as its size is in proportion to the data set. */
bool script__fits_budget(struct script *s, size_t more)
{
    size_t bytes = s->bytes + more;
    if (s->run == NULL || bytes <= s->bytes_before ||
        work_memory_resize(&s->memory, bytes - s->bytes_before))
        return true;
    uint64_t before = account_enter(s->memory.tenant);
    bool fits =
        s->run->wrote && (fits_handed_out(s, bytes, more) ||
                          (leaves_room(s, more) && budget_takes_reply(bytes / 4, 4 * more)));
    (void)account_enter(before);
    if (fits) {
        s->bytes_before = bytes > s->memory.held ? bytes - s->memory.held : 0;
        return true;
    }
    s->run->over_budget = true;
    return false;
}

/* ---- Spare blocks. Each run of a script makes a few small tables and strings, and the collector
 * frees as many. Reusing those blocks is cheaper than the allocator and its accounting. */

static size_t block_bytes(size_t bytes)
{
    return bytes <= SPARE_STEP * SPARE_SIZES ? (bytes + SPARE_STEP - 1) & ~(SPARE_STEP - 1) : bytes;
}

static void *take_block(struct script *s, size_t bytes)
{
    void **list = bytes <= SPARE_STEP * SPARE_SIZES ? &s->spares[bytes / SPARE_STEP - 1] : NULL;
    if (list == NULL || *list == NULL) return mem_try_alloc(MEM_SCRIPT, bytes);
    void *p = *list;
    memcpy(list, p, sizeof *list);
    s->spare_bytes -= bytes;
    return p;
}

static void give_block(struct script *s, void *p, size_t bytes)
{
    if (p == NULL || bytes > SPARE_STEP * SPARE_SIZES || s->spare_bytes >= SPARE_BYTES_MAX) {
        mem_free(MEM_SCRIPT, p, bytes);
        return;
    }
    void **list = &s->spares[bytes / SPARE_STEP - 1];
    memcpy(p, list, sizeof *list);
    *list = p;
    s->spare_bytes += bytes;
}

static void free_spares(struct script *s)
{
    for (size_t i = 0; i < SPARE_SIZES; i++)
        while (s->spares[i] != NULL)
            mem_free(MEM_SCRIPT, take_block(s, (i + 1) * SPARE_STEP), (i + 1) * SPARE_STEP);
}

/* Lua asks twice for a block, with a full collection in between. If its table of strings cannot grow,
 * it goes on and does that for each new string. So then the next string fails. */
#define TRIES 2u

static bool must_fail(struct script *s)
{
    if (s->run == NULL || likely(s->run->refusals < 2 * TRIES)) return false;
    if (++s->run->refusals == 3 * TRIES) s->run->refusals = 0;
    return true;
}

static COLD void *refuse(struct script *s, const void *block)
{
    if (s->run == NULL) return NULL;
    s->run->refusals = block != NULL && block == s->run->refused ? s->run->refusals + 1 : 1;
    s->run->refused = block;
    return NULL;
}

static void *allocate(void *ctx, void *p, size_t old, size_t wanted)
{
    struct script *s = ctx;
    if (p == NULL) old = 0; /* For a new object, Lua passes its type in `old`. */
    old = block_bytes(old);
    wanted = block_bytes(wanted);
    if (wanted == 0) {
        give_block(s, p, old);
        s->bytes -= old;
        return NULL;
    }
    void *to;
    if (wanted <= old) {
        to = mem_resize(MEM_SCRIPT, p, old, wanted); /* Lua assumes that shrinking never fails. */
    } else {
        if (must_fail(s)) return NULL;
        if (s->bytes + (wanted - old) > script__bytes_max || !script__fits_budget(s, wanted - old))
            return refuse(s, p);
        to = p == NULL ? take_block(s, wanted) : mem_try_resize(MEM_SCRIPT, p, old, wanted);
        if (to == NULL) return refuse(s, p);
        if (p != NULL && s->run != NULL && p == s->run->refused) s->run->refusals = 0;
    }
    s->bytes += wanted - old; /* Unsigned wraparound makes this correct when the block shrinks. */
    if (wanted >= LARGE_BYTES) script__count_large(s, wanted);
    return to;
}

struct buf *script__text(lua_State *l)
{
    struct buf *b = &script__of(l)->text;
    b->len = 0;
    return b;
}

void *script__grow(lua_State *l, struct buf *b, size_t more)
{
    if (more > script__bytes_max - b->len || !script__fits_budget(script__of(l), b->len + more) ||
        !buf_try_room(b, more))
        luaL_error(l, "not enough memory");
    script__work(l, more / 8);
    return b->data + b->len;
}

static int panic(lua_State *l)
{
    log_warning("script", "an error of Lua outside of lua_pcall: %s{error}", lua_tostring(l, -1));
    assert(false);
    return 0;
}

/* ---- Creating and closing a state. */

static int open_protected(lua_State *l)
{
    script__sandbox(l);
    return 0;
}

static struct script *state_new(struct shard *sh)
{
    struct script *s = mem_try_zalloc(MEM_SCRIPT, sizeof *s);
    if (s == NULL) return NULL;
    s->shard = sh;
    s->generation = script__cache_generation();
    script__seed_random(s, (int32_t)(uint32_t)rng_next(&sh->rng));
    buf_init(&s->inner, MEM_SCRIPT);
    buf_init(&s->text, MEM_SCRIPT);
    s->lua = s->running = lua_newstate(allocate, s);
    if (s->lua == NULL) {
        free_spares(s);
        mem_free(MEM_SCRIPT, s, sizeof *s);
        return NULL;
    }
    lua_atpanic(s->lua, panic);
    memcpy(lua_getextraspace(s->lua), &s, sizeof s);
    lua_pushcfunction(s->lua, open_protected);
    int rc = lua_pcall(s->lua, 0, 0, 0);
    sh->script = s;
    s->bytes_kept = s->operator_bytes = s->bytes;
    if (rc == LUA_OK) return s;
    if (rc != LUA_ERRMEM)
        log_warning("script", "no Lua state could be made: %s{error}", lua_tostring(s->lua, -1));
    script_close(sh);
    return NULL;
}

/* Forgets the functions whose tenant_bytes are `least` or more. With 0, that is all. */
static void forget_functions(struct script *s, size_t least)
{
    memset(s->by_text, 0, sizeof s->by_text);
    for (uint32_t i = 0; i < FUNCTION_BUCKETS; i++)
        for (struct function **link = &s->by_sha[i], *f; (f = *link) != NULL;) {
            if (f->tenant_bytes < least) {
                f->by_text = s->by_text[f->text_hash % FUNCTION_BUCKETS];
                s->by_text[f->text_hash % FUNCTION_BUCKETS] = f;
                link = &f->by_sha;
                continue;
            }
            *link = f->by_sha;
            s->functions--;
            s->tenant_bytes -= f->tenant_bytes;
            s->operator_bytes -=
                f->operator_bytes < s->operator_bytes ? f->operator_bytes : s->operator_bytes;
            luaL_unref(s->lua, LUA_REGISTRYINDEX, f->ref);
            script__source_drop(f->source);
            mem_free(MEM_SCRIPT, f, sizeof *f);
        }
}

void script__trim(struct script *s)
{
    if (likely(s->tenant_bytes <= TENANTS_SHARD_BYTES_MIN)) return;
    size_t most = script__tenants_part(TENANTS_BYTES_MAX) /
                  (s->shard->origin != NULL ? s->shard->origin : s->shard)->count;
    if (s->tenant_bytes <= most) return;
    for (size_t least = most; s->tenant_bytes > most / 2; least = (least + 1) / 2)
        forget_functions(s, least);
    script__collect_now(s);
}

size_t script_state_bytes(const struct shard *sh)
{
    const struct script *s = sh->script;
    return s != NULL ? s->bytes + s->spare_bytes + s->inner.cap + s->text.cap : 0;
}

void script_close(struct shard *sh)
{
    struct script *s = sh->script;
    if (s == NULL) return;
    sh->script = NULL;
    forget_functions(s, 0);
    script__forget_callables(s, false);
    lua_close(s->lua);
    assert(s->bytes == 0);
    free_spares(s);
    buf_free(&s->inner);
    buf_free(&s->text);
    mem_free(MEM_SCRIPT, s, sizeof *s);
}

static struct script *state_of(struct shard *sh)
{
    struct script *s = sh->script;
    if (likely(s != NULL && s->generation == script__cache_generation())) return s;
    script_close(sh);
    return state_new(sh);
}

/* A TXN's sandbox shard uses the Lua state of its real shard. */
struct script *script__state(struct shard *sh)
{
    struct script *s = state_of(sh->origin != NULL ? sh->origin : sh);
    if (s != NULL) s->shard = sh;
    return s;
}

/* ---- Compiled functions */

int script__load(lua_State *l, struct bytes text, const char *name)
{
    struct buf room;
    buf_init(&room, MEM_SCRIPT);
    text = script__translate(text, &room);
    /* Accept only source text, because bytecode could escape the sandbox. */
    int rc = luaL_loadbufferx(l, (const char *)text.data, text.len, name, "t");
    buf_free(&room);
    return rc;
}

static uint32_t sha_bucket(const char sha[static SHA1_TEXT])
{
    uint32_t h = 0;
    for (uint32_t i = 0; i < 4; i++)
        h = h << 4 ^ (uint32_t)((sha[i] & 15) + (sha[i] >> 6) * 9);
    return h % FUNCTION_BUCKETS;
}

/* The input and output of compile(). */
struct compile {
    struct bytes text;
    uint64_t tenant; /* The workspace whose work budget applies, or 0. */
    int ref;         /* The registry reference of the function. */
    size_t bytes;    /* What compiling it has allocated. */
};

static int compile_protected(lua_State *l)
{
    struct compile *c = lua_touserdata(l, 1);
    if (script__load(l, c->text, CHUNK_NAME) != LUA_OK) return lua_error(l);
    c->ref = luaL_ref(l, LUA_REGISTRYINDEX);
    return 0;
}

/* The collector rests meanwhile, so that the state's growth is that of the function. */
static bool compile(struct script *s, struct compile *c, struct reply *reply)
{
    struct run r = {.limit_ns = 0};
    script__trim(s);
    size_t before = s->bytes_before = s->bytes;
    s->memory = (struct work_memory){.tenant = c->tenant};
    if (account_quota(c->tenant) != 0) s->run = &r;
    lua_gc(s->lua, LUA_GCSTOP);
    lua_pushcfunction(s->lua, compile_protected);
    lua_pushlightuserdata(s->lua, c);
    int rc = lua_pcall(s->lua, 1, 0, 0);
    lua_gc(s->lua, LUA_GCRESTART);
    s->run = NULL;
    work_memory_release(&s->memory);
    c->bytes = s->bytes > before ? s->bytes - before : 0;
    if (rc == LUA_ERRMEM)
        reply_error(reply, r.over_budget ? ERR_BUDGET : NOT_ENOUGH_MEMORY);
    else if (rc != LUA_OK)
        reply_errorf(reply, "ERR Error compiling script (new function): %s",
                     lua_tostring(s->lua, -1));
    lua_settop(s->lua, 0);
    if (rc != LUA_OK) script__collect(s);
    return rc == LUA_OK;
}

/* Creates a compiled script's entry, which takes over the reference to `source` and the registry
 * reference of `c`. */
static const struct function *function_new(struct script *s, struct source *source,
                                           const struct compile *c)
{
    if (s->functions >= SCRIPT_FUNCTIONS_MAX) forget_functions(s, 0);
    struct function *f = mem_alloc(MEM_SCRIPT, sizeof *f);
    uint64_t hash = hash_bytes(bytes_view(source->text, source->len));
    struct function **by_sha = &s->by_sha[sha_bucket(source->sha)];
    struct function **by_text = &s->by_text[hash % FUNCTION_BUCKETS];
    *f = (struct function){
        .by_sha = *by_sha, .by_text = *by_text, .source = source, .text_hash = hash, .ref = c->ref};
    if (source->is_of_tenant)
        f->tenant_bytes = source->len + c->bytes;
    else
        f->operator_bytes = c->bytes;
    s->operator_bytes += f->operator_bytes;
    s->tenant_bytes += f->tenant_bytes;
    *by_sha = f;
    *by_text = f;
    s->functions++;
    return f;
}

static const struct function *find_text(struct script *s, struct bytes text)
{
    uint64_t hash = hash_bytes(text);
    struct function *f = s->by_text[hash % FUNCTION_BUCKETS];
    for (; f != NULL; f = f->by_text)
        if (f->text_hash == hash && bytes_equal(bytes_view(f->source->text, f->source->len), text))
            return f;
    return NULL;
}

static const struct function *find_sha(struct script *s, const char sha[static SHA1_TEXT])
{
    struct function *f = s->by_sha[sha_bucket(sha)];
    while (f != NULL && memcmp(f->source->sha, sha, SHA1_TEXT) != 0)
        f = f->by_sha;
    return f;
}

static bool read_shebang(struct bytes text, struct source *like, struct reply *reply)
{
    struct buf why;
    buf_init(&why, MEM_SCRIPT);
    bool ok = script__shebang(text, &like->flags, &like->skip, &why);
    if (!ok) reply_errorf(reply, "%.*s", (int)why.len, (const char *)why.data);
    buf_free(&why);
    return ok;
}

const struct function *script__function_of_text(struct script *s, struct bytes text,
                                                struct holder by, struct reply *reply)
{
    const struct function *f = find_text(s, text);
    if (likely(f != NULL && !by.loads)) return f;
    struct source like = {.refs = 0};
    struct compile c = {.tenant = by.tenant, .ref = LUA_NOREF};
    if (f == NULL) {
        if (by.tenant != 0 && sizeof like + text.len > script__cache_share(by)) {
            reply_error(reply, "OOM the script is too large for this workspace. Pass its data as "
                               "arguments, or have the quota raised with WS QUOTA id BYTES n");
            return NULL;
        }
        if (!read_shebang(text, &like, reply)) return NULL;
        c.text = bytes_view(text.data + like.skip, text.len - like.skip);
        if (!compile(s, &c, reply)) return NULL;
        if (script__is_confined(c.text)) like.flags |= SCRIPT_CONFINED;
        sha1_text(text, like.sha);
    } else {
        like.flags = f->source->flags;
        like.skip = f->source->skip;
        memcpy(like.sha, f->source->sha, SHA1_TEXT);
    }
    struct source *source = script__cache_add(&like, text, by);
    if (source == NULL) {
        luaL_unref(s->lua, LUA_REGISTRYINDEX, c.ref);
        reply_error(reply, "OOM the scripts of this node take all the memory that is set aside for "
                           "them; SCRIPT FLUSH gives it back");
        return NULL;
    }
    if (f == NULL) return function_new(s, source, &c);
    script__source_drop(source);
    return f;
}

bool script__sha_of(struct bytes text, char out[static SHA1_TEXT])
{
    if (text.len != SHA1_TEXT) return false;
    for (uint32_t i = 0; i < SHA1_TEXT; i++) {
        char ch = (char)text.data[i];
        out[i] = (char)(ch >= 'A' && ch <= 'Z' ? ch + 32 : ch);
    }
    return true;
}

const struct function *script__function_of_sha(struct script *s, struct bytes sha,
                                               struct reply *reply)
{
    char lower[SHA1_TEXT];
    if (!script__sha_of(sha, lower)) return NULL;
    const struct function *f = find_sha(s, lower);
    if (likely(f != NULL)) return f;
    struct source *source = script__cache_find(lower);
    if (source == NULL) return NULL;
    struct compile c = {.text =
                            bytes_view(source->text + source->skip, source->len - source->skip)};
    if (!compile(s, &c, reply)) {
        script__source_drop(source);
        return NULL;
    }
    return function_new(s, source, &c);
}
