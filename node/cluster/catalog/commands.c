/* node/cluster/catalog/commands.c: computes the commands that take a primary from the definitions it has
 * to those of the Raft log. It is pure, and worker 0 calls it.
 *
 * Drops come first and then creations, both in dependency order. An index, library, workspace or
 * retention rule is dropped only if the Raft log has its tombstone. */
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/scope.h"
#include "shard/rdb/rdb.h"
#include "shard/rdb/types.h"

#define PART_BYTES (4u << 20) /* A part ends with the command that makes it this large. */

struct writer {
    const struct defs *want;
    struct commands *out;
    struct buf words; /* The arguments of the command being written. */
    uint32_t count;
    uint32_t number;      /* That command's position among those of all parts. */
    struct buf libraries; /* The payload for FUNCTION RESTORE. */
};

static bool is_in_part(const struct writer *w)
{
    return w->number >= w->out->first && w->out->wire.len < PART_BYTES;
}

static void word(void *writer, struct bytes text)
{
    struct writer *w = writer;
    if (is_in_part(w)) reply_bulk(&(struct reply){.out = &w->words, .proto = 2}, text);
    w->count++;
}

static void end_command(struct writer *w)
{
    struct reply r = {.out = &w->out->wire, .proto = 2};
    if (is_in_part(w)) {
        reply_array(&r, 1 + w->count);
        reply_bulk_text(&r, "@APPLY");
        reply_raw(&r, buf_bytes(&w->words));
        w->out->count++;
    }
    w->out->total = ++w->number;
    w->words.len = w->count = 0;
}

