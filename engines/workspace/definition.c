/* Parses a definition: name [TAGGED | SPREAD] [TOKEN token | HASH hash] [KEYS n] [BYTES n] [OPS n]
 * [ID id] */
#include "engines/workspace/records.h"
#include "engines/workspace/workspace_priv.h"
#include "shard/base/num.h"

#define USAGE                                                                                      \
    "ERR syntax error: use WS CREATE name [TAGGED | SPREAD] [TOKEN token] [KEYS n] [BYTES n] "     \
    "[OPS n] [ID id]"

static const char *const quota_words[QUOTAS] = {"KEYS", "BYTES", "OPS"};

/* Hashes a token, with the workspace's key prefix as the salt. */
static void hash_token(const struct scope *scope, struct bytes token, char out[static SHA256_TEXT])
{
    char text[SCOPE_BYTES_MAX + WORKSPACE_TOKEN_MAX];
    memcpy(text, scope->text, scope->len);
    memcpy(text + scope->len, token.data, token.len);
    sha256_text(bytes_view(text, scope->len + token.len), out);
}

bool workspace_token_fits(const struct workspace_definition *def, struct bytes token)
{
    char hash[SHA256_TEXT];
    uint8_t differs = 0;
    if (!def->has_token) return token.len == 0;
    if (token.len == 0 || token.len > WORKSPACE_TOKEN_MAX) return false;
    hash_token(&def->scope, token, hash);
    for (size_t i = 0; i < sizeof hash; i++) /* The comparison takes constant time. */
        differs |= (uint8_t)(hash[i] ^ def->token_hash[i]);
    return differs == 0;
}

static uint32_t quota_named(struct bytes word)
{
    uint32_t kind = 0;
    while (kind < QUOTAS && !bytes_is(word, quota_words[kind]))
        kind++;
    return kind;
}

static const char *parse_quota(struct bytes kind, struct bytes value,
                               struct workspace_definition *def)
{
    uint32_t quota = quota_named(kind);
    uint64_t n;
    if (quota == QUOTAS) return "ERR unknown quota: use KEYS, BYTES or OPS";
    if (!(quota == QUOTA_BYTES ? num_parse_size : num_parse_u64)(value, &n) || n > INT64_MAX)
        return "ERR a quota is a whole number, or 0 for no limit; BYTES also takes units, as in "
               "64mb";
    def->quota[quota] = (int64_t)n;
    return NULL;
}

const char *workspace_parse_quotas(const struct bytes *argv, uint32_t argc,
                                   struct workspace_definition *def)
{
    const char *error = argc % 2 != 0 ? "ERR syntax error: use WS QUOTA id KEYS|BYTES|OPS n" : NULL;
    for (uint32_t i = 0; error == NULL && i < argc; i += 2)
        error = parse_quota(argv[i], argv[i + 1], def);
    return error;
}

static const char *parse_option(struct bytes word, struct bytes value,
                                struct workspace_definition *def, struct bytes *token)
{
    if (bytes_is(word, "TOKEN") || bytes_is(word, "SECRET")) {
        if (value.len == 0 || value.len > WORKSPACE_TOKEN_MAX)
            return "ERR a workspace token has 1 to 1024 bytes";
        *token = value;
        def->has_token = true;
    } else if (bytes_is(word, "HASH") && value.len == SHA256_TEXT) {
        memcpy(def->token_hash, value.data, value.len);
        def->has_token = true;
    } else if (bytes_is(word, "ID")) {
        if (!scope_from_id(value, &def->scope) || def->scope.len == 0)
            return WORKSPACE_BAD_ID ": ID takes an id that WS CREATE has returned";
    } else {
        return quota_named(word) == QUOTAS ? USAGE : parse_quota(word, value, def);
    }
    return NULL;
}

const char *workspace_parse(const struct bytes *argv, uint32_t argc,
                            struct workspace_definition *out)
{
    struct bytes token = {0};
    bool has_mode = false;
    if (argc == 0 || argv[0].len == 0) return "ERR workspace name is empty: give it 1 to 64 bytes";
    if (argv[0].len > WORKSPACE_NAME_MAX) return "ERR workspace name exceeds 64 bytes";
    *out = (struct workspace_definition){.name_len = (uint8_t)argv[0].len};
    memcpy(out->name, argv[0].data, argv[0].len);
    for (uint32_t i = 1; i < argc; i++) {
        if (!has_mode && (bytes_is(argv[i], "TAGGED") || bytes_is(argv[i], "SPREAD"))) {
            out->spread = bytes_is(argv[i], "SPREAD");
            has_mode = true;
            continue;
        }
        const char *error = ++i == argc ? USAGE : parse_option(argv[i - 1], argv[i], out, &token);
        if (error != NULL) return error;
    }
    if (out->scope.len == 0) return NULL;
    bool spread = !scope_is_tagged(scope_bytes(&out->scope));
    if (has_mode && spread != out->spread)
        return "ERR the mode of a workspace is part of its id: create a new workspace for another "
               "mode";
    out->spread = spread;
    if (token.len > 0) hash_token(&out->scope, token, out->token_hash);
    return NULL;
}

void workspace_write(const struct workspace_definition *def, uint32_t kind, engine_put *put,
                     void *to)
{
    char id[SCOPE_ID_TEXT], numbers[QUOTAS][NUM_I64_TEXT_MAX];
    struct bytes args[WORKSPACE_RECORD_ARGS_MAX] = {bytes_view(def->name, def->name_len),
                                                    BYTES_LIT("ID"),
                                                    scope_id(scope_bytes(&def->scope), id)};
    uint32_t argc = 3;
    for (uint32_t i = 0; i < QUOTAS; i++) {
        args[argc++] = bytes_of(quota_words[i]);
        args[argc++] = bytes_view(numbers[i], num_format_i64(numbers[i], def->quota[i]));
    }
    if (def->has_token) {
        args[argc++] = BYTES_LIT("HASH");
        args[argc++] = bytes_view(def->token_hash, SHA256_TEXT);
    }
    put(to,
        &(struct engine_record){.kind = kind, .slot = ENGINE_SLOT_ALL, .args = args, .argc = argc});
}
