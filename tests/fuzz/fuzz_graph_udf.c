/* This target reads its input as a message from a JavaScript process. It must be refused with an error, or give a value that can be
 * written and read again. */
#include "engines/graph/store/graph.h"
#include "engines/graph/udf/udf_priv.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct graph *g = graph_new();
    struct gctx c = {.bytes_max = 8 << 20, .txn = graph_begin(g, true)};
    struct udf_wire w = {.c = &c};
    struct gvalue first, second;
    struct bytes again;
    uint32_t type, id;
    bool ready = graph_name_add(&c, GRAPH_TYPES, BYTES_LIT("R"), &type) &&
                 graph_create_node(&c, NULL, 0, NULL, 0, &id) &&
                 graph_create_edge(&c, (struct graph_edge){id, id, type}, NULL, 0, &id);
    assert(ready);
    if (!udf__decode(&w, bytes_view(data, size), &first))
        assert(c.error[0] != '\0');
    else if (udf__encode(&w, first, &again) &&
             udf__decode(&w, bytes_view(again.data, again.len - 1), &second))
        assert(gv_order(&c, first, second) == 0);
    else
        assert(strstr(c.error, "mem consumption") != NULL);
    budget_count_as_work(-(int64_t)c.fresh_counted);
    graph_end(c.txn);
    gctx_free(&c);
    while (!graph_release(g, UINT32_MAX)) {
    }
    return 0;
}
