/* engines/search/index/catalog.c: the catalog: the definitions of indexes and their aliases, which
 * are the same on each shard.
 *
 * Catalog changes are numbered consecutively. Each change is written to the WAL of every shard in
 * one transaction, so after a crash all WALs have it or none does
 * (shard/journal/FORMAT.md, the cut). After a restart with a different number of shards,
 * a shard reads several WALs, each with every change, and skips the numbers that it has seen. A
 * checkpoint writes the whole catalog under one number. */
#include "engines/search/index/emptying.h"
#include "engines/search/index/past.h"
#include "engines/search/index/room.h"
#include "engines/search/records.h"
#include "engines/search/search.h"
#include "engines/search/settings.h"
#include "engines/workspace/workspace.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/exec/engines.h"
#include "shard/exec/images.h"
#include "shard/exec/long_names.h"

/* ---- Looking up indexes. */

struct index *catalog_find(const struct engine_state *e, uint8_t db, struct bytes name)
{
    struct index *ix = e->indexes;
    while (ix != NULL && !(ix->def->db == db && bytes_equal(ix->def->name, name)))
        ix = ix->next;
    return ix;
}

static struct alias **find_alias(const struct engine_state *e, uint8_t db, struct bytes name)
{
    struct alias *const *link = &e->aliases;
    while (*link != NULL && !((*link)->db == db && bytes_equal((*link)->name, name)))
        link = &(*link)->next;
    return (struct alias **)(uintptr_t)link;
}

struct index *catalog_look(const struct engine_state *e, uint8_t db, struct bytes name)
{
    struct index *ix = catalog_find(e, db, name);
    const struct alias *a = ix == NULL ? *find_alias(e, db, name) : NULL;
    return a == NULL ? ix : catalog_find(e, db, a->index);
}

/* ---- Changing the catalog, for commands and for WAL replay */

static size_t alias_bytes(const struct alias *a)
{
    return sizeof *a + a->name.len + a->index.len;
}

static void drop_alias(const struct engine_state *e, struct alias **link)
{
    struct alias *a = *link;
    *link = a->next;
    workspace_count_index(engine_shard(e->host), a->name, -(int64_t)alias_bytes(a));
    mem_free(MEM_ENGINE, a, alias_bytes(a));
}

static void set_alias(struct engine_state *e, uint8_t db, struct bytes name, struct bytes index)
{
    struct alias **link = find_alias(e, db, name);
    if (*link != NULL) drop_alias(e, link);
    struct alias *a = mem_alloc(MEM_ENGINE, sizeof *a + name.len + index.len);
    uint8_t *text = (uint8_t *)(a + 1);
    *a = (struct alias){.next = e->aliases,
                        .db = db,
                        .name = bytes_view(text, name.len),
                        .index = bytes_view(text + name.len, index.len)};
    if (name.len > 0) memcpy(text, name.data, name.len);
    if (index.len > 0) memcpy(text + name.len, index.data, index.len);
    e->aliases = a;
    workspace_count_index(engine_shard(e->host), a->name, (int64_t)alias_bytes(a));
}

static uint64_t quota_of(const struct definition *def)
{
    return account_quota(work_memory_for(def->scope).tenant);
}

static void drop(struct engine_state *e, struct index *ix)
{
    emptying_end(ix);
    past_drop_views(e, ix);
    ix->dropped = true;
    ix->next = e->dropped;
    e->dropped = ix;
    search_left(e, ix);
    /* No neighbour's key is evicted for it. hurry_backlog() bounds how much that hides. */
    if (quota_of(ix->def) != 0)
        ix->freeing_bytes = (int64_t)max_u64(ix->counted_bytes, ix->empty_bytes);
    engine_shard(e->host)->shared->freeing += ix->freeing_bytes;
}

static void drop_index(struct engine_state *e, uint8_t db, struct bytes name)
{
    struct index **link = &e->indexes;
    struct index *ix = catalog_find(e, db, name);
    if (ix == NULL) return;
    for (struct alias **a = &e->aliases; *a != NULL;) {
        if ((*a)->db == db && bytes_equal((*a)->index, name))
            drop_alias(e, a);
        else
            a = &(*a)->next;
    }
    while (*link != ix)
        link = &(*link)->next;
    *link = ix->next;
    coverage_remove(&e->coverage, ix);
    room_note_drop(ix);
    index_leave_graphs(ix);
    drop(e, ix);
}

static void drop_scope(struct engine_state *e, struct bytes scope)
{
    for (struct index *ix = e->indexes, *next; ix != NULL; ix = next) {
        next = ix->next;
        if (bytes_equal(ix->def->scope, scope)) drop_index(e, ix->def->db, ix->def->name);
    }
    dicts_drop_scope(e, scope);
}

