/* Document frequencies for scoring. Each shard counts its documents for each term of a query, and
 * then scores with the sums over all shards. So a word has the same IDF on every shard.
 *
 * Counts are serialized as records in ascending order of term. A record has the term's length · 2
 * (+ 1 for a stem), its bytes, and the number of documents. */
#include <math.h>

#include "engines/search/text/text_priv.h"
#include "shard/base/buf.h"
#include "shard/base/codec.h"

struct record {
    bool is_stem;
    struct bytes text;
    uint64_t live;
};

static void put_record(struct buf *out, const struct record *r)
{
    uint8_t *at = buf_room(out, r->text.len + 2 * VARINT_BYTES_MAX), *end;
    end = varint_put(at, (uint64_t)r->text.len << 1 | r->is_stem);
    memcpy(end, r->text.data, r->text.len);
    end = varint_put(end + r->text.len, r->live);
    out->len += (size_t)(end - at);
}

void text__counts_put(struct buf *out, struct bytes word, uint64_t docs)
{
    put_record(out, &(struct record){false, word, docs});
}

/* Returns false at the end, or for a damaged record; from->len is then not 0. */
static bool take_record(struct bytes *from, struct record *out)
{
    if (from->len == 0) return false;
    const uint8_t *at = from->data, *end = at + from->len;
    uint64_t head;
    at = varint_get(at, end, &head);
    if (at == NULL || head >> 1 > (size_t)(end - at)) return false;
    out->is_stem = (head & 1) != 0;
    out->text = bytes_view(at, head >> 1);
    at = varint_get(at + out->text.len, end, &out->live);
    if (at == NULL) return false;
    *from = bytes_view(at, (size_t)(end - at));
    return true;
}

static int compare_records(const struct record *a, const struct record *b)
{
    if (a->is_stem != b->is_stem) return a->is_stem ? 1 : -1;
    return bytes_compare(a->text, b->text);
}

bool text_count_some(struct text *t, const struct text_term *term, struct buf *out,
                     struct text_steps *steps)
{
    text__close(t);
    /* Each term is counted once, even if it occurs at several positions of a phrase. */
    struct picks all = {.terms = NULL};
    bool more = text__pick_some(t, term, steps, &all);
    for (uint32_t i = 0; i < all.count; i++) {
        const struct term *p = all.terms[i];
        put_record(out, &(struct record){p->is_stem, term_text(p), p->live});
    }
    if (steps != NULL) steps->terms += all.count;
    text__picks_free(&all);
    return more;
}

void text_count(struct text *t, const struct text_term *term, struct buf *out)
{
    (void)text_count_some(t, term, out, NULL);
}

enum rc text_counts_add(struct buf *sum, struct bytes more)
{
    struct bytes old = buf_bytes(sum);
    struct buf merged;
    buf_init(&merged, sum->tag);
    struct record a, b;
    bool has_a = take_record(&old, &a), has_b = take_record(&more, &b);
    while (has_a || has_b) {
        int order = !has_a ? 1 : !has_b ? -1 : compare_records(&a, &b);
        if (order == 0) a.live += b.live;
        put_record(&merged, order <= 0 ? &a : &b);
        if (order <= 0) has_a = take_record(&old, &a);
        if (order >= 0) has_b = take_record(&more, &b);
    }
    if (old.len != 0 || more.len != 0) {
        buf_free(&merged);
        return RC_CORRUPT;
    }
    buf_free(sum);
    *sum = merged;
    return RC_OK;
}

bool text_counts_next(struct bytes *counts, struct bytes *word_out, uint64_t *docs_out)
{
    struct record r;
    if (!take_record(counts, &r) || r.is_stem) return false; /* Stems come last. */
    *word_out = r.text;
    *docs_out = r.live;
    return true;
}

void text__counts_open(struct counts *c, struct bytes all, const struct text_scorer *scorer)
{
    *c = (struct counts){.all = all, .scorer = *scorer};
}

static void next_record(struct counts *c)
{
    struct record r = {.live = 0};
    c->has = take_record(&c->rest, &r);
    c->text = r.text;
    c->is_stem = r.is_stem;
    c->live = r.live;
}

double text__idf(struct counts *c, const struct term *term)
{
    if (c->is_unrated) return c->scorer.weight;
    struct record own = {term->is_stem, term_text(term), 0}, now = {c->is_stem, c->text, 0};
    /* The cursor is past this term, so restart from the first record. */
    if (!c->has || compare_records(&now, &own) > 0) {
        c->rest = c->all;
        next_record(c);
    }
    for (; c->has; next_record(c)) {
        now = (struct record){c->is_stem, c->text, 0};
        if (compare_records(&now, &own) >= 0) break;
    }
    bool found = c->has && compare_records(&now, &own) == 0;
    /* A term without a record was added after the counting, so use this shard's own count. */
    uint64_t live = found ? c->live : term->live;
    double docs = (double)c->scorer.docs, n = live < c->scorer.docs ? (double)live : docs;
    if (c->scorer.how == TEXT_DISMAX) return c->scorer.weight;
    /* Scorers other than BM25STD use an IDF that is rounded down to an integer. */
    if (c->scorer.how != TEXT_BM25STD && c->scorer.how != TEXT_BM25STD_TANH)
        return c->scorer.weight * floor(log2(1 + (docs + 1) / (n > 1 ? n : 1)));
    return c->scorer.weight * log(1 + (docs - n + 0.5) / (n + 0.5));
}
