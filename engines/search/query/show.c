#include "engines/search/query/show.h"

static bool refuse(struct buf *why, const char *option)
{
    buf_addf(why, "Bad arguments for %s", option);
    return false;
}

static bool read_highlight(struct show_option *o, struct args *a, struct buf *why)
{
    o->how = (struct summary){.open = BYTES_LIT("<b>"), .close = BYTES_LIT("</b>")};
    if (args_word(a, "FIELDS") && !args_list(a, &o->names)) return refuse(why, "HIGHLIGHT");
    if (args_word(a, "TAGS") && (!args_take(a, &o->how.open) || !args_take(a, &o->how.close)))
        return refuse(why, "HIGHLIGHT");
    return true;
}

static bool read_summarize(struct show_option *o, struct args *a, struct buf *why)
{
    o->how = (struct summary){.passages = 3, .words = 20, .separator = BYTES_LIT("... ")};
    if (args_word(a, "FIELDS") && !args_list(a, &o->names)) return refuse(why, "SUMMARIZE");
    for (bool ok = true;;) {
        if (args_word(a, "FRAGS"))
            ok = args_u32(a, UINT32_MAX, &o->how.passages);
        else if (args_word(a, "LEN"))
            ok = args_u32(a, UINT32_MAX, &o->how.words);
        else if (args_word(a, "SEPARATOR"))
            ok = args_take(a, &o->how.separator);
        else
            return true;
        if (!ok) return refuse(why, "SUMMARIZE");
    }
}

static struct show_option *add_option(const struct show_option **last, struct arena *arena)
{
    struct show_option *o = arena_alloc(arena, sizeof *o);
    *o = (struct show_option){.before = *last};
    *last = o;
    return o;
}

bool show_read(struct show *s, struct args *a, struct arena *arena, struct buf *why, bool *took)
{
    *took = true;
    if (args_word(a, "HIGHLIGHT")) return read_highlight(add_option(&s->highlight, arena), a, why);
    if (args_word(a, "SUMMARIZE")) return read_summarize(add_option(&s->summarize, arena), a, why);
    *took = false;
    return true;
}

/* ---- Applying the options on a shard */

/* Collects the query's words, except those that a document must not have. */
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
    if ((s->highlight == NULL && s->summarize == NULL) || ix == NULL || ix->text == NULL ||
        q->words == 0)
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

/* Returns the settings of the option that applies to the field, or NULL. */
static const struct summary *option_for(const struct show_option *o, const struct definition *d,
                                        const struct field *f)
{
    const struct summary *for_all = NULL;
    for (; o != NULL; o = o->before) {
        if (o->names.count == 0 && for_all == NULL) for_all = &o->how;
        struct args names = o->names;
        for (struct bytes name; args_field(&names, &name);)
            if (bytes_equal(name, f->name) ||
                (bytes_equal(name, f->path) && definition_field(d, name) == NULL))
                return &o->how;
    }
    return for_all;
}

bool show_value(const struct show *s, struct highlighter *h, const struct definition *d,
                struct bytes name, struct bytes *value, struct buf *out)
{
    const struct field *f = h == NULL || value->len == 0 ? NULL : text_field(d, name);
    if (f == NULL) return true;
    const struct summary *marks = option_for(s->highlight, d, f);
    const struct summary *passages = option_for(s->summarize, d, f);
    out->len = 0;
    highlighter_use_sounds(h, f->phonetic);
    if (passages != NULL) {
        struct summary how = *passages;
        if (marks != NULL) {
            how.open = marks->open;
            how.close = marks->close;
        }
        if (!summarize(h, *value, &how, out)) return false;
    } else if (marks != NULL) {
        if (!highlight(h, *value, marks->open, marks->close, out)) return false;
    } else {
        return true;
    }
    *value = buf_bytes(out);
    return true;
}
