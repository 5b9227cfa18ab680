/* Encodes a value in chunks of any size. It must decode to an equal value with the same encoding.
 * The input only describes the value, because the decoder never gets anything but checksummed bytes
 * from its own process.
 *
 *   type u8 | chunk size u8 | the string, or one element a line: number of variants u8, then a text */
#include <math.h>

#include "shard/base/assert.h"
#include "shard/offload/codec.h"
#include "shard/types/str.h"
#include "shard/types/value.h"

#define KEY BYTES_LIT("key")
#define EXPIRE_MS 5
#define ELEMENTS_MAX 2000u

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void add_element(struct record **r, struct bytes name, struct bytes text)
{
    enum value_type type = record_type(*r);
    double score = 0;
    memcpy(&score, text.data, text.len < sizeof score ? text.len : sizeof score);
    bool added = type == VALUE_LIST  ? list_try_push(r, LIST_TAIL, name)
                 : type == VALUE_SET ? set_add(r, name) >= 0
                 : type == VALUE_ZSET
                     ? zset_put(r, name, isnan(score) ? (double)INFINITY : score) >= 0
                     : hash_set(r, name, text) != HASH_NOMEM;
    assert(added);
}

static void add_line(struct record **r, struct bytes text, uint32_t repeats)
{
    struct buf name = {.tag = MEM_TEST};
    add_element(r, text, text);
    buf_add_bytes(&name, text);
    for (uint32_t i = 0; i < repeats; i++) {
        name.len = text.len;
        buf_addf(&name, "%u", i);
        add_element(r, buf_bytes(&name), text);
    }
    buf_free(&name);
}

static struct record *make_value(enum value_type type, struct bytes lines)
{
    if (type == VALUE_STRING) return str_try_new(KEY, lines, EXPIRE_MS);
    struct record *r = type == VALUE_LIST   ? list_try_new(KEY, EXPIRE_MS)
                       : type == VALUE_SET  ? set_try_new(KEY, BYTES_LIT("1"), 0, EXPIRE_MS)
                       : type == VALUE_ZSET ? zset_try_new(KEY, EXPIRE_MS)
                                            : hash_try_new(KEY, EXPIRE_MS);
    for (size_t at = 0, elements = 0; at < lines.len && elements < ELEMENTS_MAX;) {
        uint32_t repeats = lines.data[at++];
        const uint8_t *text = lines.data + at, *end = memchr(text, '\n', lines.len - at);
        size_t len = end != NULL ? (size_t)(end - text) : lines.len - at;
        add_line(&r, bytes_view(text, len), repeats);
        elements += 1 + repeats;
        at += len + 1;
    }
    return r;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size < 3) return 0;
    struct record *r =
        make_value((enum value_type)(data[0] % VALUE_STREAM), bytes_view(data + 2, size - 2));
    size_t chunk_max = 8 + (size_t)data[1] * data[1];
    struct encoder encoder;
    struct decoder decoder = {.record = NULL};
    encoder_begin(&encoder, r);
    for (bool more = true; more;) {
        struct buf chunk = {.tag = MEM_TEST};
        more = encoder_next(&encoder, &chunk, chunk_max);
        assert(chunk.len > 0 && chunk.len <= chunk_max);
        decoder_feed(&decoder, r, buf_bytes(&chunk));
        buf_free(&chunk);
    }
    struct record *back = decoder_end(&decoder);
    assert(value_check(back) && value_digest(back) == value_digest(r));
    assert(strcmp(value_encoding_name(back), value_encoding_name(r)) == 0);
    assert(record_expire_ms(back) == EXPIRE_MS);
    record_free(back);
    record_free(r);
    return 0;
}
