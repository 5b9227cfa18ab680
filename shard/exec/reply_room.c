/* A reply that gets its room here must also reach its client. So the limits leave room for its copies
 * on the way, and lie below those at which a script is ended (shard/script/state.c). */
#include "shard/exec/reply_room.h"

#include "shard/base/limits.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/types/value.h"

#define HEADERS_BYTES 256u
#define LARGE_BYTES (1u << 20)
#define SENT_COPIES 2u   /* A reply may be copied once before it is sent. */
#define SCRIPT_COPIES 5u /* A script also holds it as Lua values, and in its own reply. */
/* Short elements take several times their memory in a reply, and several times that in a script. */
#define AMPLE_FACTOR 64

bool exec_affords_any_reply(const struct exec *x, const struct record *r)
{
    return !(x->access & ACCESS_SCOPED) &&
           (int64_t)value_bytes(r) < headroom_lately() / AMPLE_FACTOR;
}

static bool process_takes(const struct exec *x, size_t bytes)
{
    if (bytes < LARGE_BYTES) return true;
    if (!x->in_script) return headroom_has(SENT_COPIES * bytes);
    return bytes < SCRIPT_STATE_BYTES_MAX &&
           headroom_has(SCRIPT_COPIES * bytes + headroom_reserve() / 4);
}

/* The workspace that the thread works for gets as much as for a read. */
static bool workspace_takes(const struct buf *out, size_t bytes)
{
    size_t need = out->len + bytes, growth = need > out->cap ? need - out->cap : 0;
    if (growth > 0 && account_must_stop(account_payer(), growth)) return false;
    return bytes < LARGE_BYTES ||
           budget_takes_reply(budget_earlier_replies + bytes, SENT_COPIES * need);
}

bool exec__afford_large_reply(struct exec *x, size_t bytes)
{
    struct buf *out = x->reply->out;
    if (out == NULL || x->reply->muted || x->replay || (x->access & ACCESS_FOREIGN)) return true;
    bool is_scoped = x->access & ACCESS_SCOPED;
    bool has_room = process_takes(x, bytes) && (!is_scoped || workspace_takes(out, bytes)) &&
                    buf_try_room(out, bytes + HEADERS_BYTES);
    return has_room || exec_refuse(x, ERR_BUDGET);
}
