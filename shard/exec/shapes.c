/* The table of shapes has a fixed size. A shape's hash chooses one of its sets, each with its own lock, and
 * in a full set a new shape replaces the one that has taken the least time. */
#include "shard/exec/shapes.h"

#include <ctype.h>
#include <pthread.h>
#include <stdlib.h>

#include "shard/base/hash.h"
#include "shard/resp/reply.h"

#define SETS 32u
#define WAYS 8u
#define READ_BYTES_MAX (64u << 10) /* The limit applies to each argument. */
#define READ_ARGS_MAX 128u

static struct set {
    pthread_mutex_t lock;
    uint64_t hashes[WAYS], total_ns[WAYS];
    struct shape_row rows[WAYS];
} sets[SETS];
static pthread_once_t once = PTHREAD_ONCE_INIT;

static void init_locks(void)
{
    for (uint32_t i = 0; i < SETS; i++)
        (void)pthread_mutex_init(&sets[i].lock, NULL);
}

static struct set *lock_set(uint64_t number)
{
    (void)pthread_once(&once, init_locks);
    (void)pthread_mutex_lock(&sets[number % SETS].lock);
    return &sets[number % SETS];
}

/* ---- Making shapes */

static void put(struct shape *s, uint8_t c)
{
    bool is_space = byte_is_space(c);
    if (is_space && (s->text_len == 0 || s->text[s->text_len - 1] == ' ')) return;
    if (s->text_len < sizeof s->text) s->text[s->text_len++] = (char)(is_space ? ' ' : c);
}

static void put_text(struct shape *s, struct bytes text)
{
    for (size_t i = 0; i < text.len && s->text_len < sizeof s->text; i++)
        put(s, text.data[i]);
}

/* A run of values counts as one, so that a list's length makes no new shape. */
static void put_value(struct shape *s)
{
    uint8_t len = s->text_len;
    while (len > 0 && s->text[len - 1] != 0 && strchr(" ,|.-+", s->text[len - 1]) != NULL)
        len--;
    if (len > 0 && s->text[len - 1] == '?') {
        memset(s->text + len, 0, s->text_len - len);
        s->text_len = len;
    } else {
        put(s, '?');
    }
}

static bool is_letter(uint8_t c)
{
    return isalnum(c) || c == '_' || c == '\\' || c >= 0x80;
}

/* Returns the end of the word, the quoted text or the single mark at `at`. */
static size_t token_end(struct bytes text, size_t at, bool is_cypher)
{
    uint8_t first = text.data[at];
    bool is_quoted = first == '"' || (is_cypher && first == '\'');
    if (!is_quoted && !is_letter(first)) return at + 1;
    for (at += is_quoted;
         at < text.len && (is_quoted ? text.data[at] != first : is_letter(text.data[at]));)
        at += text.data[at] == '\\' ? 2 : 1;
    return at + is_quoted < text.len ? at + is_quoted : text.len;
}

static size_t list_end(struct bytes text, size_t at)
{
    uint32_t depth = 0;
    do {
        depth += (uint32_t)((text.data[at] == '[') - (text.data[at] == ']'));
        at = token_end(text, at, true);
    } while (depth > 0 && at < text.len);
    return at;
}

/* In Cypher the values are texts, numbers and lists. In a search they are all words but names. */
static void put_query(struct shape *s, struct bytes text, bool is_cypher)
{
    if (text.len > READ_BYTES_MAX) text.len = READ_BYTES_MAX;
    for (size_t at = 0, end; at < text.len && s->text_len < sizeof s->text; at = end) {
        uint8_t c = text.data[at], before = at > 0 ? text.data[at - 1] : ' ';
        bool is_list = is_cypher && c == '[' && before != '-';
        end = is_list ? list_end(text, at) : token_end(text, at, is_cypher);
        struct bytes token = bytes_view(text.data + at, end - at);
        bool is_name = before == '@' || before == '$' ||
                       (is_cypher ? is_letter(c) && !isdigit(c) : before == '[' && isupper(c));
        if (is_name || (token.len == 1 && !is_letter(c)))
            put_text(s, token);
        else
            put_value(s);
    }
}

