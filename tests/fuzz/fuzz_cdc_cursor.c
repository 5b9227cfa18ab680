/* The input, with a right checksum behind it, as a cursor: what is accepted is written and read again as the same. */
#include "node/cdc/cursor.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct cdc_cursor first, again;
    struct buf text = {.tag = MEM_TEST};
    buf_add(&text, data, size);
    buf_addf(&text, "%u", crc32c(0, data, size));
    if (cdc_cursor_parse(buf_bytes(&text), &first)) {
        text.len = 0;
        cdc_cursor_format(&first, &text);
        bool parsed = cdc_cursor_parse(buf_bytes(&text), &again);
        assert(parsed && cdc_cursor_equal(&first, &again));
        assert(!cdc_cursor_lags(&first, &again) && !cdc_cursor_lags(&again, &first));
    }
    buf_free(&text);
    return 0;
}
