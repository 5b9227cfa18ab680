/* EXPLAINSCORE and SCORER HAMMING, on a shard. To explain a score, the document is evaluated again
 * while figures.c records each node's contribution. So the explanation shows what the scorer really
 * did. */
#include "engines/search/index/past.h"
#include "engines/search/query/word_counts.h"

static bool has_scored_word(const struct node *n)
{
    for (; n != NULL; n = n->next)
        if (n->weight > 0 && n->kind != NODE_NOT &&
            (n->kind == NODE_WORD || has_scored_word(n->kids)))
            return true;
    return false;
}

/* A query without scored words would multiply each document's own score by 0, which loses the
 * ranking. Such a query uses DOCSCORE instead. */
enum text_scoring scoring_over(const struct definition *d, const struct query *q)
{
    bool multiplies = d->score_field.data != NULL && q->scoring != TEXT_DISMAX;
    return multiplies && !has_scored_word(q->root) ? TEXT_DOCSCORE : q->scoring;
}

static const char *scorer_name(enum text_scoring how)
{
    if (how == TEXT_TFIDF || how == TEXT_TFIDF_DOCNORM) return "TFIDF";
    return how == TEXT_DISMAX ? "DISMAX" : "BM25";
}

/* Returns how often the document has the word in all its forms, weighed by its fields. */
static double frequency_of(const struct index *ix, const struct node *n, uint32_t doc)
{
    struct text_scorer scorer = {.how = TEXT_DISMAX, .weight = 1};
    struct leaf *part = text_leaf(ix->text, &n->term, BYTES_LIT(""), &scorer);
    uint32_t at = doc % WINDOW_DOCS;
    uint64_t among[WINDOW_WORDS] = {0};
    double *scores = mem_zalloc(MEM_EXEC, WINDOW_DOCS * sizeof *scores);
    among[at / 64] = UINT64_C(1) << at % 64;
    part->ops->look(part, &(struct doc_window){.base = doc - at, .scores = scores, .among = among});
    double frequency = scores[at];
    mem_free(MEM_EXEC, scores, WINDOW_DOCS * sizeof *scores);
    part->ops->free(part);
    return frequency;
}

static void describe_word(const struct explaining *e, const struct node *n, struct buf *text)
{
    double score = n->figures->score;
    if (e->query->scoring == TEXT_DISMAX) {
        buf_addf(text, "DISMAX %.2f = Weight %.2f * Frequency %.0f", score, n->weight,
                 score / n->weight);
        return;
    }
    buf_add_bytes(text, n->term.text);
    buf_addf(text, ": (%.2f = Weight %.2f * %s %.2f", score, n->weight,
             scorer_name(e->query->scoring), score / n->weight);
    /* Patterns show no frequency, because they would have to be expanded again. */
    if (n->part->ops->prepare == NULL)
        buf_addf(text, " of Frequency %.0f", frequency_of(e->ix, n, n->figures->watched));
    buf_addf(text, ")");
}

static bool adds_to_score(const struct node *n)
{
    return n->figures->holds && n->figures->score != 0;
}

/* Writes a node's explanation: a string for a leaf, or a string and an array of children for a
 * group. Weights are shown at the words that they apply to. */
static void explain_node(const struct explaining *e, const struct node *n, struct reply *r)
{
    struct buf text = {.tag = MEM_EXEC};
    double score = n->figures->score;
    bool is_group = adds_to_score(n) && n->kids != NULL;
    if (!adds_to_score(n))
        buf_addf(&text, "Irrelevant token -> score is 0");
    else if (!is_group)
        describe_word(e, n, &text);
    else if (e->query->scoring == TEXT_DISMAX)
        buf_addf(&text, "%.2f = Weight 1.00 * children DISMAX %.2f", score, score);
    else
        buf_addf(&text, "(Weight 1.00 * children %s %.2f)", scorer_name(e->query->scoring), score);
    if (is_group) reply_array(r, 2);
    reply_bulk(r, buf_bytes(&text));
    buf_free(&text);
    if (!is_group) return;
    int64_t kids = 0;
    struct reply_later later = reply_later(r, '*');
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next, kids++)
        explain_node(e, kid, r);
    reply_later_done(r, later, kids);
}

static void explain_all(const struct explaining *e, double own, struct reply *r)
{
    enum text_scoring how = e->query->scoring;
    struct buf text = {.tag = MEM_EXEC};
    if (how == TEXT_DOCSCORE) {
        buf_addf(&text, "Document's score is %.2f", own);
    } else if (how != TEXT_DISMAX) {
        buf_addf(&text, "Final %s : words %s %.2f * document score %.2f%s", scorer_name(how),
                 scorer_name(how), e->query->root->figures->score, own,
                 how == TEXT_BM25STD_TANH ? ", then tanh of a quarter" : "");
        reply_array(r, 2);
    }
    if (how != TEXT_DISMAX) reply_bulk(r, buf_bytes(&text));
    if (how != TEXT_DISMAX && how != TEXT_DOCSCORE) reply_array(r, 1);
    if (how != TEXT_DOCSCORE) explain_node(e, e->query->root, r);
    buf_free(&text);
}

void score_explain(const struct explaining *e, const struct doc *doc, struct buf *out)
{
    double score, distance;
    figures_watch(e->figures, doc->number);
    (void)match_judge(e->match, doc, &score, &distance);
    explain_all(e, index_score(e->ix, doc), &(struct reply){.out = out, .proto = 2});
    figures_watch(e->figures, NO_DOC);
}

/* The score is 1 / (1 + the bits that differ), or 0 if the lengths differ. */
double score_by_hamming(const struct index *ix, const struct doc *doc, struct bytes payload,
                        struct arena *arena)
{
    if (ix->def->payload_field.data == NULL || payload.len == 0) return 0;
    struct arena_mark mark = arena_mark(arena);
    struct bytes own =
        document_show(NULL, index_hash(ix, doc), ix->def->payload_field, 2, arena, NULL);
    uint64_t bits = 0;
    for (size_t i = 0; own.len == payload.len && i < own.len; i++)
        bits += (uint64_t)__builtin_popcount(own.data[i] ^ payload.data[i]);
    arena_rewind(arena, mark);
    return own.len == payload.len ? 1 / (1 + (double)bits) : 0;
}