static bool has_same_prefixes(const struct definition *a, const struct definition *b)
{
    if (a->prefixes.count != b->prefixes.count) return false;
    for (uint32_t i = 0; i < a->prefixes.count; i++)
        if (!bytes_equal(a->prefixes.v[i], b->prefixes.v[i])) return false;
    return true;
}

/* Creates the index in place of *link, or at the end of the list. */
static void enter(struct engine_state *e, struct index **link, struct definition *def,
                  struct suspension suspension)
{
    struct index *old = *link;
    if (suspension.cause == NOT_SUSPENDED) suspension = room_complete(e, &def, old);
    /* The old index must leave its shared vector graphs before the new one joins them. */
    if (old != NULL) index_leave_graphs(old);
    struct index *ix = index_new(e->host, def, e);
    ix->next = old == NULL ? NULL : old->next;
    ix->suspension = suspension;
    ix->born_turn = engine_shard(e->host)->reactor.turns;
    if (old != NULL) {
        ix->may_have_skipped_keys =
            def->skips_scan && (room_is_suspended(old) || old->may_have_skipped_keys);
        ix->synonyms = old->synonyms;
        old->synonyms = (struct synonyms){0};
        if (def->version != old->def->version && !room_is_suspended(ix)) restore_inherit(ix, old);
    }
    *link = ix;
    if (old != NULL && has_same_prefixes(old->def, def)) {
        coverage_replace(&e->coverage, old, ix);
    } else {
        if (old != NULL) coverage_remove(&e->coverage, old);
        coverage_add(&e->coverage, ix);
    }
    if (old != NULL) drop(e, old);
    /* SKIPINITIALSCAN applies only to a new index. An index that replaces another must scan the
     * keys to get the old one's documents back. */
    search_entered(e, ix, old != NULL || !def->skips_scan);
}

/* A workspace may define and drop indexes faster than they are freed in the background. Once they
 * take twice its quota, or the process nears its limit, they count as built in this iteration. */
static void hurry_backlog(struct engine_state *e, const struct definition *def)
{
    const struct shard *s = engine_shard(e->host);
    uint64_t quota = quota_of(def), bytes = 0;
    if (quota == 0) return;
    for (const struct index *ix = e->dropped; ix != NULL; ix = ix->next)
        if (bytes_equal(ix->def->scope, def->scope)) bytes += (uint64_t)ix->freeing_bytes;
    if (bytes * (scope_is_tagged(def->scope) ? 1 : s->count) / 2 <= quota &&
        headroom_left() >= 2 * headroom_reserve())
        return;
    for (struct index *ix = e->dropped; ix != NULL; ix = ix->next)
        if (bytes_equal(ix->def->scope, def->scope)) ix->born_turn = s->reactor.turns;
}

/* It takes `def` over, and may free it. */
static void define(struct engine_state *e, struct definition *def)
{
    hurry_backlog(e, def);
    /* Nothing else frees indexes during a transaction or a replay, which may define thousands. It
     * takes less time than this iteration has spent on building them. During a load nobody waits, so all go. */
    search_free_dropped(e, e->loads ? 0 : engine_shard(e->host)->reactor.turns);
    struct index **link = &e->indexes;
    while (*link != NULL &&
           !((*link)->def->db == def->db && bytes_equal((*link)->def->name, def->name)))
        link = &(*link)->next;
    enter(e, link, def, (struct suspension){0});
    search_count_bytes(e, *link);
}

void catalog_restart(struct engine_state *e, struct index **link)
{
    enter(e, link, definition_share((*link)->def), (struct suspension){0});
}

struct index *catalog_replace(struct index *ix, struct suspension suspension)
{
    struct index **link = &ix->engine->indexes;
    while (*link != ix)
        link = &(*link)->next;
    enter(ix->engine, link, definition_share(ix->def), suspension);
    return *link;
}

void catalog_free(struct engine_state *e)
{
    for (struct alias *a; (a = e->aliases) != NULL;) {
        e->aliases = a->next;
        mem_free(MEM_ENGINE, a, alias_bytes(a));
    }
    dicts_free(e);
    coverage_free(&e->coverage);
    while (e->indexes != NULL) {
        struct index *ix = e->indexes;
        emptying_end(ix);
        e->indexes = ix->next;
        ix->next = e->dropped;
        e->dropped = ix;
    }
    while (e->dropped != NULL) {
        struct index *ix = e->dropped;
        e->dropped = ix->next;
        /* Forget the queries that still read the index: their results are not needed. */
        ix->readings = NULL;
        engine_shard(e->host)->shared->freeing -= ix->freeing_bytes;
        while (index_free_some(ix))
            continue;
    }
}

/* ---- What definitions take */