/* The options that decide what a search costs, with the fields that they name. */
static void put_options(struct shape *s, const struct bytes *argv, uint32_t argc)
{
    static const char *const words[] = {"APPLY",  "FILTER",    "GROUPBY", "HIGHLIGHT",
                                        "LOAD",   "NOCONTENT", "REDUCE",  "SORTBY",
                                        "SPARSE", "SUMMARIZE", "VSIM"};
    for (uint32_t i = 0; i < argc && i < READ_ARGS_MAX; i++) {
        uint64_t count;
        if (bytes_is(argv[i], "PARAMS") && i + 1 < argc && num_parse_u64(argv[i + 1], &count) &&
            count < argc) {
            i += 1 + (uint32_t)count;
            continue;
        }
        for (uint32_t k = 0; k < COUNT_OF(words); k++) {
            if (!bytes_is(argv[i], words[k])) continue;
            put(s, ' ');
            put_text(s, bytes_of(words[k]));
        }
        bool is_field = i > 0 &&
                        (bytes_is(argv[i - 1], "SORTBY") || bytes_is(argv[i - 1], "REDUCE")) &&
                        argv[i].len > 0 && isalpha(argv[i].data[0]);
        if (!is_field && !bytes_begins(argv[i], "@")) continue;
        put(s, ' ');
        is_field ? put_text(s, argv[i]) : put_query(s, argv[i], false);
    }
}

void shapes_note_query(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       uint64_t ns, bool failed)
{
    bool is_cypher = spec->preset != PRESET_SEARCH;
    uint32_t at = bytes_begins(bytes_of(spec->syntax), "index-name SEARCH query") ? 3 : 2;
    if (argc <= at ||
        (!is_cypher && at == 2 && !bytes_begins(bytes_of(spec->syntax), "index-name query")))
        return;
    struct shape s = {.scope = scope_copy(argv[1])};
    struct bytes name = scope_strip(argv[1]);
    for (size_t i = 0; i + 1 < sizeof s.command && spec->name[i] != 0; i++)
        s.command[i] = (char)tolower(spec->name[i]);
    s.name_len = (uint8_t)(name.len < sizeof s.name ? name.len : sizeof s.name);
    if (name.len > 0) memcpy(s.name, name.data, s.name_len);
    put_query(&s, argv[at], is_cypher);
    if (!is_cypher) put_options(&s, argv + at + 1, argc - at - 1);
    shapes_note(&s, ns, failed ? SHAPE_ERROR : SHAPE_OK);
}

/* A key keeps what stands before its first colon, unless that has digits. */
void shape_add_command(struct shape *s, const struct cmd_spec *spec, const struct bytes *argv,
                       uint32_t argc)
{
    struct shape one = {.text_len = 0};
    put_text(&one, bytes_of(spec->name));
    if (spec->keys.first > 0 && (uint32_t)spec->keys.first < argc) {
        struct bytes key = scope_strip(argv[spec->keys.first]);
        size_t len = 0;
        while (len < key.len && len < 32 && key.data[len] != ':' && !isdigit(key.data[len]))
            len++;
        put(&one, ' ');
        put_text(&one, bytes_view(key.data, len < key.len && key.data[len] == ':' ? len + 1 : 0));
        put(&one, '?');
    }
    put(&one, ';');
    if (memmem(s->text, s->text_len, one.text, one.text_len) != NULL) return;
    put(s, ' ');
    put_text(s, bytes_view(one.text, one.text_len));
}

/* ---- The table */

