/* node/operator/http/health.c: the health probes, on the connection's thread. The liveness probe queries no
 * shard, because a restart helps neither a busy node nor one that is loading. */
#include "node/operator/http/http_priv.h"

#include "node/core/node.h"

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

/* Writes the reasons why the node is not ready into x->body. Returns false if it has refused the
 * request. */
static bool find_reasons(struct exchange *x)
{
    if (node_loading()) {
        fields_why_not_ready(BYTES_LIT("loading:1"), &x->body);
        return true;
    }
    struct buf info;
    buf_init(&info, MEM_CONN);
    x->who.kind = HTTP_NODE;
    bool ok = http__connect(x) == HTTP_ADMITTED && http__read_info(x, "default", &info);
    if (ok) fields_why_not_ready(buf_bytes(&info), &x->body);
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