size_t search_parsed_bytes(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc)
{
    if (spec->run != search__run_create) return 0;
    struct buf why = {.tag = MEM_ENGINE};
    struct definition *def = definition_new(0, 0, argv + 1, argc - 1, &why);
    buf_free(&why);
    if (def == NULL) return 0;
    size_t bytes = def->bytes + def->missing_bytes + coverage_bytes(def);
    definition_free(def);
    return bytes;
}

static void add_defined(struct defined_bytes *sum, struct bytes scope, struct bytes name,
                        uint64_t bytes)
{
    if (account_quota(work_memory_for(name).tenant) != 0) sum->all += (int64_t)bytes;
    if (scope_holds(scope, name)) sum->own += (int64_t)bytes;
}

bool search_has_vectors(const struct shard *s, struct bytes scope)
{
    const struct engine_state *e = engine_state_on(s, &search_engine);
    for (const struct index *ix = e != NULL ? e->indexes : NULL; ix != NULL; ix = ix->next) {
        if (!bytes_equal(ix->def->scope, scope)) continue;
        for (uint32_t i = 0; i < ix->def->fields_count; i++)
            if (ix->def->fields[i].kind == FIELD_VECTOR) return true;
    }
    return false;
}

struct defined_bytes search_defined_bytes(const struct shard *s, struct bytes scope)
{
    const struct engine_state *e = engine_state_on(s, &search_engine);
    struct defined_bytes sum = {0};
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        add_defined(&sum, scope, ix->def->name,
                    ix->empty_bytes + lexicon_bytes(&ix->synonyms.by_word) +
                        lexicon_bytes(&ix->synonyms.by_group));
    for (const struct alias *a = e->aliases; a != NULL; a = a->next)
        add_defined(&sum, scope, a->name, alias_bytes(a));
    for (const struct dictionary *d = e->dictionaries; d != NULL; d = d->next)
        add_defined(&sum, scope, d->name, d->counted_bytes);
    return sum;
}

/* ---- WAL records */

/* Returns true if another WAL has already supplied this change. */
static bool is_known(const struct engine_state *e, const struct engine_record *u, uint64_t version)
{
    return version < e->version || (version == e->version && u->log != e->version_log);
}

static enum rc change(struct engine_state *e, const struct engine_record *u, uint64_t version)
{
    const struct bytes *v = u->args;
    if (u->kind == RECORD_DEFINE) {
        struct buf why;
        buf_init(&why, MEM_ENGINE);
        struct definition *def = definition_new(u->db, version, v + 1, u->argc - 1, &why);
        buf_free(&why);
        if (def == NULL) return RC_UNSUPPORTED;
        bool skips_scan = def->skips_scan;
        define(e, def);
        e->segments_seen = 0; /* A faster shard may have read segments of this index already. */
        /* With SKIPINITIALSCAN no scan will find later keys, so subscribe to key changes now. */
        if (skips_scan) engine_listen(e->host, true);
    } else if (u->kind == RECORD_DROP) {
        drop_index(e, u->db, v[1]);
    } else if (u->kind == RECORD_DROP_SCOPE) {
        drop_scope(e, v[1]);
    } else if (u->kind == RECORD_ALIAS && u->argc == 3) {
        set_alias(e, u->db, v[1], v[2]);
    } else if (u->kind == RECORD_UNALIAS) {
        struct alias **link = find_alias(e, u->db, v[1]);
        if (*link != NULL) drop_alias(e, link);
    } else if (u->kind == RECORD_WORDS) {
        dicts_add(e, u->db, v + 1, u->argc - 1);
    } else if (u->kind == RECORD_UNWORDS) {
        dicts_remove(e, u->db, v + 1, u->argc - 1, NULL);
    } else if (u->kind == RECORD_SYNONYMS && u->argc >= 3) {
        struct index *ix = catalog_find(e, u->db, v[1]);
        if (ix != NULL) index_add_synonyms(ix, v + 2, u->argc - 2);
    } else if (u->kind == RECORD_SYNONYM_PAIRS && u->argc % 2 == 0) {
        struct index *ix = catalog_find(e, u->db, v[1]);
        for (uint32_t i = 2; ix != NULL && i < u->argc; i += 2)
            index_add_synonyms(ix, v + i, 2);
    } else {
        return RC_UNSUPPORTED;
    }
    e->version = version;
    e->version_log = u->log;
    return RC_OK;
}

static void clear(struct engine_state *e)
{
    graphs_forget(e);
    while (e->indexes != NULL)
        drop_index(e, e->indexes->def->db, e->indexes->def->name);
    dicts_drop_scope(e, BYTES_LIT(""));
    e->version = 0;
}

void catalog_clear(struct engine_state *e)
{
    if (e->version == 0) return;
    engine_log(e->host, &(struct engine_record){.kind = RECORD_CLEAR, .slot = ENGINE_SLOT_ALL});
    clear(e);
}

