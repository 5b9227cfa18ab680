/* Reports the word positions of terms (spans.h). Each call seeks its blocks anew, so the term
 * cursors that the query uses are not moved. */
#include "engines/search/text/spans.h"

void text__spans_of_posting(uint32_t doc, struct bytes places, field_bits fields, struct spans *out)
{
    for (uint64_t place = 0; places_next(&places, &place);)
        if (place_is_in(place, fields)) out->add(out, doc, place, 1);
}

void text__spans_of_block(const struct postings *in, uint32_t block, field_bits fields,
                          struct spans *out)
{
    UNINITIALIZED struct run run;
    UNINITIALIZED uint32_t starts[BLOCK_DOCS];
    bool has_starts = false;
    postings_read(in, block, &run);
    for (uint32_t i = 0; i < run.count; i++) {
        if (!spans_want(out, run.docs[i])) continue;
        if (!has_starts) postings_read_places(in, block, starts);
        has_starts = true;
        text__spans_of_posting(run.docs[i], postings_places(in, block, starts[i]), fields, out);
    }
}

static void spans_of_term(const struct term *term, field_bits fields, struct spans *out)
{
    const struct postings *in = &term->in;
    for (uint32_t k = postings_seek(in, 0, out->from);
         k < postings_blocks(in) && postings_first(in, k) < out->to; k++)
        text__spans_of_block(in, k, fields, out);
}

static bool has_leg(const struct leg *legs, uint32_t count, const struct term *term)
{
    for (uint32_t i = 0; i < count; i++)
        if (legs[i].term == term) return true;
    return false;
}

void text__spans_of_legs(const struct text *t, const struct leg *legs, uint32_t count,
                         field_bits fields, struct spans *out)
{
    field_bits stemmed = (fields == 0 ? ALL_FIELDS : fields) & ~t->no_stem;
    for (uint32_t i = 0; i < count; i++) {
        const struct term *term = legs[i].term;
        if (!term->is_stem || term->has_places) spans_of_term(term, fields, out);
        if (!term->is_stem || stemmed == 0) continue;
        for (const struct term *word = term->sibling; word != NULL; word = word->sibling)
            if (!has_leg(legs, count, word)) spans_of_term(word, stemmed, out);
    }
}
