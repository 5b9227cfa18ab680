/* Moves terms, postings and the lexicon off pages that are mostly empty, on the thread of their shard. */
#include "engines/search/field/lap.h"
#include "engines/search/text/text_priv.h"

/* A move walks the words of a stem, so it gives up after this many. */
#define SIBLINGS_MAX 64u

enum stage { WORDS, STEMS, LEXICON, STAGES };

/* Returns the link to `word` among the stem's words, or NULL if it is too far. A NULL word is their end. */
static struct term **link_to(struct term *stem, const struct term *word)
{
    struct term **link = &stem->sibling;
    for (uint32_t i = 0; *link != word; link = &(*link)->sibling)
        if (++i > SIBLINGS_MAX) return NULL;
    return link;
}

static struct term *move_word(struct text *t, struct term *word)
{
    struct term **link = word->stem != NULL ? link_to(word->stem, word) : NULL;
    if (word->stem != NULL && link == NULL) return word;
    struct term *to = mem_move(word, sizeof *word + word->len);
    if (to == word) return word;
    if (link != NULL) *link = to;
    if (!to->stop) lexicon_replace(&t->lexicon, term_text(to), to);
    return to;
}

static struct term *move_stem(struct term *stem)
{
    if (link_to(stem, NULL) == NULL) return stem;
    stem = mem_move(stem, sizeof *stem + stem->len);
    for (struct term *word = stem->sibling; word != NULL; word = word->sibling)
        word->stem = stem;
    return stem;
}

/* A term stays while a query, the list of dirty terms or the open document points to it. */
static void *move_term(void *lap_step, void *item)
{
    struct lap_step *step = lap_step;
    struct term *term = item;
    if (term->pins > 0) return term;
    postings_compact(&term->in, step);
    if (step->from > 0 || term->dirty || term->entry != 0) return term;
    return term->is_stem ? move_stem(term) : move_word(step->owner, term);
}

struct text *text_move(struct text *t)
{
    struct open_doc *o = &t->open;
    o->entries = mem_move(o->entries, o->entries_cap * sizeof *o->entries);
    o->places = mem_move(o->places, o->places_cap * sizeof *o->places);
    t->stem_room = mem_move(t->stem_room, WORD_BYTES_MAX);
    t->language = mem_move(t->language, sizeof *t->language);
    return mem_move(t, sizeof *t);
}

bool text_compact(struct text *t, struct lap *lap)
{
    bool has_more = lap->stage == LEXICON
                        ? lexicon_compact(&t->lexicon, lap->at++)
                        : lap_table(lap, lap->stage == WORDS ? &t->words : &t->stems, move_term, t);
    return lap_continues(lap, has_more, STAGES);
}
