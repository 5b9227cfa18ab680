/* FT.SYNUPDATE and FT.SYNDUMP. Synonyms are expanded at query time, so changing them does not
 * reindex any document. */
#include "engines/search/text/synonyms.h"

#include "engines/search/records.h"
#include "engines/search/search.h"
#include "engines/search/text/words.h"

/* The words are case-folded, like those of documents. */
void index_add_synonyms(struct index *ix, const struct bytes *argv, uint32_t argc)
{
    for (uint32_t i = 1; i < argc; i++) {
        uint8_t folded[WORD_BYTES_MAX];
        synonyms_add(&ix->synonyms, argv[0], bytes_view(folded, word_fold(argv[i], folded)));
    }
    search_count_bytes(ix->engine, ix);
}

const char *search_synonyms_fault(struct bytes group, const struct bytes *words, uint32_t count)
{
    bool fits =
        group.len <= SYNONYM_BYTES_MAX - WORD_BYTES_MAX && !memchr(group.data, 0, group.len);
    for (uint32_t i = 0; i < count; i++)
        fits &= words[i].len > 0 && memchr(words[i].data, 0, words[i].len) == NULL;
    return fits ? NULL : "a group has a name of up to 126 bytes, and words without zero bytes";
}

void search__run_syn_update(struct exec *x)
{
    struct engine_state *e = engine_state_of(x, &search_engine);
    struct index *ix = catalog_look(e, x->key.db, x->argv[1]);
    uint32_t first = x->argc > 4 && bytes_is(x->argv[3], "SKIPINITIALSCAN") ? 4 : 3;
    uint32_t argc = x->argc - first + 2;
    if (ix == NULL) {
        reply_error(x->reply, "Unknown index name");
        return;
    }
    struct bytes *argv = arena_alloc(x->scratch, argc * sizeof *argv);
    argv[0] = ix->def->name;
    argv[1] = x->argv[2];
    memcpy(argv + 2, x->argv + first, (argc - 2) * sizeof *argv);
    const char *error = search_synonyms_fault(argv[1], argv + 2, argc - 2);
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    /* The WAL record has the index's name, which may be longer than the alias in the command, so
     * reserve space for it. */
    if (!exec_reserve(x, ix->def->name.len + 64)) return;
    catalog_log_synonyms(e, x->key.db, argv, argc);
    index_add_synonyms(ix, argv + 1, argc - 1);
    reply_ok(x->reply);
}

void search__run_syn_dump(struct exec *x)
{
    const struct engine_state *e = engine_state_of(x, &search_engine);
    const struct index *ix = catalog_look(e, x->key.db, x->argv[1]);
    if (ix == NULL) {
        reply_error(x->reply, "Unknown index name");
        return;
    }
    struct synonym_cursor at;
    struct bytes word, group, last = {.data = NULL};
    int64_t words = 0, groups = 0;
    struct reply_later all = reply_later(x->reply, '%'), one = {0};
    synonyms_each(&ix->synonyms.by_word, BYTES_LIT(""), &at);
    while (synonyms_next(&at, &word, &group)) {
        if (last.data == NULL || !bytes_equal(word, last)) {
            if (words++ > 0) reply_later_done(x->reply, one, groups);
            reply_bulk(x->reply, word);
            one = reply_later(x->reply, '*');
            groups = 0;
            last = word;
        }
        reply_bulk(x->reply, group);
        groups++;
    }
    if (words > 0) reply_later_done(x->reply, one, groups);
    reply_later_done(x->reply, all, words);
}
