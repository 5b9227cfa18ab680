/* engines/search/query/explain.c: FT.EXPLAIN and FT.EXPLAINCLI, which print the parsed form of a
 * query. */
#include <stdarg.h>
#include <stdio.h>

#include "engines/search/query/find.h"
#include "shard/base/limits.h"

struct writer {
    struct buf *out;
    uint32_t depth;
};

static void line(const struct writer *w, const char *format, ...) PRINTF_LIKE(2, 3);
static void line(const struct writer *w, const char *format, ...)
{
    char text[512];
    va_list args;
    va_start(args, format);
    int len = vsnprintf(text, sizeof text, format, args);
    va_end(args);
    for (uint32_t i = 0; i < w->depth; i++)
        buf_addf(w->out, "  ");
    buf_add(w->out, text, len < (int)sizeof text ? (size_t)len : sizeof text - 1);
    buf_add_byte(w->out, '\n');
}

static void write_nodes(struct writer *w, const struct node *n);

static void write_group(struct writer *w, const char *name, const struct node *kids)
{
    line(w, "%s {", name);
    w->depth++;
    write_nodes(w, kids);
    w->depth--;
    line(w, "}");
}

#define TEXT(b) (int)(b).len, (const char *)(b).data

static void write_word(const struct writer *w, const struct node *n)
{
    static const char *const forms[] = {[TEXT_WORD] = "%.*s%.*s",
                                        [TEXT_EXACT] = "EXACT{%.*s%.*s}",
                                        [TEXT_PREFIX] = "PREFIX{%.*s%.*s*}",
                                        [TEXT_SUFFIX] = "SUFFIX{%.*s*%.*s}",
                                        [TEXT_INFIX] = "INFIX{%.*s*%.*s*}",
                                        [TEXT_WILDCARD] = "WILDCARD{%.*s%.*s}",
                                        [TEXT_FUZZY] = "FUZZY{%.*s%.*s}",
                                        [TEXT_PHRASE] = "EXACT PHRASE{%.*s%.*s}"};
    char field[128] = "";
    if (n->fields.count > 0) (void)snprintf(field, sizeof field, "@%.*s:", TEXT(n->fields.v[0]));
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    line(w, forms[n->term.how], TEXT(bytes_of(field)), TEXT(n->term.text));
#pragma GCC diagnostic pop
}

static void write_leaf(const struct writer *w, const struct node *n)
{
    struct bytes field = n->fields.count > 0 ? n->fields.v[0] : BYTES_LIT("");
    if (n->kind == NODE_TAG)
        line(w, "TAG:@%.*s {%s%.*s%s}", TEXT(field),
             n->how == TAGS_SUFFIX || n->how == TAGS_INFIX ? "*" : "", TEXT(n->text),
             n->how == TAGS_PREFIX || n->how == TAGS_INFIX ? "*" : "");
    else if (n->kind == NODE_RANGE)
        line(w, "NUMERIC {%f %s @%.*s %s %f}", n->range.min,
             n->range.above_min ? "<" : "<=", TEXT(field),
             n->range.below_max ? "<" : "<=", n->range.max);
    else if (n->kind == NODE_PLACE)
        line(w, "GEO @%.*s:{%f,%f --> %f m}", TEXT(field), n->longitude, n->latitude, n->radius_m);
    else if (n->kind == NODE_SHAPE)
        line(w, "GEOSHAPE @%.*s:{%.*s}", TEXT(field), TEXT(n->text));
    else if (n->kind == NODE_NEAR)
        line(w, "VECTOR {Vectors of @%.*s within %g}", TEXT(field), n->radius);
    else if (n->kind == NODE_MISSING)
        line(w, "ISMISSING{%.*s}", TEXT(field));
    else if (n->kind == NODE_PATH)
        line(w, "EXISTS{%.*s}", TEXT(n->text));
    else if (n->kind == NODE_KEYS)
        line(w, "KEYS {%u}", n->fields.count);
    else
        line(w, n->kind == NODE_ALL ? "<WILDCARD>" : "<empty>");
}

static void write_nodes(struct writer *w, const struct node *n)
{
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_AND)
            write_group(w, n->has_slop ? "INTERSECT NEAR" : "INTERSECT", n->kids);
        else if (n->kind == NODE_OR)
            write_group(w, "UNION", n->kids);
        else if (n->kind == NODE_NOT)
            write_group(w, "NOT", n->kids);
        else if (n->kind == NODE_OPTIONAL)
            write_group(w, "OPTIONAL", n->kids);
        else if (n->kind == NODE_WORD)
            write_word(w, n);
        else
            write_leaf(w, n);
    }
}

static void explain(const struct query *q, struct buf *out)
{
    struct writer w = {.out = out};
    const struct knn *knn = &q->knn;
    if (knn->k == 0) {
        write_nodes(&w, q->root);
        return;
    }
    line(&w, "VECTOR {K=%u nearest of @%.*s", knn->k, TEXT(knn->field));
    w.depth++;
    write_nodes(&w, q->root);
    w.depth--;
    line(&w, "}");
}

static void reply_lines(struct reply *r, struct bytes text)
{
    int64_t count = 0;
    struct reply_later later = reply_later(r, '*');
    for (const uint8_t *end; text.len > 0; count++) {
        end = memchr(text.data, '\n', text.len);
        size_t len = end == NULL ? text.len : (size_t)(end - text.data);
        reply_bulk(r, bytes_view(text.data, len));
        len += end != NULL;
        text = bytes_view(text.data + len, text.len - len);
    }
    reply_later_done(r, later, count);
}

/* The explanation depends only on the arguments, but the index must exist. */
static void join_explain(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct buf *text = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (!answers_failed(c, part, parts, count)) {
        if (c->spec->traits & TRAIT_REPLIES_LINES)
            reply_lines(c->reply, buf_bytes(text));
        else
            reply_bulk(c->reply, buf_bytes(text));
    }
    buf_free(text);
    mem_free(MEM_EXEC, text, sizeof *text);
}

void search__run_explain(struct call *c)
{
    struct buf why, *text = mem_alloc(MEM_EXEC, sizeof *text);
    struct arena arena;
    struct find f;
    struct query q;
    arena_init(&arena);
    buf_init(&why, MEM_EXEC);
    buf_init(text, MEM_EXEC);
    if (find_read(&f, c->argv, c->argc, &arena, &why) && find_read_query(&f, &q, &arena, &why)) {
        explain(&q, text);
        ask_info(c, c->argv[1], join_explain, text);
    } else {
        buf_add_byte(&why, 0);
        reply_error(c->reply, (const char *)why.data);
        mem_free(MEM_EXEC, text, sizeof *text);
    }
    buf_free(&why);
    arena_free(&arena);
}
