/* The dictionaries of FT.DICTADD: words that FT.SPELLCHECK accepts or suggests. Like the catalog,
 * every shard has a full copy. */
#include "engines/search/records.h"
#include "engines/search/search.h"
#include "engines/search/text/words.h"
#include "engines/workspace/workspace.h"
#include "shard/exec/engines.h"

static struct dictionary **find(struct engine_state *e, uint8_t db, struct bytes name)
{
    struct dictionary **link = &e->dictionaries;
    while (*link != NULL && !((*link)->db == db && bytes_equal((*link)->name, name)))
        link = &(*link)->next;
    return link;
}

const struct dictionary *dicts_find(const struct engine_state *e, uint8_t db, struct bytes scope,
                                    struct bytes name)
{
    const struct dictionary *d = e->dictionaries;
    while (d != NULL && !(d->db == db && scope_holds(scope, d->name) &&
                          bytes_equal(scope_remove(scope, d->name), name)))
        d = d->next;
    return d;
}

bool dict_has(const struct dictionary *d, struct bytes word)
{
    struct lexicon_cursor at;
    struct bytes next;
    lexicon_seek(&d->words, word, &at);
    return lexicon_next(&at, &next) != NULL && bytes_equal(next, word);
}

/* A workspace's dictionaries count toward its quota, as its indexes do. */
static void count_bytes(struct engine_state *e, struct dictionary *d, uint64_t bytes)
{
    workspace_count_index(engine_shard(e->host), d->name, (int64_t)(bytes - d->counted_bytes));
    d->counted_bytes = bytes;
}

static void recount(struct engine_state *e, struct dictionary *d)
{
    count_bytes(e, d, sizeof *d + d->name.len + lexicon_bytes(&d->words));
}

static void drop(struct dictionary **link)
{
    struct dictionary *d = *link;
    *link = d->next;
    lexicon_free(&d->words);
    mem_free(MEM_ENGINE, d, sizeof *d + d->name.len);
}

static void uncount_and_drop(struct engine_state *e, struct dictionary **link)
{
    count_bytes(e, *link, 0);
    drop(link);
}

static struct dictionary *make(struct engine_state *e, uint8_t db, struct bytes name)
{
    struct dictionary *d = mem_zalloc(MEM_ENGINE, sizeof *d + name.len);
    uint8_t *text = (uint8_t *)(d + 1);
    if (name.len > 0) memcpy(text, name.data, name.len);
    d->name = bytes_view(text, name.len);
    d->db = db;
    d->next = e->dictionaries;
    return e->dictionaries = d;
}

uint32_t dicts_add(struct engine_state *e, uint8_t db, const struct bytes *argv, uint32_t argc)
{
    struct dictionary *d = *find(e, db, argv[0]);
    uint32_t count = 0;
    if (d == NULL) d = make(e, db, argv[0]);
    for (uint32_t i = 1; i < argc; i++) {
        if (dict_has(d, argv[i])) continue;
        /* The value `d` is a dummy: only the word itself is used. */
        lexicon_add(&d->words, argv[i], d);
        count++;
    }
    recount(e, d);
    return count;
}

uint32_t dicts_remove(struct engine_state *e, uint8_t db, const struct bytes *argv, uint32_t argc,
                      struct buf *removed)
{
    struct dictionary **link = find(e, db, argv[0]);
    uint32_t count = 0;
    if (*link == NULL) return 0;
    for (uint32_t i = 1; i < argc; i++) {
        if (!dict_has(*link, argv[i])) continue;
        lexicon_remove(&(*link)->words, argv[i]);
        if (removed != NULL) buf_add(removed, &argv[i], sizeof *argv);
        count++;
    }
    recount(e, *link);
    if ((*link)->words.count == 0) uncount_and_drop(e, link);
    return count;
}

void dicts_drop(struct engine_state *e, const struct dictionary *d)
{
    uncount_and_drop(e, find(e, d->db, d->name));
}

void dicts_drop_scope(struct engine_state *e, struct bytes scope)
{
    for (struct dictionary **link = &e->dictionaries; *link != NULL;) {
        if (scope_holds(scope, (*link)->name))
            uncount_and_drop(e, link);
        else
            link = &(*link)->next;
    }
}

void dicts_free(struct engine_state *e)
{
    while (e->dictionaries != NULL)
        drop(&e->dictionaries);
}

/* ---- commands */

const char *search_words_fault(const struct bytes *words, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (words[i].len == 0 || words[i].len > WORD_BYTES_MAX)
            return "a word of a dictionary has 1 to 128 bytes";
    return NULL;
}

static uint32_t add_logged(struct engine_state *e, const struct exec *x)
{
    catalog_log_dict(e, true, x->key.db, x->argv + 1, x->argc - 1);
    return dicts_add(e, x->key.db, x->argv + 1, x->argc - 1);
}

/* No quota admits a removal, and every shard logs it. So only the words that were there are logged. */
static uint32_t remove_logged(struct engine_state *e, const struct exec *x)
{
    struct buf removed = {.tag = MEM_ENGINE};
    buf_add(&removed, &x->argv[1], sizeof *x->argv);
    uint32_t count = dicts_remove(e, x->key.db, x->argv + 1, x->argc - 1, &removed);
    if (count > 0) catalog_log_dict(e, false, x->key.db, (const void *)removed.data, 1 + count);
    buf_free(&removed);
    return count;
}

/* Adds or removes words, on every shard alike. The shards' replies are summed, so only shard 0
 * reports the count. */
static void run_change(struct exec *x, bool adds)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    const char *error = search_words_fault(x->argv + 2, x->argc - 2);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    uint32_t count = adds ? add_logged(e, x) : remove_logged(e, x);
    reply_i64(x->reply, x->shard_index == 0 ? count : 0);
}

void search__run_dict_add(struct exec *x)
{
    run_change(x, true);
}

void search__run_dict_del(struct exec *x)
{
    run_change(x, false);
}

void search__run_dict_dump(struct exec *x)
{
    const struct engine_state *e = engine_state_of(x, &search_engine);
    const struct dictionary *d = dicts_find(e, x->key.db, BYTES_LIT(""), x->argv[1]);
    if (d == NULL) {
        reply_error(x->reply, "could not open dict key");
        return;
    }
    struct lexicon_cursor at;
    struct bytes word;
    int64_t count = 0;
    struct reply_later later = reply_later(x->reply, '~');
    lexicon_seek(&d->words, BYTES_LIT(""), &at);
    for (; lexicon_next(&at, &word) != NULL; count++)
        reply_bulk(x->reply, word);
    reply_later_done(x->reply, later, count);
}
