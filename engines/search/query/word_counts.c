/* Counts the documents that contain each word of a query. Each shard counts its own in slices, and
 * the coordinator adds them up, so that all shards score alike. A pattern that matches very many
 * words gets no counts, and all its words are then scored as equally rare. Exact counts would send
 * megabytes of words to the coordinator and back in one step. */
#include "engines/search/query/word_counts.h"

#define RATED_WORDS_MAX 4096u

static bool is_pattern(const struct node *n)
{
    enum text_how how = n->term.how;
    return n->kind == NODE_WORD && how != TEXT_WORD && how != TEXT_EXACT && how != TEXT_PHRASE;
}

static field_bits text_fields(const struct definition *d, const struct args *names)
{
    field_bits bits = names->count == 0 ? ALL_FIELDS : 0;
    for (uint32_t i = 0; i < names->count; i++) {
        const struct field *f = definition_field(d, names->v[i]);
        if (f != NULL && f->kind == FIELD_TEXT) bits |= field_bit(f->text);
    }
    return bits;
}

static bool asks_for_empty_text(const struct text_term *term)
{
    return term->text.len == 0 &&
           (term->how == TEXT_PHRASE || term->how == TEXT_WORD || term->how == TEXT_EXACT);
}

/* Returns the TEXT fields that have the option at this offset of struct field. */
static field_bits texts_with(const struct definition *d, size_t option)
{
    field_bits bits = 0;
    for (const struct field *f = d->fields; f < d->fields + d->fields_count; f++)
        if (f->kind == FIELD_TEXT && *((const bool *)f + option)) bits |= field_bit(f->text);
    return bits;
}

/* The type of field that each kind of condition needs. */
static const struct {
    enum field_kind kind;
    const char *name;
} needs[] = {[NODE_WORD] = {FIELD_TEXT, "TEXT"},        [NODE_TAG] = {FIELD_TAG, "TAG"},
             [NODE_RANGE] = {FIELD_NUMERIC, "NUMERIC"}, [NODE_PLACE] = {FIELD_GEO, "GEO"},
             [NODE_SHAPE] = {FIELD_SHAPE, "GEOSHAPE"},  [NODE_NEAR] = {FIELD_VECTOR, "VECTOR"}};

/* Of several fields, those of another type just match nothing. But one must fit, and all must if the
 * condition is negated. */
static bool check_names(const struct definition *d, const struct node *n, bool is_negated,
                        struct buf *why)
{
    if (n->kind == NODE_KEYS) return true; /* The names in an INKEYS node are keys, not fields. */
    /* INFIELDS may name any fields. */
    struct args names =
        n->has_infields || n->written_fields.count > 0 ? n->written_fields : n->fields;
    const char *needed = n->kind < COUNT_OF(needs) ? needs[n->kind].name : NULL;
    for (uint32_t i = 0, misfits = 0; i < names.count; i++) {
        const struct field *f = definition_field(d, names.v[i]);
        int len = (int)(names.v[i].len < 100 ? names.v[i].len : 100);
        if (f != NULL && (needed == NULL || f->kind == needs[n->kind].kind)) continue;
        if (f != NULL && !is_negated && ++misfits < names.count) continue;
        if (f == NULL)
            buf_addf(why,
                     "Unknown field '%.*s': the index has no such field. FT.INFO lists its fields",
                     len, (const char *)names.v[i].data);
        else
            buf_addf(why,
                     "Syntax error: Expected a %s field, but '%.*s' has another type. Write "
                     "@text:word, @tag:{tag} or @number:[from to]",
                     needed, len, (const char *)names.v[i].data);
        return false;
    }
    return true;
}

#define ERR_NO_INDEXEMPTY                                                                          \
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
#define ERR_NO_PHONETIC                                                                            \
    "The field does not support phonetics: $phonetic needs PHONETIC in the schema"

/* Returns an error if the node needs an option that none of its fields has, or else NULL. */
static const char *lacking_option(const struct definition *d, const struct node *n)
{
    if (n->kind == NODE_TAG && n->is_empty_literal) {
        const struct field *f = definition_field(d, n->fields.v[0]);
        return f->kind == FIELD_TAG && !f->knows_empty ? ERR_NO_INDEXEMPTY : NULL;
    }
    bool is_empty = asks_for_empty_text(&n->term) && n->fields.count > 0 && !n->has_infields;
    if (n->kind != NODE_WORD || !(is_empty || n->has_phonetic)) return NULL;
    field_bits named = n->has_no_fields ? 0 : text_fields(d, &n->fields);
    if (named == 0) return NULL;
    if (is_empty && (named & texts_with(d, offsetof(struct field, knows_empty))) == 0)
        return ERR_NO_INDEXEMPTY;
    if (n->has_phonetic && (named & texts_with(d, offsetof(struct field, phonetic))) == 0)
        return ERR_NO_PHONETIC;
    return NULL;
}

static bool check_node(const struct definition *d, const struct node *n, bool is_negated,
                       struct buf *why)
{
    if (!check_names(d, n, is_negated, why)) return false;
    const char *error = lacking_option(d, n);
    if (error != NULL) {
        buf_addf(why, "%s", error);
        return false;
    }
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (!check_node(d, kid, is_negated || n->kind == NODE_NOT, why)) return false;
    return true;
}

/* A condition that the index cannot evaluate is an error. If it just matched nothing, its negation
 * would return the very documents that the user meant to exclude. */
bool query_check_fields(const struct definition *d, const struct node *n, struct buf *why)
{
    return check_node(d, n, false, why);
}

