/* node/operator/http/health.c: the health probes, on the connection's thread. The liveness probe queries no
 * shard, because a restart helps neither a busy node nor one that is loading. */
#include "node/operator/http/http_priv.h"

#include "node/core/node.h"
#include "shard/resp/problems.h"

bool http__read_info(struct exchange *x, const char *section, struct buf *out)
{
    struct resp_value reply;
    LINK_ADD(&x->upstream, BYTES_LIT("INFO"), bytes_of(section));
    if (!http__good_reply(x, &reply)) return false;
    buf_add_bytes(out, reply.text);
    if (fields_number(reply.text, "cluster_enabled") == 0) return true;
    LINK_ADD(&x->upstream, BYTES_LIT("CLUSTER"), BYTES_LIT("INFO"));
    if (!http__reply(x, &reply)) return false;
    if (reply.type != RESP_ERROR) buf_add_bytes(out, reply.text);
    return true;
}

bool http__refuses_tenant(struct exchange *x, struct bytes info)
{
    if (info.len == 0 || fields_text(info, "used_memory").len > 0) return false;
    (void)http__refuse(x, 403, "NOPERM figures of the whole node need a user without a workspace");
    return true;
}

void http__health(struct exchange *x)
{
    http__respond(x, 200, HTTP_TEXT, BYTES_LIT("OK\n"));
}

static void add_reasons(struct bytes info, struct buf *out)
{
    struct buf list = {.tag = MEM_CONN};
    struct problem p;
    problems_of_readiness(info, &list);
    for (struct bytes rest = buf_bytes(&list); problems_next(&rest, &p);)
        buf_addf(out, "%.*s\n", (int)p.text.len, (const char *)p.text.data);
    buf_free(&list);
}

/* Writes the reasons why the node is not ready into x->body. Returns false if it has refused the
 * request. */
static bool find_reasons(struct exchange *x)
{
    if (node_loading()) {
        add_reasons(BYTES_LIT("loading:1"), &x->body);
        return true;
    }
    struct buf info;
    buf_init(&info, MEM_CONN);
    x->who.kind = HTTP_NODE;
    bool ok = http__connect(x) == HTTP_ADMITTED && http__read_info(x, "default", &info);
    if (ok) add_reasons(buf_bytes(&info), &x->body);
    buf_free(&info);
    return ok;
}

void http__ready(struct exchange *x)
{
    if (!find_reasons(x)) return;
    if (x->body.len == 0)
        http__health(x);
    else
        http__respond(x, 503, HTTP_TEXT, buf_bytes(&x->body));
}
