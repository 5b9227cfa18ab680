/* Tells which search commands the previous release could not follow. A cluster refuses them while
 * a member runs that release. It runs on the connection's worker, before any shard has the command. */
#include "engines/search/records.h"
#include "engines/search/search.h"
#include "engines/search/version.h"
#include "shard/exec/engines.h"

#define RELEASED_TEXT_FIELDS_MAX 64u

/* True if the definition uses a feature that the previous release lacks. `texts` is the number of
 * TEXT fields that the index has already. An invalid definition is reported later, by the
 * command. */
static bool is_new_definition(const struct bytes *argv, uint32_t argc, uint32_t texts)
{
    struct buf why = {.tag = MEM_EXEC};
    struct definition *d = definition_new(0, 0, argv, argc, &why);
    bool is_new = d != NULL && (d->has_new_words || d->on_json ||
                                texts + d->texts_count > RELEASED_TEXT_FIELDS_MAX);
    if (d != NULL) definition_free(d);
    buf_free(&why);
    return is_new;
}

static bool adds_new_fields(const struct shard *s, const struct request *rq)
{
    const struct index *ix =
        catalog_look(engine_state_on(s, &search_engine), rq->key.db, rq->argv[1]);
    struct args a = {.v = rq->argv, .count = rq->argc, .at = 2};
    if (ix == NULL || search_alter_fault(&a) != NULL) return false;
    struct buf words = {.tag = MEM_EXEC};
    buf_add(&words, (struct bytes[]){rq->argv[1], BYTES_LIT("SCHEMA")}, 2 * sizeof *a.v);
    buf_add(&words, a.v + a.at, (a.count - a.at) * sizeof *a.v);
    bool is_new =
        is_new_definition((const void *)words.data, 2 + a.count - a.at, ix->def->texts_count);
    buf_free(&words);
    return is_new;
}

bool search_is_new_change(const struct shard *s, const struct request *rq)
{
    cmd_run *run = rq->spec->run;
    if (rq->spec->preset != PRESET_SEARCH || rq->spec->proxy != VIA_CATALOG) return false;
    if (search_may_repeat(rq->spec) || bytes_is(bytes_of(rq->spec->name), "FT.DROP")) return true;
    if (run == search__run_drop) return rq->argc > 2 && bytes_is(rq->argv[2], "_FORCEKEEPDOCS");
    if (run == search__run_alter) return adds_new_fields(s, rq);
    return run == search__run_create && is_new_definition(rq->argv + 1, rq->argc - 1, 0);
}
