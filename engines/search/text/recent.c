/* Keeps a short log of the words newest to a text index, on the thread of its shard.
 *
 * A pattern is expanded in the count request, and matched in a later request. A document that gets
 * a new word in between must still be found. So each shard adds a marker to its counts, with the
 * current position of its log. A marker is encoded like the count of a word that begins with a zero
 * byte. It therefore sorts first, and older nodes pass it on. */
#include "engines/search/text/text_priv.h"
#include "shard/base/clock.h"

#define LOG_BYTES 8000u
static_assert(WORD_BYTES_MAX <= UINT8_MAX, "one byte holds the length of a word");

struct recent_words {
    uint8_t name[1 + sizeof(uint64_t)]; /* The pseudo-word that identifies this index's markers. */
    /* The number of bytes discarded from the front of the log. */
    uint64_t dropped;
    uint32_t len;
    uint8_t log[LOG_BYTES]; /* Length-prefixed words. */
};

void text_mark_counts(struct text *t, const struct text_term *term, struct buf *out)
{
    if (!text__is_pattern(term->how)) return;
    if (t->recent == NULL) {
        uint64_t id = (uint64_t)(uintptr_t)t << 20 ^ clock_ticks();
        t->recent = mem_zalloc(MEM_ENGINE, sizeof *t->recent);
        t->bytes += sizeof *t->recent;
        memcpy(t->recent->name + 1, &id, sizeof id);
    }
    const struct recent_words *r = t->recent;
    text__counts_put(out, bytes_view(r->name, sizeof r->name), r->dropped + r->len);
}

void text__note_new_word(struct recent_words *r, struct bytes word)
{
    if (r->len + 1 + word.len > LOG_BYTES) {
        uint32_t cut = 0;
        while (cut < LOG_BYTES / 4)
            cut += 1u + r->log[cut];
        r->len -= cut;
        r->dropped += cut;
        memmove(r->log, r->log + cut, r->len);
    }
    r->log[r->len] = (uint8_t)word.len;
    memcpy(r->log + r->len + 1, word.data, word.len);
    r->len += 1 + (uint32_t)word.len;
}

static bool find_mark(const struct recent_words *r, struct bytes counts, uint64_t *mark_out)
{
    struct bytes word;
    while (text_counts_next(&counts, &word, mark_out) && word.len > 0 && word.data[0] == 0)
        if (bytes_equal(word, bytes_view(r->name, sizeof r->name))) return true;
    return false;
}

bool text__pick_recent(const struct text *t, const struct text_term *q, struct bytes counts,
                       struct picks *out)
{
    const struct recent_words *r = t->recent;
    uint64_t mark;
    if (r == NULL || !find_mark(r, counts, &mark) || mark >= r->dropped + r->len) return true;
    if (mark < r->dropped) return false;
    struct pattern pattern;
    text__pattern_open(&pattern, q);
    for (uint32_t at = 0; at < r->len; at += 1u + r->log[at]) {
        struct bytes word = bytes_view(r->log + at + 1, r->log[at]);
        if (r->dropped + at >= mark && text__pattern_fits(&pattern, word))
            text__pick(out, text__find_word(t, word));
    }
    text__pattern_close(&pattern);
    return true;
}

void text__free_recent(struct text *t)
{
    if (t->recent != NULL) mem_free(MEM_ENGINE, t->recent, sizeof *t->recent);
}
