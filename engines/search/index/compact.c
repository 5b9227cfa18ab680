/* Moves the small blocks of a shard's indexes off pages that are mostly empty, on that shard's thread.
 *
 * Paused queries and snapshots refer to documents by number, since a write may remove any of them. So
 * documents can move whenever a write could run. Vectors stay, because other shards read them. */
#include "engines/search/search.h"

/* From FIELDS on, each field has two pieces: its store and its labels. */
enum { DOCUMENTS, TEXT, FIELDS };

static void move_value(struct index *ix, uint32_t field, uint32_t doc)
{
    const struct field *f = &ix->def->fields[field];
    const union store *s = &ix->stores[field];
    if (f->kind == FIELD_NUMERIC) numbers_move(s->numbers, doc);
    if (f->kind == FIELD_GEO) places_move(s->places, doc);
    if (f->kind == FIELD_SHAPE) shapes_move(s->shapes, doc);
    if (index_labels(ix, f) != NULL) labels_move(s->labels, doc);
}

static void *move_document(void *lap_step, void *item)
{
    struct lap_step *step = lap_step;
    struct index *ix = step->owner;
    struct doc *doc = item;
    for (uint32_t i = step->from, end = lap_parts_end(step, ix->def->fields_count); i < end; i++)
        move_value(ix, i, doc->number);
    return step->from == 0 ? docs_move(&ix->docs, doc) : doc;
}

static bool compact_piece(struct index *ix, uint32_t piece, struct lap *lap)
{
    if (piece == DOCUMENTS) return lap_table(lap, &ix->docs.by_key, move_document, ix);
    if (piece == TEXT) return ix->text != NULL && text_compact(ix->text, lap);
    const struct field *f = &ix->def->fields[(piece - FIELDS) / 2];
    const union store *s = &ix->stores[f - ix->def->fields];
    if ((piece - FIELDS) % 2 == 1)
        return index_labels(ix, f) != NULL && labels_compact_texts(s->labels, lap);
    if (f->kind == FIELD_TAG) return tags_compact(s->tags, lap);
    return f->kind == FIELD_SPARSE && sparse_compact(s->sparse, lap);
}

static struct index *index_at(const struct engine_state *e, uint32_t position)
{
    struct index *ix = e->indexes;
    for (; ix != NULL && position > 0; position--)
        ix = ix->next;
    return ix;
}

bool search_compact(struct engine_state *e)
{
    struct compacting *c = &e->compacting;
    if (c->ix == NULL) c->ix = index_at(e, c->passed);
    if (c->ix == NULL) {
        *c = (struct compacting){.ix = NULL};
        return false;
    }
    if (c->ix->restore != NULL || c->piece >= FIELDS + 2 * c->ix->def->fields_count) {
        *c = (struct compacting){.ix = c->ix->next, .passed = c->passed + 1};
    } else if (!compact_piece(c->ix, c->piece, &c->lap)) {
        c->piece++;
        c->lap = (struct lap){.at = 0};
    }
    return true;
}
