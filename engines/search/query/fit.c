/* See fit.h. Each of these queries would otherwise be answered as if a condition were not there. */
#include "engines/search/query/fit.h"

struct named { /* What the fields of one kind that a node names can do. */
    bool exists, knows_empty, is_phonetic;
};

static void note_field(struct named *all, const struct field *f, enum field_kind kind)
{
    if (f == NULL || f->kind != kind) return;
    all->exists = true;
    all->knows_empty |= f->knows_empty;
    all->is_phonetic |= f->phonetic;
}

static struct named named_by(const struct definition *d, const struct node *n)
{
    struct named all = {0};
    enum field_kind kind = n->kind == NODE_TAG ? FIELD_TAG : FIELD_TEXT;
    for (uint32_t i = 0; i < n->fields.count; i++)
        note_field(&all, definition_field(d, n->fields.v[i]), kind);
    for (uint32_t i = 0; n->fields.count == 0 && i < d->fields_count; i++)
        note_field(&all, &d->fields[i], kind);
    return all;
}

static bool asks_for_empty(const struct node *n)
{
    if (n->kind == NODE_TAG) return n->how == TAGS_EXACT && n->text.len == 0 && !n->has_param;
    return n->kind == NODE_WORD && n->fields.count > 0 && n->term.text.len == 0 &&
           (n->term.how == TEXT_WORD || n->term.how == TEXT_EXACT || n->term.how == TEXT_PHRASE);
}

bool query_fits(const struct definition *d, const struct node *n, struct buf *why)
{
    for (; n != NULL && why->len == 0; n = n->next) {
        bool needs_sound = n->kind == NODE_WORD && n->needs_sound;
        struct named f = needs_sound || asks_for_empty(n) ? named_by(d, n) : (struct named){0};
        if (f.exists && !f.knows_empty && asks_for_empty(n))
            buf_addf(why, "Use `INDEXEMPTY` in field creation in order to index and query for "
                          "empty strings");
        else if (f.exists && !f.is_phonetic && needs_sound)
            buf_addf(why, "field does not support phonetics: give it PHONETIC dm:en in FT.CREATE");
        else if (!query_fits(d, n->kids, why))
            return false;
    }
    return why->len == 0;
}