enum rc catalog_apply(struct engine_state *e, const struct engine_record *u)
{
    uint64_t version;
    if (u->kind == RECORD_CLEAR || u->kind == RECORD_GRAPH) {
        u->kind == RECORD_CLEAR ? clear(e) : graphs_apply(e, u);
        return RC_OK;
    }
    if (u->kind == RECORD_SAVED_WORDS) {
        segments_apply(e, u);
        return RC_OK;
    }
    if (u->argc < 2 || !num_parse_u64(u->args[0], &version)) return RC_CORRUPT;
    return is_known(e, u, version) ? RC_OK : change(e, u, version);
}

/* `argv` is what follows the change's number. */
static void log_record(engine_put *put, void *to, uint64_t version, uint32_t kind, uint8_t db,
                       const struct bytes *argv, uint32_t argc)
{
    char number[NUM_I64_TEXT_MAX];
    struct bytes *args = mem_alloc(MEM_ENGINE, (argc + 1) * sizeof *args);
    args[0] = bytes_view(number, num_format_u64(number, version));
    memcpy(args + 1, argv, argc * sizeof *args);
    const struct engine_record u = {
        .kind = kind, .slot = ENGINE_SLOT_ALL, .db = db, .args = args, .argc = argc + 1};
    put(to, &u);
    mem_free(MEM_ENGINE, args, (argc + 1) * sizeof *args);
}

/* ---- Restating the words of a dictionary or of synonyms. Each record repeats the name of their
 * owner, so it takes words until they outweigh that name. */

enum { RESTATED_WORDS = 64 }; /* A record with a short name has this many words. */
/* The most that the groups of synonyms may repeat of a long name. */
#define REPEATED_NAMES_BYTES_MAX (4u << 20)

struct restated {
    engine_put *put;
    void *to;
    uint64_t version;
    uint32_t kind;
    uint8_t db;
    struct bytes name;
    struct buf argv; /* The arguments of the next record, or none. */
    size_t bytes;    /* The memory of those that follow the name. */
};

static void end_record(struct restated *r)
{
    if (r->argv.len > 0)
        log_record(r->put, r->to, r->version, r->kind, r->db, (const void *)r->argv.data,
                   (uint32_t)(r->argv.len / sizeof(struct bytes)));
    buf_free(&r->argv);
    r->bytes = 0;
}

static void add_argument(struct restated *r, struct bytes word)
{
    if (r->argv.len == 0) {
        buf_init(&r->argv, MEM_ENGINE);
        buf_add(&r->argv, &r->name, sizeof r->name);
    }
    buf_add(&r->argv, &word, sizeof word);
    r->bytes += sizeof word + word.len;
}

static bool is_record_full(const struct restated *r)
{
    return r->argv.len > RESTATED_WORDS * sizeof(struct bytes) && r->bytes >= r->name.len;
}

static void log_dict(const struct dictionary *d, uint32_t kind, engine_put *put, void *to,
                     uint64_t version)
{
    struct restated r = {
        .put = put, .to = to, .version = version, .kind = kind, .db = d->db, .name = d->name};
    struct lexicon_cursor at;
    struct bytes word;
    lexicon_seek(&d->words, BYTES_LIT(""), &at);
    while (lexicon_next(&at, &word) != NULL) {
        add_argument(&r, word);
        if (is_record_full(&r)) end_record(&r);
    }
    end_record(&r);
}

/* True if one record for each group would repeat too much of the index's name. Only then is
 * RECORD_SYNONYM_PAIRS used, which 0.2.0 cannot read. */
static bool needs_pairs(const struct index *ix)
{
    struct synonym_cursor at;
    struct bytes group, word, last = BYTES_LIT("");
    uint64_t excess = name_excess(ix->def->name.len), repeated = 0;
    synonyms_each(&ix->synonyms.by_group, BYTES_LIT(""), &at);
    for (; excess > 0 && synonyms_next(&at, &group, &word); last = group)
        if (!bytes_equal(group, last)) repeated += excess;
    return repeated > excess + REPEATED_NAMES_BYTES_MAX;
}

static void restate_synonyms(const struct index *ix, engine_put *put, void *to, uint64_t version)
{
    bool has_pairs = needs_pairs(ix);
    struct restated r = {.put = put,
                         .to = to,
                         .version = version,
                         .kind = has_pairs ? RECORD_SYNONYM_PAIRS : RECORD_SYNONYMS,
                         .db = ix->def->db,
                         .name = ix->def->name};
    struct synonym_cursor at;
    struct bytes group, word, last = BYTES_LIT("");
    synonyms_each(&ix->synonyms.by_group, BYTES_LIT(""), &at);
    for (; synonyms_next(&at, &group, &word); last = group) {
        if (is_record_full(&r) || (!has_pairs && !bytes_equal(group, last))) end_record(&r);
        if (has_pairs || r.argv.len == 0) add_argument(&r, group);
        add_argument(&r, word);
    }
    end_record(&r);
}

