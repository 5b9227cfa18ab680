/* Fuzzes the readers of a saved text index (engines/search/text/FORMAT.md). The input is read as
 * a list of documents, and as terms. Accepted terms must be searchable, and can be saved again and
 * removed. If the first byte is odd, the input instead selects bytes to flip in a valid list of
 * terms. */
#include "engines/search/index/saved.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { DOCS = 150, FIELDS = 3 };
static const char *const texts[] = {"red moons rising", "the moon rises red red", "smith smyth",
                                    ""};

static struct bytes text_of(uint32_t doc)
{
    return bytes_of(texts[doc % COUNT_OF(texts)]);
}

static struct text *new_text(void)
{
    return text_new(&(struct text_opts){.language = "english",
                                        .fields = FIELDS,
                                        .weights = {1, 7, 1},
                                        .no_stem = 2,
                                        .phonetic = 4,
                                        .k1 = 1.2,
                                        .b = 0.75});
}

static void save(struct text *t, struct buf *out)
{
    struct text_saving saving;
    struct buf piece = {.tag = MEM_TEST};
    text_saving_begin(t, &saving);
    for (bool more = true; more; piece.len = 0) {
        more = text_save(t, &saving, &piece);
        buf_add_bytes(out, buf_bytes(&piece));
    }
    text_saving_free(&saving);
    buf_free(&piece);
}

static void save_sound_terms(struct buf *out)
{
    struct text *t = new_text();
    for (uint32_t doc = 0; doc < DOCS; doc++)
        text_put(t, doc, doc % FIELDS, text_of(doc));
    save(t, out);
    text_free(t);
}

static void ask(struct text *t, enum text_how how, const char *words)
{
    static double scores[WINDOW_DOCS];
    const struct text_term q = {
        .how = how, .text = bytes_of(words), .fields = 3, .in_order = true, .stems = true};
    struct buf counts = {.tag = MEM_TEST};
    struct text_scorer scorer = {.weight = 1};
    text_count(t, &q, &counts);
    text_totals(t, &scorer.docs, &scorer.words);
    struct leaf *p = text_leaf(t, &q, buf_bytes(&counts), &scorer);
    for (uint64_t bytes = 0; part_prepare(p, &bytes);)
        continue;
    struct doc_window w = {.base = p->ops->next(p, 0), .scores = scores};
    if (w.base != NO_DOC) p->ops->look(p, &w);
    p->ops->free(p);
    buf_free(&counts);
}

static void use(struct text *t)
{
    struct buf again = {.tag = MEM_TEST};
    for (uint32_t doc = 0; doc < DOCS; doc++) {
        if (doc % (DOCS / 2) == 0) {
            ask(t, TEXT_WORD, "rise");
            ask(t, TEXT_PREFIX, "r");
            ask(t, TEXT_PHRASE, "red moon");
            save(t, &again);
        }
        text_remove(t, doc, doc % FIELDS, text_of(doc));
        while (text_work(t, 1000))
            continue;
    }
    buf_free(&again);
}

static enum rc load(struct bytes terms)
{
    struct text *t = new_text();
    struct renumbering numbers = {.count = 0};
    enum rc rc = RC_OK;
    text_begin_loading(t);
    for (uint32_t doc = 0; doc < DOCS; doc++) {
        text_renumber(t, &numbers, doc, doc);
        text_adopt(t, doc, (struct text_length){3, 1});
    }
    while (rc == RC_OK && terms.len > 0)
        rc = text_load_term(t, &numbers, &terms);
    if (rc == RC_OK) use(t);
    renumbering_free(&numbers);
    text_free(t);
    return rc;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct bytes rest = bytes_view(data, size), key;
    struct saved_doc doc;
    for (uint64_t behind = 0; saved_doc_take(&rest, &behind, &doc, &key);)
        assert(key.data + key.len == rest.data && doc.written_us >= 0);
    if (size == 0) return 0;
    if (data[0] % 2 == 0) {
        (void)load(bytes_view(data + 1, size - 1));
        return 0;
    }
    struct buf terms = {.tag = MEM_TEST};
    save_sound_terms(&terms);
    for (size_t i = 1; i + 3 <= size; i += 3)
        terms.data[(size_t)(data[i] << 8 | data[i + 1]) % terms.len] ^= data[i + 2];
    enum rc rc = load(buf_bytes(&terms));
    assert(rc == RC_OK || size >= 4);
    buf_free(&terms);
    return 0;
}
