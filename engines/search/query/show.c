#include "engines/search/query/show.h"

static bool refuse(struct buf *why, const char *option)
{
    buf_addf(why, "Bad arguments for %s", option);
    return false;
}

static bool read_highlight(struct show *s, struct args *a, struct buf *why)
{
    s->highlights = true;
    s->open = BYTES_LIT("<b>");
    s->close = BYTES_LIT("</b>");
    if (args_word(a, "FIELDS") && !args_list(a, &s->highlighted)) return refuse(why, "HIGHLIGHT");
    if (args_word(a, "TAGS") && (!args_take(a, &s->open) || !args_take(a, &s->close)))
        return refuse(why, "HIGHLIGHT");
    return true;
}

static bool read_summarize(struct show *s, struct args *a, struct buf *why)
{
    s->summarizes = true;
    s->summary = (struct summary){.passages = 3, .words = 20, .separator = BYTES_LIT("... ")};
    if (args_word(a, "FIELDS") && !args_list(a, &s->summarized)) return refuse(why, "SUMMARIZE");
    for (bool ok = true;;) {
        if (args_word(a, "FRAGS"))
            ok = args_u32(a, UINT32_MAX, &s->summary.passages);
        else if (args_word(a, "LEN"))
            ok = args_u32(a, UINT32_MAX, &s->summary.words);
        else if (args_word(a, "SEPARATOR"))
            ok = args_take(a, &s->summary.separator);
        else
            return true;
        if (!ok) return refuse(why, "SUMMARIZE");
    }
}

bool show_read(struct show *s, struct args *a, struct buf *why, bool *took)
{
    *took = true;
    if (args_word(a, "HIGHLIGHT")) return read_highlight(s, a, why);
    if (args_word(a, "SUMMARIZE")) return read_summarize(s, a, why);
    *took = false;
    return true;
}

/* ---- in a shard */

/* Not those that a document must not have. */
static uint32_t words_of(const struct node *n, struct text_term *out)
{
    uint32_t count = 0;
    for (; n != NULL; n = n->next) {
        if (n->kind == NODE_WORD) out[count++] = n->term;
        if (n->kind != NODE_NOT) count += words_of(n->kids, out + count);
    }
    return count;
}

struct highlighter *show_open(const struct show *s, const struct index *ix, const struct query *q)
{
    if ((!s->highlights && !s->summarizes) || ix == NULL || ix->text == NULL || q->words == 0)
        return NULL;
    struct text_term *terms = mem_alloc(MEM_EXEC, q->words * sizeof *terms);
    uint32_t count = words_of(q->root, terms);
    struct highlighter *h = highlighter_new(ix->text, terms, count);
    mem_free(MEM_EXEC, terms, q->words * sizeof *terms);
    return h;
}

static const struct field *text_field(const struct definition *d, struct bytes name)
{
    const struct field *f = definition_field(d, name);
    for (uint32_t i = 0; f == NULL && i < d->fields_count; i++)
        if (bytes_equal(d->fields[i].path, name)) f = &d->fields[i];
    return f != NULL && f->kind == FIELD_TEXT ? f : NULL;
}

static bool is_named(const struct definition *d, const struct args *names, const struct field *f)
{
    if (names->count == 0) return true;
    for (uint32_t i = 0; i < names->count; i++) {
        struct bytes name = names->v[i];
        if (name.len > 1 && name.data[0] == '@') name = bytes_view(name.data + 1, name.len - 1);
        if (text_field(d, name) == f) return true;
    }
    return false;
}

struct bytes show_value(const struct show *s, const struct highlighter *h,
                        const struct definition *d, struct bytes name, struct bytes value,
                        struct buf *out)
{
    const struct field *f = h == NULL || value.len == 0 ? NULL : text_field(d, name);
    if (f == NULL) return value;
    bool marked = s->highlights && is_named(d, &s->highlighted, f);
    out->len = 0;
    if (s->summarizes && is_named(d, &s->summarized, f)) {
        struct summary how = s->summary;
        if (marked) {
            how.open = s->open;
            how.close = s->close;
        }
        summarize(h, value, &how, out);
    } else if (marked) {
        highlight(h, value, s->open, s->close, out);
    } else {
        return value;
    }
    return buf_bytes(out);
}
