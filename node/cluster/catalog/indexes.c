/* node/cluster/catalog/indexes.c: the planners of the commands that define indexes, aliases, synonyms
 * and dictionaries, on worker 0. They give the same replies as engines/search/index, whose
 * commands later carry out the change on each primary. */
#include "engines/search/index/past.h"
#include "engines/search/records.h"
#include "engines/search/settings.h"
#include "engines/search/text/words.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/scope.h"

/* Finds an index by its name or an alias. */
static const struct def *look(const struct plan *p, struct bytes name)
{
    const struct def *alias = plan__find(p, DEF_ALIAS, name);
    return plan__find(p, DEF_INDEX, alias != NULL ? def_word(alias, 1) : name);
}

static void reply_done_already(struct plan *p, const char *error)
{
    if (search_may_repeat(p->spec))
        reply_ok(p->reply);
    else
        reply_error(p->reply, error);
}

/* ---- The planners for indexes. */

static void define(struct plan *p, const struct bytes *words, uint32_t count, bool is_new)
{
    struct buf why = {.tag = MEM_CLUSTER};
    struct definition *def = definition_new(0, 0, words, count, &why);
    if (def == NULL) {
        reply_errorf(p->reply, "%.*s", (int)why.len, (const char *)why.data);
    } else {
        if (!is_new || past_may_retain(&(struct exec){.shard = p->shard, .reply = p->reply}, def)) {
            plan__put(p, DEF_INDEX, def->argv, def->argc);
            reply_ok(p->reply);
        }
        definition_free(def);
    }
    buf_free(&why);
}

void indexes__create(struct plan *p)
{
    if (look(p, p->argv[1]) != NULL)
        reply_done_already(p, "Index already exists");
    else
        define(p, p->argv + 1, p->argc - 1, true);
}

static bool has_altered(const struct def *index, const struct args *a)
{
    struct buf why = {.tag = MEM_CLUSTER};
    struct definition *def = definition_new(0, 0, index->words, index->count, &why);
    bool has = def != NULL && search_has_altered(def, a);
    if (def != NULL) definition_free(def);
    buf_free(&why);
    return has;
}

void indexes__alter(struct plan *p)
{
    const struct def *index = look(p, p->argv[1]);
    struct args a = {.v = p->argv, .count = p->argc, .at = 2};
    const char *error = index != NULL ? search_alter_fault(&a) : "Unknown index name";
    if (error != NULL) {
        reply_error(p->reply, error);
        return;
    }
    if (search_may_repeat(p->spec) && has_altered(index, &a)) {
        reply_ok(p->reply);
        return;
    }
    struct buf words = {.tag = MEM_CLUSTER};
    buf_add(&words, index->words, index->count * sizeof(struct bytes));
    buf_add(&words, a.v + a.at, (a.count - a.at) * sizeof(struct bytes));
    define(p, (const void *)words.data, index->count + a.count - a.at, false);
    buf_free(&words);
}

void indexes__remove(struct plan *p, const struct def *index)
{
    const struct def_key synonyms = def_key(DEF_SYNONYMS, index->words[0]);
    plan__drop(p, index);
    EACH_DEF(bucket, defs_under(p->base, key_bytes(&synonyms)))
    {
        plan__drop(p, bucket);
    }
    EACH_DEF(alias, defs_of(p->base, DEF_ALIAS))
    {
        if (bytes_equal(def_word(alias, 1), index->words[0])) plan__drop(p, alias);
    }
}

void indexes__drop(struct plan *p)
{
    const struct def *index = look(p, p->argv[1]);
    bool deletes;
    const char *error = search_drop_fault(p->spec, p->argv, p->argc, &deletes);
    if (error != NULL) {
        reply_error(p->reply, error);
    } else if (index == NULL) {
        reply_done_already(p, "Unknown Index name");
    } else {
        indexes__remove(p, index);
        plan__bury(p, &index->key, index->words[0], deletes);
        p->destroys = deletes;
        reply_ok(p->reply);
    }
}

/* ---- The indexes and dictionaries that a cluster-wide flush drops, as search_flush_scope() does
 * on one node. */

static bool goes_with_flush(const struct def *d, struct bytes scope)
{
    if (!search_settings.flush_drops || !bytes_equal(scope_of(d->words[0]), scope)) return false;
    if (def_kind(d) == DEF_WORDS) return true;
    struct buf why = {.tag = MEM_CLUSTER};
    struct definition *def = definition_new(0, 0, d->words, d->count, &why);
    bool goes = def != NULL && def->retain_ms == 0;
    if (def != NULL) definition_free(def);
    buf_free(&why);
    return goes;
}

