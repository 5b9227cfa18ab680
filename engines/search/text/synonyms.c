#include "engines/search/text/synonyms.h"

#include "shard/base/assert.h"

static struct bytes join(struct bytes first, struct bytes second, uint8_t *out)
{
    assert(first.len + second.len <= SYNONYM_BYTES_MAX);
    if (first.len != 0) memcpy(out, first.data, first.len);
    out[first.len] = 0;
    if (second.len != 0) memcpy(out + first.len + 1, second.data, second.len);
    return bytes_view(out, first.len + 1 + second.len);
}

void synonyms_add(struct synonyms *s, struct bytes group, struct bytes word)
{
    uint8_t text[SYNONYM_BYTES_MAX + 1];
    struct lexicon_cursor at;
    struct bytes found, pair = join(word, group, text);
    lexicon_seek(&s->by_word, pair, &at);
    if (lexicon_next(&at, &found) != NULL && bytes_equal(found, pair)) return;
    lexicon_add(&s->by_word, pair, s); /* The value `s` is a dummy: only the key is used. */
    lexicon_add(&s->by_group, join(group, word, text), s);
}

void synonyms_free(struct synonyms *s)
{
    lexicon_free(&s->by_word);
    lexicon_free(&s->by_group);
}

void synonyms_each(const struct lexicon *l, struct bytes first, struct synonym_cursor *out)
{
    out->of = first;
    lexicon_seek(l, first, &out->at);
}

bool synonyms_next(struct synonym_cursor *c, struct bytes *first_out, struct bytes *second_out)
{
    struct bytes pair;
    while (lexicon_next(&c->at, &pair) != NULL) {
        const uint8_t *zero = memchr(pair.data, 0, pair.len);
        size_t len = (size_t)(zero - pair.data);
        if (c->of.len != 0) {
            if (len < c->of.len || memcmp(pair.data, c->of.data, c->of.len) != 0) return false;
            if (len > c->of.len) continue; /* Skip a longer word that only begins with c->of. */
        }
        *first_out = bytes_view(pair.data, len);
        *second_out = bytes_view(zero + 1, pair.len - len - 1);
        return true;
    }
    return false;
}