void catalog_restate(const struct engine_state *e, engine_put *put, void *to)
{
    /* With no index left, write a dummy record that carries the catalog's change number. A primary
     * and its replicas must agree on that number. */
    if (e->version > 0 && e->indexes == NULL)
        log_record(put, to, e->version, RECORD_DROP, 0, &BYTES_LIT(""), 1);
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        log_record(put, to, e->version, RECORD_DEFINE, ix->def->db, ix->def->argv, ix->def->argc);
    for (const struct alias *a = e->aliases; a != NULL; a = a->next) {
        const struct bytes names[] = {a->name, a->index};
        log_record(put, to, e->version, RECORD_ALIAS, a->db, names, 2);
    }
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        restate_synonyms(ix, put, to, e->version);
    for (const struct dictionary *d = e->dictionaries; d != NULL; d = d->next)
        log_dict(d, RECORD_WORDS, put, to, e->version);
}

/* ---- Commands, which every shard runs identically */

static void put_live(void *to, const struct engine_record *u)
{
    struct engine_state *e = to;
    engine_log(e->host, u);
}

static void log_change(struct engine_state *e, uint32_t kind, uint8_t db, const struct bytes *argv,
                       uint32_t argc)
{
    log_record(put_live, e, ++e->version, kind, db, argv, argc);
}

void catalog_log_dict(struct engine_state *e, bool adds, uint8_t db, const struct bytes *argv,
                      uint32_t argc)
{
    log_change(e, adds ? RECORD_WORDS : RECORD_UNWORDS, db, argv, argc);
}

void catalog_log_synonyms(struct engine_state *e, uint8_t db, const struct bytes *argv,
                          uint32_t argc)
{
    log_change(e, RECORD_SYNONYMS, db, argv, argc);
}

static void listen(struct engine_state *e)
{
    engine_listen(e->host, e->indexes != NULL);
}

/* Creates the index, or redefines it with more fields. */
static void run_define(struct exec *x, const struct bytes *argv, uint32_t argc)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    struct buf why;
    buf_init(&why, MEM_ENGINE);
    struct definition *def = definition_new(x->key.db, e->version + 1, argv, argc, &why);
    if (def == NULL) {
        buf_add_byte(&why, 0);
        reply_error(x->reply, (const char *)why.data);
    } else if (catalog_look(e, def->db, def->name) == NULL && !past_may_retain(x, def)) {
        definition_free(def);
    } else {
        exec_log_group_begin(x);
        log_change(e, RECORD_DEFINE, def->db, def->argv, def->argc);
        past_retain(x, def, true);
        exec_log_group_end(x);
        define(e, def);
        listen(e);
        reply_ok(x->reply);
    }
    buf_free(&why);
}

static void reply_done_already(struct exec *x, const char *error)
{
    if (search_may_repeat(x->spec))
        reply_ok(x->reply);
    else
        reply_error(x->reply, error);
}

void search__run_create(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    if (catalog_look(e, x->key.db, x->argv[1]) != NULL)
        reply_done_already(x, "Index already exists");
    else
        run_define(x, x->argv + 1, x->argc - 1);
}

const char *search_alter_fault(struct args *a)
{
    /* SKIPINITIALSCAN is ignored: without a scan, existing documents would lack the new fields. */
    (void)args_word(a, "SKIPINITIALSCAN");
    if (!args_word(a, "SCHEMA")) return "ALTER must be followed by SCHEMA";
    if (!args_word(a, "ADD")) return "Unknown action passed to ALTER SCHEMA";
    return args_left(a) ? NULL : "No fields provided";
}

bool search_has_altered(const struct definition *d, const struct args *a)
{
    bool is_renamed = a->at + 2 < a->count && bytes_is(a->v[a->at + 1], "AS");
    return definition_field(d, a->v[is_renamed ? a->at + 2 : a->at]) != NULL;
}

void search__run_alter(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    struct args a = {.v = x->argv, .count = x->argc, .at = 2};
    const struct index *ix = catalog_look(e, x->key.db, x->argv[1]);
    const char *error = ix != NULL ? search_alter_fault(&a) : "Unknown index name";
    if (error != NULL) {
        reply_error(x->reply, error);
    } else if (search_may_repeat(x->spec) && search_has_altered(ix->def, &a)) {
        reply_ok(x->reply);
    } else {
        uint32_t more = a.count - a.at, argc = ix->def->argc + more;
        size_t bytes = 64;
        struct bytes *argv = arena_alloc(x->scratch, argc * sizeof *argv);
        memcpy(argv, ix->def->argv, ix->def->argc * sizeof *argv);
        memcpy(argv + ix->def->argc, a.v + a.at, more * sizeof *argv);
        for (uint32_t i = 0; i < argc; i++)
            bytes += argv[i].len + 16;
        if (exec_reserve(x, bytes)) run_define(x, argv, argc);
    }
}