static void words(struct writer *w, const struct bytes *all, size_t count)
{
    for (size_t i = 0; i < count; i++)
        word(w, all[i]);
}
#define BEGIN(w, name, ...)                                                                        \
    words(w, (const struct bytes[]){BYTES_LIT(name), __VA_ARGS__},                                 \
          1 + sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
#define COMMAND(w, name, ...) (BEGIN(w, name, __VA_ARGS__), end_command(w))

/* Writes `command` with the members of `bucket` that `other` lacks, if there are any. */
static void change_words(struct writer *w, const char *command, const struct def *bucket,
                         const struct def *other)
{
    for (uint32_t i = 1; bucket != NULL && i < bucket->count; i++) {
        if (def_set_has(other, bucket->words[i])) continue;
        if (w->count == 0) words(w, (const struct bytes[]){bytes_of(command), bucket->words[0]}, 2);
        word(w, bucket->words[i]);
    }
    if (w->count > 0) end_command(w);
}

/* ---- Commands that drop definitions. In these functions `want` is NULL or differs from `have`. */

static void rebuild_index(struct writer *w, struct bytes name)
{
    COMMAND(w, "FT.DROPINDEX", name);
    w->out->incomplete = true; /* The index's aliases and synonyms are dropped with it. */
}

/* Rebuilds the index if it has a synonym that the catalog lacks, since no command removes a
 * synonym. This happens if the index was dropped and recreated, and this node missed that. */
static void drop_synonyms(struct writer *w, const struct def *have, const struct def *want)
{
    if (w->out->incomplete || defs_find(w->want, def_key(DEF_INDEX, have->words[0])) == NULL)
        return;
    for (uint32_t i = 1; i < have->count && !w->out->incomplete; i++)
        if (!def_set_has(want, have->words[i])) rebuild_index(w, have->words[0]);
}

static void drop(struct writer *w, const struct def *have, const struct def *want)
{
    const struct def *tombstone =
        want == NULL ? defs_find(w->want, def_key_under(DEF_DROPPED, &have->key, "")) : NULL;
    struct bytes name = have->words[0];
    char id[SCOPE_ID_TEXT];
    enum def_kind kind = def_kind(have);
    if (kind == DEF_ALIAS && want == NULL) COMMAND(w, "FT.ALIASDEL", name);
    if (kind == DEF_SYNONYMS) drop_synonyms(w, have, want);
    if (kind == DEF_WORDS) change_words(w, "FT.DICTDEL", have, want);
    if (kind == DEF_INDEX && want != NULL && !def_extends(want, have)) rebuild_index(w, name);
    if (tombstone == NULL) return;
    if (kind == DEF_INDEX) COMMAND(w, "FT.DROPINDEX", name, def_word(tombstone, 1));
    if (kind == DEF_RULE) COMMAND(w, "TEMPORAL.RETAIN", name, BYTES_LIT("0"));
    if (kind == DEF_LIBRARY) COMMAND(w, "FUNCTION", BYTES_LIT("DELETE"), name);
    if (kind == DEF_WORKSPACE && name.len > 0 && scope_of(name).len == name.len)
        COMMAND(w, "WS", BYTES_LIT("DROP"), scope_id(name, id));
}

/* ---- Commands that create definitions. In these functions `have` is NULL or differs from
 * `want`. */

/* Writes one command for each group. SKIPINITIALSCAN has no effect, but without it a first word of
 * that spelling would be taken for the option. */
static void add_synonyms(struct writer *w, const struct def *have, const struct def *want)
{
    struct bytes last = BYTES_LIT("");
    for (uint32_t i = 1; i < want->count; i++) {
        struct bytes member = want->words[i];
        const uint8_t *gap = memchr(member.data, 0, member.len);
        if (gap == NULL || def_set_has(have, member)) continue;
        struct bytes group = bytes_view(member.data, (size_t)(gap - member.data));
        if (w->count > 0 && !bytes_equal(group, last)) end_command(w);
        if (w->count == 0)
            BEGIN(w, "FT.SYNUPDATE", want->words[0], group, BYTES_LIT("SKIPINITIALSCAN"));
        word(w, bytes_view(gap + 1, member.len - group.len - 1));
        last = group;
    }
}

/* Returns true if WS QUOTA can make the change. That is preferred because it also lets a
 * throttled workspace continue at once. */
static bool differs_in_quotas_only(const struct def *have, const struct def *want)
{
    enum { QUOTAS_FROM = 4, QUOTAS_TO = 10 };
    if (have == NULL || have->count != want->count || want->count < QUOTAS_TO) return false;
    for (uint32_t i = 0; i < want->count; i++)
        if ((i < QUOTAS_FROM || i >= QUOTAS_TO) && !bytes_equal(have->words[i], want->words[i]))
            return false;
    return true;
}

static void make(struct writer *w, const struct def *have, const struct def *want)
{
    enum def_kind kind = def_kind(want);
    if (kind == DEF_LIBRARY) {
        buf_add_byte(&w->libraries, RDB_OP_FUNCTION);
        rdb_add_text(&w->libraries, def_word(want, 1));
    } else if (kind == DEF_SYNONYMS) {
        add_synonyms(w, have, want);
    } else if (kind == DEF_WORDS) {
        change_words(w, "FT.DICTADD", want, have);
    } else if (kind == DEF_INDEX && have != NULL && def_extends(want, have)) {
        BEGIN(w, "FT.ALTER", want->words[0], BYTES_LIT("SCHEMA"), BYTES_LIT("ADD"));
        words(w, want->words + have->count, want->count - have->count);
    } else if (kind == DEF_WORKSPACE && differs_in_quotas_only(have, want)) {
        BEGIN(w, "WS", BYTES_LIT("QUOTA"));
        words(w, want->words + 3, 7);
    } else {
        def_say_command(want, word, w);
    }
    if (w->count > 0) end_command(w);
}

/* Loads all changed libraries in one command, because a function may have moved from one library
 * to another. */
static void restore_libraries(struct writer *w)
{
    if (w->libraries.len == 0) return;
    rdb_seal(&w->libraries, 0);
    COMMAND(w, "FUNCTION", BYTES_LIT("RESTORE"), buf_bytes(&w->libraries), BYTES_LIT("REPLACE"));
}

void commands__between(const struct defs *have, const struct defs *want, struct commands *out)
{
    static const enum def_kind kinds[] = {DEF_WORKSPACE, DEF_LIBRARY, DEF_RULE,    DEF_WORDS,
                                          DEF_INDEX,     DEF_ALIAS,   DEF_SYNONYMS};
    struct writer w = {
        .want = want, .out = out, .words.tag = MEM_CLUSTER, .libraries.tag = MEM_CLUSTER};
    const struct def *a, *b;
    for (size_t i = COUNT_OF(kinds); i-- > 0;) {
        struct def_range from = defs_of(have, kinds[i]), to = defs_of(want, kinds[i]);
        while (defs_next_difference(&from, &to, &a, &b))
            if (a != NULL) drop(&w, a, b);
    }
    for (size_t i = 0; i < COUNT_OF(kinds) && !out->incomplete; i++) {
        struct def_range from = defs_of(have, kinds[i]), to = defs_of(want, kinds[i]);
        while (defs_next_difference(&from, &to, &a, &b))
            if (b != NULL) make(&w, a, b);
    }
    restore_libraries(&w);
    buf_free(&w.words);
    buf_free(&w.libraries);
}
