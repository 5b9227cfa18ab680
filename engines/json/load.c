/* Builds a document from the text in an RDB file, on the thread of its shard. A long text is cut into
 * runs of items, which are parsed and appended one after another. A container or a string that is too
 * long for a run is appended empty, and then filled in the same way. */
#include "engines/json/document.h"
#include "engines/json/text.h"
#include "shard/base/memory/headroom.h"

#define RUN_BYTES (32u << 10)
#define STRING_RUN_BYTES (1u << 20)
#define RUN_COPIES 3u /* A run is held as text, as a flat value, and in the document. */

struct loader {
    struct rdb_in *in;
    struct rdb_text text;
    struct engine_value *document;
    struct buf run;   /* The text of the next items, in the brackets of their container. */
    struct buf place; /* The path to that container. */
    struct buf back;  /* Text that is to be read again, last byte first. */
};

static bool refuse(struct loader *l, const char *error)
{
    return rdb_fail(l->in, error == json_no_memory ? RC_NOMEM : RC_CORRUPT,
                    "a JSON document cannot be read: %s", error);
}

/* Returns -1 at the end of the text, or after an error. */
static inline int take(struct loader *l)
{
    struct rdb_text *t = &l->text;
    if (l->back.len > 0) return l->back.data[--l->back.len];
    if (t->piece.len == 0) {
        if (t->left == 0 || !rdb_text_next(l->in, t)) return -1;
        if (!headroom_has(RUN_COPIES * (l->run.len + t->piece.len)) ||
            !buf_try_room(&l->run, t->piece.len + 2)) {
            (void)refuse(l, json_no_memory);
            return -1;
        }
    }
    t->piece.len--;
    return *t->piece.data++;
}

static int take_visible(struct loader *l)
{
    for (;;) {
        int c = take(l);
        if (c != ' ' && c != '\n' && c != '\r' && c != '\t') return c;
    }
}

static bool opens(int c)
{
    return c == '[' || c == '{';
}

static uint8_t closer_of(int opener)
{
    return opener == '[' ? ']' : opener == '{' ? '}' : '"';
}

/* Ends the run with an empty container or string in place of the one that opens at `at`. */
static int cut_at(struct loader *l, size_t at)
{
    while (l->run.len > at + 1)
        buf_add_byte(&l->back, l->run.data[--l->run.len]);
    buf_add_byte(&l->run, closer_of(l->run.data[at]));
    return l->run.data[at];
}

/* Collects a run, and returns what ended it: a comma, a closing bracket, the opening bracket or quote
 * of a last item that is still to be filled, or -1. */
static int take_run(struct loader *l)
{
    bool in_string = false, is_escaped = false, is_name = l->run.data[0] == '{';
    size_t depth = 0, opened = 0;
    for (int c; (c = take(l)) >= 0;) {
        if (in_string) {
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
        } else if (opens(c)) {
            if (depth++ == 0) opened = l->run.len;
        } else if (c == ']' || c == '}') {
            if (depth-- == 0) return c;
        } else if (c == ',' && depth == 0 && l->run.len >= RUN_BYTES) {
            return c;
        } else {
            in_string = c == '"';
            if (depth == 0 && in_string) opened = l->run.len;
            if (depth == 0 && (c == ',' || c == ':')) is_name = c == ',' && l->run.data[0] == '{';
        }
        buf_add_byte(&l->run, (uint8_t)c);
        if (depth > 0 && l->run.len - opened > RUN_BYTES) return cut_at(l, opened);
        if (in_string && !is_name && l->run.len - opened > STRING_RUN_BYTES)
            return cut_at(l, opened);
    }
    return -1;
}

/* Returns the offset of the quote that begins the run's last string. */
static size_t find_last_name(struct bytes run)
{
    size_t last = 0;
    for (size_t i = 0; i < run.len; i++) {
        if (run.data[i] != '"') continue;
        for (last = i++; run.data[i] != '"'; i++)
            i += run.data[i] == '\\';
    }
    return last;
}

/* Adds the last item of a valid run to the place. Its name comes from the text, because the parser
 * moves a member whose name occurs twice. */
static bool enter_last(struct loader *l, uint32_t count)
{
    if (l->run.data[0] == '[') {
        json_add_step(&l->place, (struct json_step){.index = count - 1});
        return true;
    }
    struct arena arena;
    size_t at = find_last_name(bytes_view(l->run.data, l->run.len - strlen("[]}")));
    arena_init(&arena);
    struct json_parsed name =
        json_parse_first(bytes_view(l->run.data + at, l->run.len - at), &arena);
    if (name.value != NULL)
        json_add_step(&l->place, (struct json_step){json_string_of(name.value), 0});
    arena_free(&arena);
    return name.value != NULL || refuse(l, name.error);
}