#define ERR_NAMES                                                                                  \
    "OOM there is no memory to delete all documents in one step: drop the index without DD, and "  \
    "delete its keys with DEL"

/* A walk over the keys that are dropped with an index. */
struct doomed {
    struct index *ix;
    void (*each)(struct doomed *d, struct bytes key);
    const struct exec *x;
    struct images images;
    struct buf keys;
    size_t log_bytes;
    bool keeps; /* The walk has left out a key that may be a document. */
};

static void measure_name(struct doomed *d, struct bytes key)
{
    d->log_bytes += key.len + DEL_RECORD_BYTES;
}

static void list_name(struct doomed *d, struct bytes key)
{
    uint32_t len = (uint32_t)key.len;
    buf_add(&d->keys, &len, sizeof len);
    buf_add_bytes(&d->keys, key);
    measure_name(d, key);
}

static void add_image(struct doomed *d, struct bytes name)
{
    struct db_key key = db_key(d->ix->def->db, name);
    images_add(d->x, &key, &d->images);
}

static void doom_if_wanted(void *doomed, struct record *r)
{
    struct doomed *d = doomed;
    if (!room_try_wants(d->ix, r, &d->keeps)) return;
    if (d->ix->def->skips_scan || !room_try_to_read(d->ix, r))
        d->keeps = true;
    else if (values_suit(&d->ix->engine->now, d->ix->def))
        d->each(d, record_key(r));
}

static void doom_if_covered(void *doomed, struct record *r)
{
    const struct index *ix = ((struct doomed *)doomed)->ix;
    if (document_fits(ix->def, r) && definition_covers(ix->def, ix->def->db, record_key(r)))
        engine_with_value(ix->host, r, doom_if_wanted, doomed);
}

/* Visits the keys of an index's documents. A suspended index has none, so the keys are scanned for
 * those that it would surely have. With SKIPINITIALSCAN, any key may be older than the index. */
static void walk_documents(struct doomed *d, struct index *ix)
{
    uint64_t cursor = 0;
    d->ix = ix;
    while (room_is_suspended(ix) && !(ix->def->skips_scan && d->keeps) &&
           (cursor = engine_scan(ix->host, ix->def->db, cursor, doom_if_covered, d)) != 0)
        continue;
    if (ix->may_have_skipped_keys) {
        d->keeps |= ix->docs.count > 0;
        return;
    }
    for (uint32_t base = docs_next(&ix->docs, 0); base != NO_DOC;
         base = docs_next(&ix->docs, base + WINDOW_DOCS))
        for (uint32_t i = 0; i < WINDOW_DOCS; i++) {
            const struct doc *doc = docs_at(&ix->docs, base + i);
            if (doc != NULL) d->each(d, doc_key(doc));
        }
}

struct index *catalog_index_on(const struct exec *x, const struct shard *s)
{
    return catalog_look(engine_state_on(s, &search_engine), x->key.db, x->argv[1]);
}

const char *catalog_refuse_history(const struct exec *x, bool in_slices)
{
    struct exec on = *x;
    struct doomed d = {.each = add_image, .x = &on, .images.in_slices = in_slices};
    if (image_judge == NULL) return NULL;
    for (uint32_t i = 0; i < x->shard->count; i++) {
        on.shard = x->shard->shared->shards[i];
        for (struct index *ix = catalog_index_on(x, on.shard); ix != NULL;
             ix = emptying_original(ix))
            walk_documents(&d, ix);
    }
    return image_judge->refusal(x->shard, scope_of(x->argv[1]), d.images);
}

static bool names_fit(const struct exec *x, size_t bytes)
{
    return x->access & ACCESS_SCOPED ? workspace_may_flush_at_once(x->shard, bytes)
                                     : headroom_has_copies(DEL_NAME_COPIES, bytes);
}

/* Judges the names that all shards have to list and log. */
static const char *refuse_names(const struct exec *x)
{
    struct doomed d = {.each = measure_name};
    if (names_fit(x, mem_limited_bytes())) return NULL;
    for (uint32_t i = 0; i < x->shard->count; i++) {
        struct index *ix = catalog_index_on(x, x->shard->shared->shards[i]);
        if (ix != NULL) walk_documents(&d, ix);
    }
    return names_fit(x, d.log_bytes) ? NULL : ERR_NAMES;
}

