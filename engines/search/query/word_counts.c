/* Counts the documents that have the words of a query. Each shard counts its own in slices, and
 * the thread that asked adds them up, so that scores are the same on all shards. */
#include "engines/search/query/word_counts.h"

static uint64_t text_fields(const struct definition *d, const struct args *names)
{
    uint64_t bits = names->count == 0 ? UINT64_MAX : 0;
    for (uint32_t i = 0; i < names->count; i++) {
        const struct field *f = definition_field(d, names->v[i]);
        if (f != NULL && f->kind == FIELD_TEXT) bits |= UINT64_C(1) << f->text;
    }
    return bits;
}

struct text_term query_term_of(const struct definition *d, const struct node *n)
{
    struct text_term term = n->term;
    term.fields = text_fields(d, &n->fields);
    if (term.text.len > 0 ||
        (term.how != TEXT_PHRASE && term.how != TEXT_WORD && term.how != TEXT_EXACT))
        return term;
    for (const struct field *f = d->fields; f < d->fields + d->fields_count; f++)
        if (f->kind == FIELD_TEXT && f->knows_empty && (term.fields >> f->text & 1) != 0)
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
    return text_count_some(ix->text, &term, c->each[c->at], &c->steps);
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
    for (; n != NULL; n = n->next) {
        enum text_how how = n->term.how;
        bool is = how != TEXT_WORD && how != TEXT_EXACT && how != TEXT_PHRASE;
        if ((n->kind == NODE_WORD && is) || match_has_patterns(n->kids)) return true;
    }
    return false;
}

void match_give_up(struct match_counts *c, const struct query *q)
{
    for (uint32_t i = 0; c->each != NULL && i < q->words; i++)
        buf_free(c->each[i]);
}

void match_join_counts(const struct bytes *parts, uint32_t count, struct buf *out)
{
    uint64_t docs = 0, words = 0;
    uint32_t terms = 0;
    struct buf **each = NULL;
    struct arena arena;
    arena_init(&arena);
    for (uint32_t i = 0; i < count; i++) {
        struct reader r = {parts[i].data, parts[i].data + parts[i].len};
        docs += read_u64(&r);
        words += read_u64(&r);
        terms = read_u32(&r);
        if (each == NULL) each = new_bufs(terms, &arena);
        for (uint32_t t = 0; t < terms; t++) {
            enum rc rc = text_counts_add(each[t], read_bytes(&r));
            assert(rc == RC_OK);
        }
    }
    write_counts(docs, words, each, terms, out);
    arena_free(&arena);
}
