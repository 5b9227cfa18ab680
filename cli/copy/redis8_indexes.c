/* Collects the definitions of a snapshot, and writes them as the auxiliary RDB data of RediSearch
 * (for_redis8.h). Redis has indexes in database 0 only, and has no workspaces. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/store.h"
#include "cli/copy/definitions.h"
#include "cli/copy/for_redis8.h"
#include "cli/output.h"
#include "shard/base/scope.h"
#include "shard/rdb/indexes.h"
#include "shard/rdb/module.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"

enum { BEFORE_KEYS = 1, AFTER_KEYS };

void kept_definitions_init(struct kept_definitions *k)
{
    k->records = (struct buf){.tag = MEM_CONN};
    arena_init(&k->arena);
}

bool kept_definitions_add(struct kept_definitions *k, const struct wal_record *u)
{
    if (u->engine != ENGINE_SEARCH || u->argc < 3 || scope_of(u->args[1]).len > 0 ||
        (u->db != 0 && u->kind != SEARCH_WORDS))
        return false;
    struct bytes *args = arena_alloc(&k->arena, u->argc * sizeof *args);
    for (uint32_t i = 0; i < u->argc; i++) {
        args[i] = bytes_view(arena_alloc(&k->arena, u->args[i].len + 1), u->args[i].len);
        memcpy((void *)(uintptr_t)args[i].data, u->args[i].data, args[i].len);
    }
    struct wal_record copy = *u;
    copy.args = args;
    buf_add(&k->records, &copy, sizeof copy);
    return true;
}

static int by_word(const void *a, const void *b)
{
    return bytes_compare(((const struct rdb_synonym *)a)->word,
                         ((const struct rdb_synonym *)b)->word);
}

static bool add_index(const struct kept_definitions *k, const struct wal_record *index,
                      struct buf *out)
{
    struct buf aliases = {.tag = MEM_CONN}, synonyms = {.tag = MEM_CONN};
    struct bytes name = index->args[1];
    EACH_IN (const struct wal_record, u, &k->records) {
        if (u->kind == SEARCH_ALIAS && bytes_equal(u->args[2], name))
            buf_add(&aliases, &u->args[1], sizeof *u->args);
        if (u->kind != SEARCH_SYNONYMS || !bytes_equal(u->args[1], name)) continue;
        for (uint32_t i = 3; i < u->argc; i++)
            buf_add(&synonyms, &(struct rdb_synonym){u->args[i], u->args[2]},
                    sizeof(struct rdb_synonym));
    }
    const struct rdb_index ix = {.name = name,
                                 .options = index->args + 2,
                                 .options_count = index->argc - 2,
                                 .aliases = (const void *)aliases.data,
                                 .aliases_count = aliases.len / sizeof *ix.aliases,
                                 .synonyms = (const void *)synonyms.data,
                                 .synonyms_count = synonyms.len / sizeof *ix.synonyms};
    if (synonyms.len > 0) qsort(synonyms.data, ix.synonyms_count, sizeof *ix.synonyms, by_word);
    const char *refusal = rdb_save_index(out, &ix);
    if (refusal != NULL)
        fprintf(stderr, "left out: the index %s, since %s\n", output_name(name).text, refusal);
    buf_free(&aliases);
    buf_free(&synonyms);
    return refusal == NULL;
}

/* A dictionary may be split over several WAL records. The call for the first one writes the words
 * of all. */
static bool add_dictionary(const struct kept_definitions *k, const struct wal_record *first,
                           struct buf *out)
{
    struct buf words = {.tag = MEM_CONN};
    uint64_t count = 0;
    EACH_IN (const struct wal_record, u, &k->records) {
        if (u->kind != SEARCH_WORDS || !bytes_equal(u->args[1], first->args[1])) continue;
        if (u < first) return false;
        for (uint32_t i = 2; i < u->argc; i++, count++) {
            rdb_module_add_c_text(&words, u->args[i]);
            rdb_module_add_double(&words, 1);
        }
    }
    rdb_module_add_c_text(out, first->args[1]);
    rdb_module_add_unsigned(out, count);
    buf_add_bytes(out, buf_bytes(&words));
    buf_free(&words);
    return true;
}

static uint64_t write_kind(const struct kept_definitions *k, uint32_t kind, struct buf *out)
{
    struct buf all = {.tag = MEM_CONN};
    bool indexes = kind == SEARCH_INDEX;
    uint64_t count = 0;
    EACH_IN (const struct wal_record, u, &k->records)
        count += u->kind == kind && (indexes ? add_index : add_dictionary)(k, u, &all);
    if (count > 0) {
        buf_add_byte(out, RDB_OP_MODULE_AUX);
        rdb_module_add_name(out, indexes ? "ft_index0" : "scdtype00",
                            indexes ? RDB_INDEX_VERSION_WRITTEN : 1);
        rdb_module_add_unsigned(out, indexes ? BEFORE_KEYS : AFTER_KEYS);
        rdb_module_add_unsigned(out, count);
        buf_add_bytes(out, buf_bytes(&all));
        rdb_save_module_end(out);
    }
    buf_free(&all);
    return count;
}

uint64_t kept_definitions_write(struct kept_definitions *k, struct buf *out)
{
    uint64_t count = write_kind(k, SEARCH_INDEX, out);
    count += write_kind(k, SEARCH_WORDS, out);
    buf_free(&k->records);
    arena_free(&k->arena);
    return count;
}
