#include "cli/copy/definitions.h"

#include "shard/base/minmax.h"
#include "shard/base/scope.h"

#define WORKSPACE_ARGS_MIN 9u /* The arguments are: name ID id KEYS n BYTES n OPS n. */

struct bytes definition_name(const struct wal_record *u, char scratch[static 40])
{
    struct scope scope;
    if (u->engine == ENGINE_SEARCH && u->kind <= SEARCH_SYNONYMS && u->argc >= 2 &&
        u->args[1].len > 0)
        return u->args[1];
    if (u->engine == ENGINE_HISTORY && u->kind == HISTORY_RULE && u->argc >= 3)
        return u->args[0].len > 0 ? u->args[0] : BYTES_LIT("");
    if (u->engine != ENGINE_WORKSPACE || u->kind > WORKSPACE_DROP || u->argc < WORKSPACE_ARGS_MIN ||
        !scope_from_id(u->args[2], &scope))
        return bytes_view(NULL, 0);
    return bytes_view(memcpy(scratch, scope.text, scope.len), scope.len);
}

static bool says(struct bytes error, const char *words)
{
    return memmem(error.data, error.len, words, strlen(words)) != NULL;
}

static bool was_done(const struct resp_value *reply)
{
    static const char *const done[] = {"already exists", "not found",    "nknown index",
                                       "nknown Index",   "o such index", "does not exist",
                                       "Duplicate field"};
    for (size_t i = 0; i < COUNT_OF(done) && reply->type == RESP_ERROR; i++)
        if (says(reply->text, done[i])) return true;
    return false;
}

bool definition_call(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc)
{
    const struct resp_value *reply = sink_call(s, s->lanes, db, argv, argc);
    if (was_done(reply)) return false;
    sink_expect(s, reply, argv[0]);
    return true;
}

struct bytes definition_try(struct sink *s, uint32_t db, const struct bytes *argv, uint32_t argc)
{
    const struct resp_value *reply = sink_call(s, s->lanes, db, argv, argc);
    if (reply->type != RESP_ERROR || was_done(reply)) return BYTES_LIT("");
    if (sink_error_is_final(reply->text)) return reply->text;
    sink_expect(s, reply, argv[0]);
    return BYTES_LIT("");
}

/* Sends a definition's command. SKIPINITIALSCAN is removed from an index, because it must still
 * index the keys that were just restored. */
static bool call(struct sink *s, const struct wal_record *u, const char *command,
                 const struct bytes *args, uint32_t argc)
{
    struct buf words = {.tag = MEM_CONN};
    for (struct bytes rest = bytes_of(command); rest.len > 0;) {
        struct bytes word = fields_cut(&rest, ' ');
        buf_add(&words, &word, sizeof word);
    }
    bool in_options = u->engine == ENGINE_SEARCH && u->kind == SEARCH_INDEX;
    for (uint32_t i = 0; i < argc; i++) {
        in_options &= i == 0 || !bytes_is(args[i], "SCHEMA");
        if (i == 0 || !in_options || !bytes_is(args[i], "SKIPINITIALSCAN"))
            buf_add(&words, &args[i], sizeof *args);
    }
    bool is_new =
        definition_call(s, u->db, (const void *)words.data, (uint32_t)(words.len / sizeof *args));
    buf_free(&words);
    return is_new;
}

static bool apply_workspace(struct sink *s, const struct wal_record *u)
{
    if (u->kind == WORKSPACE_DROP) return call(s, u, "WS DROP", u->args + 2, 1);
    return call(s, u, "WS CREATE", u->args, (uint32_t)min_u64(u->argc, WORKSPACE_ARGS_MIN + 2));
}

bool definition_apply(struct sink *s, const struct wal_record *u)
{
    static const char *const commands[] = {
        "",           "FT.CREATE",  "FT.DROPINDEX", "FT.ALIASUPDATE", "FT.ALIASDEL",
        "FT.DICTADD", "FT.DICTDEL", "FT.SYNUPDATE"};
    if (definition_name(u, (char[40]){0}).data == NULL) return true;
    if (u->engine == ENGINE_WORKSPACE) return apply_workspace(s, u);
    if (u->engine == ENGINE_SEARCH) return call(s, u, commands[u->kind], u->args + 1, u->argc - 1);
    /* Skip a retention rule with a fourth argument: that names the index that creates the rule
     * itself. */
    return u->argc > 3 || call(s, u, "TEMPORAL.RETAIN", u->args, 2);
}

void definition_extend(struct sink *s, const struct wal_record *u, uint32_t known)
{
    struct buf words = {.tag = MEM_CONN};
    const struct bytes head[] = {BYTES_LIT("FT.ALTER"), u->args[1], BYTES_LIT("SCHEMA"),
                                 BYTES_LIT("ADD")};
    buf_add(&words, head, sizeof head);
    buf_add(&words, u->args + known, (u->argc - known) * sizeof *head);
    (void)definition_call(s, u->db, (const void *)words.data, (uint32_t)(words.len / sizeof *head));
    buf_free(&words);
}

void library_load(struct sink *s, struct bytes code)
{
    sink_expect(s,
                SINK_CALL(s, s->lanes, 0, BYTES_LIT("FUNCTION"), BYTES_LIT("LOAD"),
                          BYTES_LIT("REPLACE"), code),
                BYTES_LIT("a library"));
}
