/* GRAPH.SLOWLOG: the slowest statements of a graph. It is neither saved nor replicated. */
#include "engines/graph/commands.h"
#include "shard/base/account.h"
#include "shard/base/budget.h"
#include "shard/base/pin.h"

#define ENTRIES 10u
#define SLOW_NS 10000000u
#define TEXT_BYTES 2048u
#define PROCESS_PARTS 64u

struct entry {
    int64_t time_s;
    uint64_t took_ns;
    const char *command;
    size_t len;
    uint8_t text[TEXT_BYTES];
};
struct gslowlog {
    struct pin pin; /* The log is no part of the value, so it counts as working memory. */
    uint32_t count;
    bool has_quota;
    struct entry entries[ENTRIES];
};

static _Atomic uint64_t logs_with_quota;

/* Returns the slow log entry to use: that of the same statement, an empty one, or else the
 * fastest. */
static struct entry *entry_for(struct gslowlog *log, struct bytes text)
{
    struct entry *fastest = log->entries;
    for (struct entry *e = log->entries; e < log->entries + log->count; e++) {
        if (bytes_equal(bytes_view(e->text, e->len), text)) return e;
        if (e->took_ns < fastest->took_ns) fastest = e;
    }
    return log->count < ENTRIES ? &log->entries[log->count++] : fastest;
}

/* Returns false if the workspace has no memory to spare. Logs cannot be taken back, so those of all
 * workspaces with a quota share a fixed part of the process. */
static bool open_log(struct graph_value *v, uint64_t tenant)
{
    bool has_quota = account_quota(tenant) != 0;
    uint64_t most = memory_budget.process_bytes / PROCESS_PARTS / sizeof *v->slowlog;
    if (!account_has_spare(tenant) || (has_quota && logs_with_quota >= most)) return false;
    v->slowlog = mem_zalloc(MEM_ENGINE, sizeof *v->slowlog);
    v->slowlog->has_quota = has_quota;
    logs_with_quota += has_quota;
    pin_add(&v->slowlog->pin, tenant, sizeof *v->slowlog);
    return true;
}

void gslowlog_note(struct graph_value *v, const struct exec *x, uint64_t took_ns)
{
    struct bytes text = x->argv[2];
    if (took_ns < SLOW_NS) return;
    if (text.len > TEXT_BYTES) /* Truncate at a character boundary. */
        for (text.len = TEXT_BYTES; text.len > 0 && (text.data[text.len] & 0xC0) == 0x80;)
            text.len--;
    if (v->slowlog == NULL && !open_log(v, work_memory_for(x->argv[1]).tenant)) return;
    struct entry *e = entry_for(v->slowlog, text);
    if (e->took_ns >= took_ns) return;
    *e = (struct entry){
        .time_s = x->now_ms / 1000, .took_ns = took_ns, .command = x->spec->name, .len = text.len};
    memcpy(e->text, text.data, text.len);
}

void gslowlog_reset(struct graph_value *v)
{
    if (v->slowlog == NULL) return;
    logs_with_quota -= v->slowlog->has_quota;
    pin_release(&v->slowlog->pin);
    mem_free(MEM_ENGINE, v->slowlog, sizeof *v->slowlog);
    v->slowlog = NULL;
}

static void reply_entry(struct reply *r, const struct entry *e)
{
    char ms[NUM_DOUBLE_TEXT_MAX];
    reply_array(r, 4);
    reply_bulk_i64(r, e->time_s);
    reply_bulk_text(r, e->command);
    reply_bulk(r, bytes_view(e->text, e->len));
    reply_bulk(r, bytes_view(ms, num_format_double(ms, (double)e->took_ns / 1e6)));
}

void graph__run_slowlog(struct exec *x)
{
    struct graph_value *v = graph__require(x);
    if (v == NULL) return;
    if (x->argc == 2) {
        uint32_t count = v->slowlog != NULL ? v->slowlog->count : 0;
        reply_array(x->reply, count);
        for (uint32_t i = 0; i < count; i++)
            reply_entry(x->reply, &v->slowlog->entries[i]);
    } else if (x->argc == 3 && bytes_is(x->argv[2], "RESET")) {
        gslowlog_reset(v);
        reply_ok(x->reply);
    } else {
        reply_error(x->reply, ERR_SYNTAX);
    }
}
