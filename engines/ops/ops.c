#include "engines/ops/ops.h"

#include "shard/base/assert.h"
#include "shard/base/xxh3.h"

size_t op_begin(struct buf *out, uint8_t kind)
{
    const uint8_t head[OP_HEAD_BYTES] = {kind};
    buf_add(out, head, sizeof head);
    return out->len;
}

void op_end(struct buf *out, size_t begun)
{
    assert(out->len - begun <= UINT32_MAX);
    uint32_t len = (uint32_t)(out->len - begun);
    memcpy(out->data + begun - sizeof len, &len, sizeof len);
}

void op_add(struct buf *out, uint8_t kind, struct bytes fixed, struct bytes rest)
{
    size_t begun = op_begin(out, kind);
    buf_add_bytes(out, fixed);
    buf_add_bytes(out, rest);
    op_end(out, begun);
}

void payload_add_text(struct buf *out, struct bytes text)
{
    assert(text.len <= UINT32_MAX);
    uint32_t len = (uint32_t)text.len;
    buf_add(out, &len, sizeof len);
    buf_add_bytes(out, text);
}

bool payload_take_text(struct bytes *in, struct bytes *out)
{
    uint32_t len;
    if (!bytes_take_into(in, &len, sizeof len) || len > in->len) return false;
    *out = bytes_view(in->data, len);
    *in = bytes_view(in->data + len, in->len - len);
    return true;
}

bool payload_is(struct bytes in, void *out, size_t len)
{
    return in.len == len && bytes_take_into(&in, out, len);
}

bool op_take(struct bytes *in, uint8_t *kind_out, struct bytes *payload_out)
{
    return bytes_take_into(in, kind_out, 1) && payload_take_text(in, payload_out);
}

enum rc ops_apply(struct engine_value *v, struct ops_resume *resume, struct bytes effect,
                  enum rc (*perform)(struct engine_value *v, uint8_t kind, struct bytes payload))
{
    struct bytes left = effect, payload;
    uint8_t kind;
    if (unlikely(resume->at > 0) && resume->at < effect.len && resume->hash == xxh3(effect))
        left = bytes_view(effect.data + resume->at, effect.len - resume->at);
    resume->at = 0;
    while (left.len > 0) {
        size_t done = effect.len - left.len;
        enum rc rc = op_take(&left, &kind, &payload) ? perform(v, kind, payload) : RC_CORRUPT;
        if (rc == RC_OK) continue;
        if (rc != RC_NOMEM) return RC_CORRUPT;
        *resume = (struct ops_resume){.hash = xxh3(effect), .at = done};
        return rc;
    }
    return RC_OK;
}

/* ---- Translation to Redis's commands. */

void wording_add(struct wording *w, struct bytes word)
{
    assert(w->count < COUNT_OF(w->words));
    w->words[w->count++] = word;
}

static char *next_number(struct wording *w)
{
    assert(w->numbers_count < COUNT_OF(w->numbers));
    return w->numbers[w->numbers_count++];
}

void wording_add_u64(struct wording *w, uint64_t number)
{
    char *text = next_number(w);
    wording_add(w, bytes_view(text, num_format_u64(text, number)));
}

void wording_add_double(struct wording *w, double number)
{
    char *text = next_number(w);
    wording_add(w, bytes_view(text, num_format_double(text, number)));
}

static bool word_all(struct wording *w, struct bytes effect, op_wording *word, bool adds)
{
    struct bytes payload;
    uint8_t kind;
    while (effect.len > 0) {
        w->count = 2;
        w->numbers_count = 0;
        w->text.len = 0;
        const char *name = op_take(&effect, &kind, &payload) ? word(w, kind, payload) : NULL;
        if (name == NULL) return false;
        w->words[0] = bytes_of(name);
        w->words[1] = w->to->key;
        if (adds && name[0] != 0) w->to->add(w->to, w->words, w->count);
    }
    return true;
}

/* Makes two passes, of which the first only checks, because either all operations are translated or
 * none. */
bool ops_as_commands(struct bytes effect, struct engine_commands *to, op_wording *word)
{
    struct wording *w = mem_alloc(MEM_EXEC, sizeof *w);
    w->to = to;
    buf_init(&w->text, MEM_EXEC);
    bool said = word_all(w, effect, word, false) && word_all(w, effect, word, true);
    buf_free(&w->text);
    mem_free(MEM_EXEC, w, sizeof *w);
    return said;
}
