#include "node/data/cdc/fold.h"

#include "shard/base/assert.h"
#include "shard/base/minmax.h"

#define WORD_HEAD_BYTES sizeof(uint32_t)

static bool may_fold(const struct cdc_change *c)
{
    return c->scope == CHANGE_NOTHING || c->scope == CHANGE_KEY || c->scope == CHANGE_FOLDED;
}

static void set_prefix_len(struct cdc_change *fold, size_t len)
{
    const uint32_t lens[] = {0, (uint32_t)len}; /* It has no before-image. */
    memcpy(fold->words, lens, sizeof lens);
}

/* Writes a fold of `c` alone. It is never larger than `c`, and may overlap it. */
static void begin_fold(struct cdc_change *fold, const struct cdc_change *c, enum fold_cause cause)
{
    struct cdc_change head = *c;
    head.argc = cdc_change_count(c);
    head.fold_cause = (uint8_t)cause;
    head.key_at = 0;
    struct bytes key = c->scope != CHANGE_NOTHING ? cdc_change_key(c) : BYTES_LIT("");
    size_t len = min_u64(key.len, CDC_PREFIX_MAX);
    if (c->scope != CHANGE_NOTHING) head.scope = CHANGE_FOLDED;
    size_t words_bytes = head.scope == CHANGE_FOLDED ? 2 * WORD_HEAD_BYTES + len : 0;
    head.size = (sizeof head + words_bytes + 7) & ~(size_t)7;
    assert(head.size <= c->size);
    if (len > 0) memmove(fold->words + 2 * WORD_HEAD_BYTES, key.data, len);
    memcpy(fold, &head, offsetof(struct cdc_change, words));
    if (head.scope == CHANGE_FOLDED) set_prefix_len(fold, len);
}

static bool takes(const struct cdc_change *fold, const struct cdc_change *c)
{
    return c->scope == CHANGE_NOTHING ||
           (may_fold(c) && fold->scope == CHANGE_FOLDED && fold->is_move == c->is_move);
}

static void extend_fold(struct cdc_change *fold, const struct cdc_change *c)
{
    fold->argc += cdc_change_count(c);
    if (c->txid != 0) {
        fold->txid = c->txid;
        fold->parts = c->parts;
    }
    if (c->scope == CHANGE_NOTHING) return;
    struct bytes prefix = cdc_change_key(fold), key = cdc_change_key(c);
    size_t len = 0;
    while (len < prefix.len && len < key.len && prefix.data[len] == key.data[len])
        len++;
    set_prefix_len(fold, len);
}

size_t cdc_fold(uint8_t *changes, size_t len, enum fold_cause cause)
{
    struct cdc_change *fold = NULL;
    size_t end = 0;
    for (size_t at = 0, size; at < len; at += size) {
        const struct cdc_change *c = (const void *)(changes + at);
        struct cdc_change *to = (void *)(changes + end);
        size = c->size;
        if (fold != NULL && takes(fold, c)) {
            extend_fold(fold, c);
            continue;
        }
        fold = may_fold(c) ? to : NULL;
        if (fold != NULL)
            begin_fold(fold, c, cause);
        else
            memmove(to, c, size);
        end += to->size;
    }
    return end;
}