void shapes_note(const struct shape *s, uint64_t ns, enum shape_outcome outcome)
{
    uint64_t hash = hash_bytes(bytes_view(s, offsetof(struct shape, text) + s->text_len));
    struct set *set = lock_set(hash);
    uint32_t way = 0, least = 0;
    for (; way < WAYS && (set->hashes[way] != hash || set->rows[way].calls == 0); way++)
        if (set->total_ns[way] < set->total_ns[least]) least = way;
    if (way == WAYS) {
        set->hashes[way = least] = hash;
        set->total_ns[way] = 0;
        set->rows[way] = (struct shape_row){.shape = *s};
    }
    struct shape_row *row = &set->rows[way];
    set->total_ns[way] += ns + 1; /* Only a free place has 0. */
    row->calls++;
    row->total_us = set->total_ns[way] / 1000;
    if (ns / 1000 > row->max_us) row->max_us = ns / 1000;
    row->errors += outcome == SHAPE_ERROR;
    row->conflicts += outcome == SHAPE_CONFLICT;
    (void)pthread_mutex_unlock(&set->lock);
}

/* Without `rows`, it empties them. */
static void visit(struct bytes scope, struct buf *rows)
{
    for (uint32_t i = 0; i < SETS; i++) {
        struct set *set = lock_set(i);
        for (uint32_t way = 0; way < WAYS; way++) {
            struct shape_row *row = &set->rows[way];
            if (row->calls == 0 || !scope_holds(scope, scope_bytes(&row->shape.scope))) continue;
            if (rows != NULL)
                buf_add(rows, row, sizeof *row);
            else
                set->total_ns[way] = row->calls = 0;
        }
        (void)pthread_mutex_unlock(&set->lock);
    }
}

void shapes_list(struct bytes scope, struct buf *rows)
{
    visit(scope, rows);
}

void shapes_reset(struct bytes scope)
{
    visit(scope, NULL);
}

/* ---- Replies */

static int by_shape(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct shape));
}

static int by_time(const void *a, const void *b)
{
    uint64_t x = ((const struct shape_row *)a)->total_us,
             y = ((const struct shape_row *)b)->total_us;
    return x != y ? (x < y) - (x > y) : by_shape(a, b);
}

static void reply_row(struct reply *r, const struct shape_row *row)
{
    static const char *const names[] = {"command",  "name",   "shape",  "workspace", "calls",
                                        "total_us", "max_us", "errors", "conflicts"};
    const struct shape *s = &row->shape;
    char id[SCOPE_ID_TEXT];
    const struct bytes texts[] = {
        bytes_of(s->command), bytes_view(s->name, s->name_len), bytes_view(s->text, s->text_len),
        s->scope.len > 0 ? scope_id(scope_bytes(&s->scope), id) : BYTES_LIT("")};
    const uint64_t numbers[] = {row->calls, row->total_us, row->max_us, row->errors,
                                row->conflicts};
    reply_map(r, COUNT_OF(names));
    for (uint32_t i = 0; i < COUNT_OF(names); i++) {
        reply_bulk_text(r, names[i]);
        i < COUNT_OF(texts) ? reply_bulk(r, texts[i])
                            : reply_i64(r, (int64_t)numbers[i - COUNT_OF(texts)]);
    }
}

void shapes_reply(struct buf *rows, struct reply *reply)
{
    struct shape_row *all = (void *)rows->data;
    size_t count = rows->len / sizeof *all, kept = 0;
    if (count > 0) qsort(all, count, sizeof *all, by_shape);
    for (size_t i = 0; i < count; i++) {
        if (kept == 0 || by_shape(&all[kept - 1], &all[i]) != 0) {
            all[kept++] = all[i];
            continue;
        }
        struct shape_row *sum = &all[kept - 1];
        sum->calls += all[i].calls;
        sum->total_us += all[i].total_us;
        if (all[i].max_us > sum->max_us) sum->max_us = all[i].max_us;
        sum->errors += all[i].errors;
        sum->conflicts += all[i].conflicts;
    }
    if (kept > 0) qsort(all, kept, sizeof *all, by_time);
    if (kept > SETS * WAYS) kept = SETS * WAYS;
    reply_array(reply, (int64_t)kept);
    for (size_t i = 0; i < kept; i++)
        reply_row(reply, &all[i]);
}
