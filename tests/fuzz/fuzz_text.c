/* Fuzzes full-text search by words, patterns and phrases. The first byte selects the kind of query.
 * Then come the documents and last the query, separated by zero bytes. A document that matches must
 * also match a broader query, and the index must be empty once all documents are removed. */
#include <stdlib.h>

#include "engines/search/text/highlight.h"
#include "engines/search/text/words.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { DOCS_MAX = 32 };

/* Returns a bit mask of the documents that match the term. */
static uint32_t ask(struct text *t, const struct text_term *q)
{
    struct buf counts, sum;
    buf_init(&counts, MEM_TEST);
    buf_init(&sum, MEM_TEST);
    text_count(t, q, &counts);
    enum rc rc = text_counts_add(&sum, buf_bytes(&counts));
    assert(rc == RC_OK);
    assert(bytes_equal(buf_bytes(&sum), buf_bytes(&counts)));
    struct text_scorer scorer = {.weight = 1};
    text_totals(t, &scorer.docs, &scorer.words);
    struct leaf *p = text_leaf(t, q, buf_bytes(&sum), &scorer);
    for (uint64_t bytes = 0; part_prepare(p, &bytes);)
        continue;
    static double scores[WINDOW_DOCS];
    struct doc_window w = {.base = p->ops->next(p, 0), .scores = scores};
    if (w.base != NO_DOC) p->ops->look(p, &w);
    p->ops->free(p);
    buf_free(&counts);
    buf_free(&sum);
    return (uint32_t)w.bits[0];
}

static void show(struct text *t, const struct text_term *q, struct bytes value)
{
    struct buf out;
    struct summary how = {.passages = 2, .words = 3, .separator = BYTES_LIT("|")};
    struct highlighter *h = highlighter_new(t, q, 1);
    buf_init(&out, MEM_TEST);
    highlight(h, value, BYTES_LIT(""), BYTES_LIT(""), &out);
    assert(bytes_equal(buf_bytes(&out), value)); /* No byte of the value may be lost. */
    summarize(h, value, &how, &out);
    buf_free(&out);
    highlighter_free(h);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes docs[DOCS_MAX + 1];
    uint32_t count = 0;
    if (size < 2) return 0;
    for (const uint8_t *at = data + 1, *end = data + size; at <= end && count <= DOCS_MAX;) {
        const uint8_t *zero = at < end ? memchr(at, 0, (size_t)(end - at)) : NULL;
        if (zero == NULL) zero = end;
        docs[count++] = bytes_view(at, (size_t)(zero - at));
        at = zero + 1;
    }
    struct text_opts opts = {
        .language = "english", .fields = 2, .weights = {1, 2}, .no_stem = 2, .k1 = 1.2, .b = 0.75};
    struct text *t = text_new(&opts);
    uint64_t empty = text_bytes(t);
    struct text_term q = {.how = (enum text_how)(data[0] % (TEXT_PHRASE + 1)),
                          .text = docs[--count]};
    q.distance = 1 + data[0] / 8 % 2;
    q.slop = data[0] / 16 % 4 - 1;
    q.in_order = data[0] / 64 % 2;
    q.stems = data[0] / 128;
    q.fields = 3;
    for (uint32_t i = 0; i < count; i++)
        text_put(t, i, i % 2, docs[i]);
    uint32_t found = ask(t, &q);
    struct text_term wider = q;
    if (q.how == TEXT_EXACT) wider.how = TEXT_WORD;
    if (q.how == TEXT_PREFIX || q.how == TEXT_SUFFIX) wider.how = TEXT_INFIX;
    wider.distance++;
    if (q.how == TEXT_PHRASE) wider.slop = wider.slop < 0 ? -1 : wider.slop + 1;
    assert((found & ~ask(t, &wider)) == 0);
    for (uint32_t i = 0; i < count; i++)
        show(t, &q, docs[i]);
    for (uint32_t i = 0; i < count; i++)
        text_remove(t, i, i % 2, docs[i]);
    while (text_work(t, 1000)) {
    }
    assert(ask(t, &q) == 0);
    /* The emptied index may be a little larger than a new one, because it keeps its buffer for
     * indexing one document. */
    assert(text_bytes(t) < empty + 65536);
    text_free(t);
    struct buf sum; /* Also read the input as term counts from another node. */
    buf_init(&sum, MEM_TEST);
    if (text_counts_add(&sum, bytes_view(data, size)) == RC_OK)
        assert(text_counts_add(&sum, BYTES_LIT("")) == RC_OK);
    buf_free(&sum);
    return 0;
}