/* An index knows its documents only once it is built. Building may suspend it, which replaces it. */
static void finish_building(const struct exec *x, struct shard *s)
{
    struct index *ix = catalog_index_on(x, s);
    if (ix == NULL || ix->emptying != NULL) return;
    struct slab *own = slab_use(s->slab);
    (void)search_build(ix->engine, ix, UINT64_MAX);
    (void)slab_use(own);
}

/* One thread drops an index on all shards in their order. The first measures for all, so that all or
 * none refuse. */
static const char *refuse_deletion(const struct exec *x)
{
    static _Thread_local const char *refusal;
    if (x->shard->index > 0) return refusal;
    for (uint32_t i = 0; i < x->shard->count; i++)
        finish_building(x, x->shard->shared->shards[i]);
    if ((refusal = catalog_refuse_history(x, false)) == NULL) refusal = refuse_names(x);
    return refusal;
}

/* Drops the index and deletes its keys on this shard. The index is dropped first, because removing
 * each document from it would cost more than deleting the keys. Sets *keeps if documents may stay.
 * Returns false, with the index still there, after replying with an error. */
static bool drop_with_keys(struct engine_state *e, struct exec *x, struct index *ix, bool *keeps)
{
    if (ix->emptying != NULL && !emptying_finish(x, ix, keeps)) return false;
    struct doomed d = {.each = list_name, .keys.tag = MEM_EXEC};
    walk_documents(&d, ix);
    *keeps |= d.keeps;
    struct buf keys = d.keys;
    bool ok = exec_reserve(x, d.log_bytes);
    if (ok) drop_index(e, ix->def->db, ix->def->name);
    for (size_t at = 0; ok && at < keys.len;) {
        uint32_t len;
        memcpy(&len, keys.data + at, sizeof len);
        emptying_delete_key(x, bytes_view(keys.data + at + sizeof len, len));
        at += sizeof len + len;
    }
    buf_free(&keys);
    return ok;
}

const char *search_drop_fault(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                              bool *deletes_out)
{
    bool is_old = strcasestr(spec->name, "DROPINDEX") == NULL;
    bool has_option = argc == 3 && argv[2].len > 0;
    *deletes_out = is_old;
    if (argc > 3) return "Unknown argument: wrong number of arguments";
    if (!has_option) return NULL;
    *deletes_out = !is_old && bytes_is(argv[2], "DD");
    bool keeps = bytes_is(argv[2], "_FORCEKEEPDOCS") || (is_old && bytes_is(argv[2], "KEEPDOCS"));
    return *deletes_out || keeps ? NULL : "Unknown argument";
}

static void run_drop(struct exec *x, bool deletes)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    if (deletes && x->replay) finish_building(x, x->shard);
    const char *refusal = deletes && !x->replay ? refuse_deletion(x) : NULL;
    struct index *ix = catalog_index_on(x, x->shard);
    bool keeps = refusal != NULL;
    /* A cluster has committed the drop already, so only the deletion can fail. */
    if (keeps && !search_settings.in_cluster) {
        reply_error(x->reply, refusal);
        return;
    }
    if (keeps) deletes = false;
    if (ix == NULL) {
        reply_done_already(x, "Unknown Index name");
        return;
    }
    exec_log_group_begin(x);
    /* If the deletion fails now, the index must go all the same, as it does on the other shards. */
    bool has_failed = deletes && !drop_with_keys(e, x, ix, &keeps);
    log_change(e, RECORD_DROP, ix->def->db, &ix->def->name, 1);
    past_retain(x, ix->def, false);
    if (!deletes || has_failed) drop_index(e, ix->def->db, ix->def->name);
    listen(e);
    exec_log_group_end(x);
    if (has_failed || (keeps && !x->replay))
        exec_replace_reply(x, ERR_DOCUMENTS_KEPT);
    else
        reply_ok(x->reply);
}

void search__run_drop(struct exec *x)
{
    bool deletes;
    const char *error = search_drop_fault(x->spec, x->argv, x->argc, &deletes);
    if (error != NULL)
        reply_error(x->reply, error);
    else
        run_drop(x, deletes);
}

void search_drop_scope(struct exec *x, struct bytes scope)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    log_change(e, RECORD_DROP_SCOPE, 0, &scope, 1);
    drop_scope(e, scope);
    listen(e);
}

/* True if a flush of that database drops the index. An index that retains history is kept, because
 * its history must stay readable after a flush. */
static bool goes_with_flush(const struct index *ix, struct bytes scope, int32_t db)
{
    return (db < 0 || ix->def->db == db) && bytes_equal(ix->def->scope, scope) &&
           ix->def->retain_ms == 0;
}

static bool dict_goes_with_flush(const struct dictionary *d, struct bytes scope, int32_t db)
{
    return (db < 0 || d->db == db) && bytes_equal(scope_of(d->name), scope);
}

static void count_record(void *bytes, const struct engine_record *u)
{
    *(size_t *)bytes += 64;
    for (uint32_t i = 0; i < u->argc; i++)
        *(size_t *)bytes += u->args[i].len + 16;
}

