/* Parses the input as a cursor, after appending a correct checksum. An accepted cursor must survive
 * being written and read again. */
#include "node/data/cdc/cursor.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct cdc_cursor first, again;
    struct buf text = {.tag = MEM_TEST};
    buf_add(&text, data, size);
    buf_addf(&text, "%u", crc32c(0, data, size));
    static struct stream_cursor stream;
    char name[CDC_NAME_MAX + 1];
    if (stream_cursor_parse(buf_bytes(&text), name, &stream, &first)) {
        text.len = 0;
        stream_cursor_format(name, &stream, &first, &text);
        bool parsed = stream_cursor_parse(buf_bytes(&text), name, &stream, &again);
        assert(parsed);
    } else if (cdc_cursor_parse(buf_bytes(&text), &first)) {
        text.len = 0;
        cdc_cursor_format(&first, &text);
        bool parsed = cdc_cursor_parse(buf_bytes(&text), &again);
        assert(parsed && cdc_cursor_equal(&first, &again));
        assert(!cdc_cursor_lags(&first, &again) && !cdc_cursor_lags(&again, &first));
    }
    buf_free(&text);
    return 0;
}
