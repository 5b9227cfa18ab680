/* tests/fuzz/fuzz_config.c: fuzzes configuration files. The sanitizers check memory accesses. A
 * rejected file must get an error message, and an accepted one must load the same settings again
 * after CONFIG REWRITE has written it. */
#include "node/data/persistence/log_check.h"
#include "node/operator/config/config_priv.h" /* lint: allow private-headers, readers are not public */
#include "shard/base/text_file.h"
#include "tests/fuzz/without_main.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns true if the text contains "include". Such input is skipped, because it would read files
 * of this machine. */
static bool includes(struct bytes text)
{
    for (size_t i = 0; i + 7 <= text.len; i++)
        if (bytes_is(bytes_view(text.data + i, 7), "include")) return true;
    return false;
}

static bool load(struct bytes text)
{
    struct buf why;
    buf_init(&why, MEM_TEST);
    config__take_text(text, "fuzz");
    bool ok = config__validate(&why);
    assert(ok == (why.len == 0));
    buf_free(&why);
    config_log_warnings();
    config__forget();
    return ok;
}

static void check_rewritten(struct bytes text)
{
    struct buf once, twice;
    buf_init(&once, MEM_TEST);
    buf_init(&twice, MEM_TEST);
    config__render(text, false, &once);
    bool ok = load(buf_bytes(&once));
    assert(ok);
    config__render(buf_bytes(&once), false, &twice);
    assert(bytes_equal(buf_bytes(&once), buf_bytes(&twice)));
    buf_free(&once);
    buf_free(&twice);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf text;
    if (config__count == 0) {
        config__join();
        log_set_level(LOG_NOTHING);
    }
    buf_init(&text, MEM_TEST);
    buf_add(&text, data, size);
    text_file_decode(&text);
    assert(text.len == 0 || memchr(text.data, '\r', text.len) == NULL);
    if (!includes(buf_bytes(&text)) && load(buf_bytes(&text))) check_rewritten(buf_bytes(&text));
    buf_free(&text);
    return 0;
}