bool search_flush_scope(struct exec *x, struct bytes scope, int32_t db)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    size_t bytes = 0;
    if (!search_settings.flush_drops || search_settings.is_replica || search_settings.in_cluster)
        return true;
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        if (goes_with_flush(ix, scope, db)) bytes += ix->def->name.len + 64;
    for (const struct dictionary *d = e->dictionaries; d != NULL; d = d->next)
        if (dict_goes_with_flush(d, scope, db))
            log_dict(d, RECORD_UNWORDS, count_record, &bytes, e->version);
    if (bytes == 0) return true;
    if (!exec_reserve(x, bytes + 64)) return false;
    for (struct dictionary *d = e->dictionaries, *next; d != NULL; d = next) {
        next = d->next;
        if (!dict_goes_with_flush(d, scope, db)) continue;
        log_dict(d, RECORD_UNWORDS, put_live, e, ++e->version);
        dicts_drop(e, d);
    }
    for (struct index *ix = e->indexes, *next; ix != NULL; ix = next) {
        next = ix->next;
        if (!goes_with_flush(ix, scope, db)) continue;
        log_change(e, RECORD_DROP, ix->def->db, &ix->def->name, 1);
        drop_index(e, ix->def->db, ix->def->name);
    }
    listen(e);
    return true;
}

void search__run_list(struct exec *x)
{
    const struct engine_state *e = engine_state_of(x, &search_engine);
    struct bytes scope = x->access & ACCESS_SCOPED ? x->argv[1] : BYTES_LIT("");
    int64_t count = 0;
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        count += ix->def->db == x->key.db && scope_holds(scope, ix->def->name);
    reply_set(x->reply, count);
    for (const struct index *ix = e->indexes; ix != NULL; ix = ix->next)
        if (ix->def->db == x->key.db && scope_holds(scope, ix->def->name))
            reply_bulk(x->reply, exec_shown(x, ix->def->name));
}

/* ---- Aliases. */

static void run_alias(struct exec *x, bool may_exist)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    const struct index *ix = catalog_find(e, x->key.db, x->argv[2]);
    if (ix == NULL) {
        reply_error(x->reply, "Unknown index name (or name is an alias itself)");
    } else if (catalog_find(e, x->key.db, x->argv[1]) != NULL) {
        reply_error(x->reply, "Alias already exists");
    } else if (!may_exist && *find_alias(e, x->key.db, x->argv[1]) != NULL) {
        reply_done_already(x, "Alias already exists");
    } else {
        log_change(e, RECORD_ALIAS, x->key.db, x->argv + 1, 2);
        set_alias(e, x->key.db, x->argv[1], x->argv[2]);
        reply_ok(x->reply);
    }
}

void search__run_alias_add(struct exec *x)
{
    run_alias(x, false);
}

void search__run_alias_update(struct exec *x)
{
    run_alias(x, true);
}

void search__run_alias_del(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    struct alias **link = find_alias(e, x->key.db, x->argv[1]);
    if (*link == NULL) {
        reply_done_already(x, "Alias does not exist");
        return;
    }
    log_change(e, RECORD_UNALIAS, x->key.db, x->argv + 1, 1);
    drop_alias(e, link);
    reply_ok(x->reply);
}

void search__run_alias_list(struct exec *x)
{
    const struct engine_state *e = engine_state_of(x, &search_engine);
    int64_t count = 0;
    if (catalog_find(e, x->key.db, x->argv[1]) == NULL) {
        reply_error(x->reply, "Unknown index name: Index not found");
        return;
    }
    struct reply_later later = reply_later(x->reply, x->reply->proto == 3 ? '~' : '*');
    for (const struct alias *a = e->aliases; a != NULL; a = a->next) {
        if (a->db != x->key.db || !bytes_equal(a->index, x->argv[1])) continue;
        reply_bulk(x->reply, scope_strip(a->name));
        count++;
    }
    reply_later_done(x->reply, later, count);
}

/* ---- Index commands in the form that Redis logs and replicates. */

/* Replays an FT.CREATE that succeeded on Redis. If an index of that name exists here, Redis must
 * have dropped it without logging that, as its FLUSHALL does. */
void search_replay_create(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    const struct index *old = catalog_find(e, x->key.db, x->argv[1]);
    if (old != NULL) {
        log_change(e, RECORD_DROP, x->key.db, &x->argv[1], 1);
        drop_index(e, x->key.db, x->argv[1]);
    }
    run_define(x, x->argv + 1, x->argc - 1);
}

/* Replays the drop of an index. Its keys are kept here, because Redis logs their deletion as
 * separate commands. */
void search_replay_drop(struct exec *x)
{
    run_drop(x, false);
}
