/* See indexes.h. Redis replicates its search commands under internal names, such as FT._CREATEIFNX,
 * which do nothing if the command was already run. A table gives the ordinary command for each. */
#include "cli/copy/indexes.h"

#include <stdio.h>

#include "cli/copy/definitions.h"
#include "cli/output.h"
#include "shard/base/num.h"

#define PROBE_INDEX "moonctl-import-probe"

static const struct {
    const char *logged, *ordinary;
} names[] = {
    {"FT._CREATEIFNX", "FT.CREATE"},
    {"FT._ALTERIFNX", "FT.ALTER"},
    {"FT._DROPINDEXIFX", "FT.DROPINDEX"},
    {"FT._DROPIFX", "FT.DROPINDEX"},
    {"FT.DROP", "FT.DROPINDEX"},
    {"FT._ALIASADDIFNX", "FT.ALIASUPDATE"},
    {"FT.ALIASADD", "FT.ALIASUPDATE"},
    {"FT._ALIASDELIFX", "FT.ALIASDEL"},
    {NULL, "FT.SYNUPDATE"},
    {NULL, "FT.DICTADD"},
    {NULL, "FT.DICTDEL"},
};

static const char *ordinary_name(struct bytes name)
{
    (void)fields_skip(&name, "_"); /* Redis 8.10 may prefix the command name with an underscore. */
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_is(name, names[i].ordinary) ||
            (names[i].logged != NULL && bytes_is(name, names[i].logged)))
            return names[i].ordinary;
    return NULL;
}

/* Removes the TEMPORARY option, so the index becomes permanent, as it does in a snapshot. Returns
 * the new argument count. */
static uint32_t drop_temporary(struct bytes *argv, uint32_t argc)
{
    uint64_t count;
    for (uint32_t i = 2; i + 2 < argc && !bytes_is(argv[i], "SCHEMA"); i++) {
        if (!num_parse_u64(argv[i + 1], &count)) continue;
        if (bytes_is(argv[i], "TEMPORARY")) {
            memmove(argv + i, argv + i + 2, (argc - i - 2) * sizeof *argv);
            return argc - 2;
        }
        if ((bytes_is(argv[i], "PREFIX") || bytes_is(argv[i], "STOPWORDS")) && count < argc)
            i += 1 + (uint32_t)count;
    }
    return argc;
}

/* Sends the command. Returns the error if the target refused it permanently, or else empty text.
 * Other errors fail the sink. */
static struct bytes run(struct sink *s, uint32_t db, const char *name, const struct bytes *argv,
                        uint32_t argc)
{
    struct buf words = {.tag = MEM_CONN};
    buf_add(&words, argv, argc * sizeof *argv);
    *(struct bytes *)(void *)words.data = bytes_of(name);
    /* Leave out the options of FT.DROPINDEX, because Redis replicates the deletion of the documents
     * separately. */
    if (strcmp(name, "FT.DROPINDEX") == 0) argc = 2;
    if (strcmp(name, "FT.CREATE") == 0) argc = drop_temporary((void *)words.data, argc);
    struct bytes error =
        sink_drain(s) ? definition_try(s, db, (const void *)words.data, argc) : BYTES_LIT("");
    buf_free(&words);
    return error;
}

void indexes_load(struct sink *s, struct bytes commands, bool replaces)
{
    struct buf words = {.tag = MEM_CONN};
    for (uint32_t argc; sink_is_ok(s) && (argc = rdb_take_command(&commands, &words)) > 0;) {
        const struct bytes *argv = (const void *)words.data;
        const char *name = ordinary_name(argv[0]);
        if (name == NULL || argc < 2) continue;
        if (replaces && strcmp(name, "FT.CREATE") == 0) (void)run(s, 0, "FT.DROPINDEX", argv, 2);
        (void)run(s, 0, name, argv, argc);
    }
    buf_free(&words);
}

bool indexes_replay(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc)
{
    const char *name = ordinary_name(argv[0]);
    if (name == NULL || argc < 2) return false;
    struct bytes error = run(s, db, name, argv, argc);
    if (error.len > 0)
        fprintf(stderr, "WARNING: %s %s of the source does not come along: %.*s\n", name,
                output_name(argv[1]).text, BYTES_ARG(error));
    return true;
}

struct bytes indexes_try(struct sink *s, const struct bytes *argv, uint32_t argc)
{
    const struct bytes head[] = {argv[0], BYTES_LIT(PROBE_INDEX), BYTES_LIT("SKIPINITIALSCAN")};
    struct buf words = {.tag = MEM_CONN};
    buf_add(&words, head, sizeof head);
    buf_add(&words, argv + 2, (argc - 2) * sizeof *argv);
    struct bytes error = run(s, 0, "FT.CREATE", (const void *)words.data, argc + 1);
    if (error.len == 0) (void)run(s, 0, "FT.DROPINDEX", head, 2);
    buf_free(&words);
    return error;
}