struct text_term query_term_of(const struct definition *d, const struct node *n)
{
    struct text_term term = n->term;
    term.fields = n->has_no_fields ? 0 : text_fields(d, &n->fields);
    if (asks_for_empty_text(&term) &&
        (term.fields & texts_with(d, offsetof(struct field, knows_empty))) != 0)
        return (struct text_term){.how = TEXT_EXACT, .text = EMPTY_TEXT, .fields = term.fields};
    return term;
}

static const struct node *word_at(const struct node *n, uint32_t number)
{
    for (; n != NULL; n = n->next) {
        const struct node *found =
            n->kind == NODE_WORD && n->number == number ? n : word_at(n->kids, number);
        if (found != NULL) return found;
    }
    return NULL;
}

static void write_counts(uint64_t docs, uint64_t words, struct buf *const *each, uint32_t count,
                         struct buf *out)
{
    write_u64(out, docs);
    write_u64(out, words);
    write_u32(out, count);
    for (uint32_t i = 0; i < count; i++) {
        write_bytes(out, buf_bytes(each[i]));
        buf_free(each[i]);
    }
}

static struct buf **new_bufs(uint32_t count, struct arena *arena)
{
    struct buf **each = arena_alloc(arena, count * sizeof *each + 1);
    for (uint32_t i = 0; i < count; i++) {
        each[i] = arena_alloc(arena, sizeof **each);
        buf_init(each[i], MEM_EXEC);
    }
    return each;
}

/* Counts the word c->at. Returns true if there is more to do. */
static bool count_word(const struct index *ix, const struct query *q, struct match_counts *c)
{
    const struct node *n = word_at(q->root, c->at);
    if (n == NULL || ix->text == NULL) return false;
    struct text_term term = query_term_of(ix->def, n);
    if (term.fields == 0) return false;
    if (!c->steps.begun) text_mark_counts(ix->text, &term, c->each[c->at]);
    return text_count_some(ix->text, &term, c->each[c->at], &c->steps) &&
           c->steps.terms <= RATED_WORDS_MAX;
}

bool match_count(const struct index *ix, const struct query *q, struct match_counts *c,
                 struct arena *arena, uint64_t until, struct buf *out)
{
    uint64_t docs = 0, words = 0;
    if (c->each == NULL) c->each = new_bufs(q->words, arena);
    while (c->at < q->words) {
        if (!count_word(ix, q, c)) {
            c->at++;
            c->steps = (struct text_steps){.begun = false};
        }
        if (c->at < q->words && slice_over(until)) return true;
    }
    if (ix->text != NULL) text_totals(ix->text, &docs, &words);
    write_counts(docs, words, c->each, q->words, out);
    return false;
}

bool match_has_patterns(const struct node *n)
{
    for (; n != NULL; n = n->next)
        if (is_pattern(n) || match_has_patterns(n->kids)) return true;
    return false;
}

void match_give_up(struct match_counts *c, const struct query *q)
{
    for (uint32_t i = 0; c->each != NULL && i < q->words; i++)
        buf_free(c->each[i]);
}

/* ---- Adding up the shards' counts */

struct joining {
    struct arena arena;
    const struct query *query;
    struct kept_answers parts;
    struct buf sum;
    match_counted *then;
    void *arg;
};

static bool has_too_many_words(struct bytes counts)
{
    struct bytes word;
    uint64_t docs, words = 0;
    /* Entries that begin with a zero byte are markers, not words (text/recent.c). */
    for (; text_counts_next(&counts, &word, &docs); pace())
        words += word.len > 0 && word.data[0] != 0;
    return words > RATED_WORDS_MAX;
}

/* Reads the counts of the next word or pattern from every shard's answer, and appends their sum. */
static void add_next(struct reader *parts, uint32_t count, const struct node *n, struct buf *sum)
{
    bool is_unrated = false;
    for (uint32_t i = 0; i < count; i++) {
        struct bytes more = read_bytes(&parts[i]);
        if (is_unrated) continue;
        enum rc rc = text_counts_add(sum, more);
        assert(rc == RC_OK);
        is_unrated = sum->len > RATED_WORDS_MAX && n != NULL && is_pattern(n) &&
                     has_too_many_words(buf_bytes(sum));
        pace();
    }
    if (is_unrated) sum->len = 0;
}

static void add_up(void *joining)
{
    struct joining *j = joining;
    struct reader *parts = arena_alloc(&j->arena, j->parts.count * sizeof *parts);
    uint64_t docs = 0, words = 0;
    uint32_t terms = 0;
    for (uint32_t i = 0; i < j->parts.count; i++) {
        parts[i] = (struct reader){j->parts.v[i].data, j->parts.v[i].data + j->parts.v[i].len};
        docs += read_u64(&parts[i]);
        words += read_u64(&parts[i]);
        terms = read_u32(&parts[i]);
    }
    struct buf **each = new_bufs(terms, &j->arena);
    for (uint32_t t = 0; t < terms; t++)
        add_next(parts, j->parts.count, word_at(j->query->root, t), each[t]);
    write_counts(docs, words, each, terms, &j->sum);
}

static void added_up(struct call *c, void *joining)
{
    struct joining *j = joining;
    j->then(c, j->arg, buf_bytes(&j->sum));
    buf_free(&j->sum);
    kept_answers_free(&j->parts);
    arena_free(&j->arena);
    mem_free(MEM_EXEC, j, sizeof *j);
}

void match_join_counts(struct call *c, const struct query *q, const struct bytes *parts,
                       uint32_t count, match_counted *then, void *arg)
{
    struct joining *j = mem_alloc(MEM_EXEC, sizeof *j);
    *j = (struct joining){.query = q, .sum.tag = MEM_EXEC, .then = then, .arg = arg};
    arena_init(&j->arena);
    j->parts = keep_parts(parts, count, false, &j->arena);
    paced_call(c, j->parts.are_long, add_up, added_up, j);
}