/* Sets the root if `count` is NULL. Otherwise it appends to the string or container at the place,
 * which has `above` containers around it, and counts the items. */
static bool apply(struct loader *l, struct bytes text, uint32_t above, uint32_t *count)
{
    struct arena arena;
    arena_init(&arena);
    struct json_parsed p = json_parse(text, &arena);
    if (p.error == NULL && above + p.depth > JSON_DEPTH_MAX) p.error = "recursion limit exceeded";
    bool has_items = p.error == NULL && count != NULL && json_is_container(p.value);
    if (has_items && json_count(p.value) == 0) p.error = "expected value";
    if (p.error == NULL) {
        struct json_edit e = {.verb = count != NULL ? EDIT_APPEND : EDIT_SET,
                              .place = buf_bytes(&l->place),
                              .value = p.value};
        json_apply_edits(l->document, (struct json_edits){.next = e, .is_trusted = true});
        if (has_items) *count += json_count(p.value);
    }
    arena_free(&arena);
    return p.error == NULL || refuse(l, p.error);
}

/* True if the byte after this text begins a character, and the text ends neither inside a \\u escape
 * nor between the two of a surrogate pair. */
static bool may_cut_string(struct bytes text, int next)
{
    if ((next & 0xc0) == 0x80) return false;
    const uint8_t *last = text.data + text.len - 6;
    if (memmem(last + 1, 5, "\\u", 2) != NULL) return false;
    return memcmp(last, "\\u", 2) != 0 || (last[2] | 0x20) != 'd' || !strchr("89abAB", last[3]);
}

static bool fill_string(struct loader *l)
{
    bool is_escaped = false;
    uint32_t unused;
    l->run.len = 0;
    buf_add_byte(&l->run, '"');
    for (int c; (c = take(l)) >= 0; is_escaped = !is_escaped && c == '\\') {
        if (!is_escaped && (c == '"' || (l->run.len > STRING_RUN_BYTES &&
                                         may_cut_string(buf_bytes(&l->run), c)))) {
            buf_add_byte(&l->run, '"');
            if (!apply(l, buf_bytes(&l->run), 0, &unused)) return false;
            if (c == '"') return true;
            l->run.len = 1;
        }
        buf_add_byte(&l->run, (uint8_t)c);
    }
    return refuse(l, "EOF while parsing a string");
}

static bool fill(struct loader *l, int opener, uint32_t above)
{
    if (opener == '"') return fill_string(l);
    size_t place_len = l->place.len;
    uint32_t count = 0;
    int c = take_visible(l);
    if (c == closer_of(opener)) return true;
    if (c < 0) return refuse(l, "EOF while parsing a value");
    buf_add_byte(&l->back, (uint8_t)c);
    do {
        l->run.len = 0;
        buf_add_byte(&l->run, (uint8_t)opener);
        if ((c = take_run(l)) < 0) break;
        buf_add_byte(&l->run, closer_of(opener));
        if (!apply(l, buf_bytes(&l->run), above, &count)) return false;
        if (!opens(c) && c != '"') continue;
        if (!enter_last(l, count) || !fill(l, c, above + 1)) return false;
        l->place.len = place_len;
        c = take_visible(l);
    } while (c == ',');
    return c == closer_of(opener) || refuse(l, "expected `,` or a closing bracket");
}

static bool load_long(struct loader *l)
{
    int c = take_visible(l);
    const uint8_t empty[] = {(uint8_t)c, closer_of(c)};
    if (opens(c) || c == '"')
        return apply(l, bytes_view(empty, sizeof empty), 0, NULL) && fill(l, c, 0) &&
               (take_visible(l) < 0 || refuse(l, "trailing characters"));
    for (; c >= 0; c = take(l))
        buf_add_byte(&l->run, (uint8_t)c);
    return l->in->rc == RC_OK && apply(l, buf_bytes(&l->run), 0, NULL);
}

bool json_load(struct rdb_in *in, struct rdb_text text, struct engine_value *document)
{
    struct loader l = {.in = in, .text = text, .document = document};
    if (text.left == 0) return apply(&l, text.piece, 0, NULL);
    l.run.tag = l.place.tag = l.back.tag = MEM_EXEC;
    bool ok = load_long(&l) && in->rc == RC_OK;
    buf_free(&l.run);
    buf_free(&l.place);
    buf_free(&l.back);
    return ok;
}
