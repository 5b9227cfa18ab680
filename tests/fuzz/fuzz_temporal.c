/* Reads arbitrary bytes as the text and as the stored form of each temporal type. An accepted value
 * must print as text that parses to an equal value. */
#include "engines/graph/value/temporal.h"
#include "shard/base/assert.h"

static bool parse(struct gctx *c, uint8_t type, struct bytes text, struct gvalue *out)
{
    return type == GV_DURATION ? duration_parse(c, text, out) : temporal_parse(c, type, text, out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    for (unsigned type = GV_DATE; type <= GV_DURATION; type++) {
        struct gctx c = {0};
        struct gvalue v = {.type = (uint8_t)type, .len = (uint32_t)len, .blob = data}, text, again;
        bool ok = !gv_blob_valid(v) || gv_to_string(&c, v, &text);
        if (ok && parse(&c, v.type, bytes_view(data, len), &v))
            ok = gv_blob_valid(v) && gv_to_string(&c, v, &text) &&
                 parse(&c, v.type, gv_bytes(text), &again) && gv_order(&c, v, again) == 0;
        assert(ok);
        gctx_free(&c);
    }
    return 0;
}