bool catalog_has_flushable(struct bytes scope)
{
    struct defs *all = log__newest();
    bool has = false;
    if (all == NULL) return false;
    EACH_DEF(d, defs_of(all, DEF_INDEX)) has = has || goes_with_flush(d, scope);
    EACH_DEF(d, defs_of(all, DEF_WORDS)) has = has || goes_with_flush(d, scope);
    defs_release(all);
    return has;
}

static void drop_flushed(struct plan *p)
{
    EACH_DEF(d, defs_of(p->base, DEF_INDEX))
    if (goes_with_flush(d, p->argv[1])) indexes__remove(p, d);
    EACH_DEF(d, defs_of(p->base, DEF_WORDS)) if (goes_with_flush(d, p->argv[1])) plan__drop(p, d);
    reply_ok(p->reply);
}

void catalog_run_flushed(struct call *c)
{
    static const struct change_kind kind = {.plan = drop_flushed, .is_data = true};
    change__send(c, &kind);
}

/* ---- The planners for aliases. */

static void set_alias(struct plan *p, bool may_exist)
{
    if (plan__find(p, DEF_INDEX, p->argv[2]) == NULL) {
        reply_error(p->reply, "Unknown index name (or name is an alias itself)");
    } else if (plan__find(p, DEF_INDEX, p->argv[1]) != NULL) {
        reply_error(p->reply, "Alias already exists");
    } else if (!may_exist && plan__find(p, DEF_ALIAS, p->argv[1]) != NULL) {
        reply_done_already(p, "Alias already exists");
    } else {
        plan__put(p, DEF_ALIAS, p->argv + 1, 2);
        reply_ok(p->reply);
    }
}

void indexes__alias_add(struct plan *p)
{
    set_alias(p, false);
}

void indexes__alias_update(struct plan *p)
{
    set_alias(p, true);
}

void indexes__alias_delete(struct plan *p)
{
    const struct def *alias = plan__find(p, DEF_ALIAS, p->argv[1]);
    if (alias == NULL) {
        reply_done_already(p, "Alias does not exist");
        return;
    }
    plan__drop(p, alias);
    reply_ok(p->reply);
}

/* ---- The planners for synonyms and dictionaries. */

void indexes__synonyms(struct plan *p)
{
    const struct def *index = look(p, p->argv[1]);
    struct bytes group = p->argv[2];
    uint32_t first = p->argc > 4 && bytes_is(p->argv[3], "SKIPINITIALSCAN") ? 4 : 3;
    uint32_t count = p->argc - first;
    const char *error =
        index != NULL ? search_synonyms_fault(group, p->argv + first, count) : "Unknown index name";
    if (error != NULL) {
        reply_error(p->reply, error);
        return;
    }
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    struct bytes *members = arena_alloc(arena, count * sizeof *members);
    for (uint32_t i = 0; i < count; i++) {
        uint8_t folded[WORD_BYTES_MAX + 8];
        members[i] =
            synonym_member(group, bytes_view(folded, word_fold(p->argv[first + i], folded)), arena);
    }
    (void)defs_change_set(p->edit, p->base, DEF_SYNONYMS, index->words[0], members, count, true);
    arena_rewind(arena, mark);
    reply_ok(p->reply);
}

struct bytes synonym_member(struct bytes group, struct bytes word, struct arena *arena)
{
    uint8_t *text = arena_alloc(arena, group.len + 1 + word.len);
    if (group.len > 0) memcpy(text, group.data, group.len);
    text[group.len] = 0;
    if (word.len > 0) memcpy(text + group.len + 1, word.data, word.len);
    return bytes_view(text, group.len + 1 + word.len);
}

static void change_words(struct plan *p, bool adds)
{
    const char *error = search_words_fault(p->argv + 2, p->argc - 2);
    if (error != NULL)
        reply_error(p->reply, error);
    else
        reply_i64(p->reply, defs_change_set(p->edit, p->base, DEF_WORDS, p->argv[1], p->argv + 2,
                                            p->argc - 2, adds));
}

void indexes__words_add(struct plan *p)
{
    change_words(p, true);
}

void indexes__words_delete(struct plan *p)
{
    change_words(p, false);
}
