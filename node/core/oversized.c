/* Refuses and skips requests that are too large (oversized.h), on the connection's worker. */
#include "node/core/oversized.h"

#include "node/core/commands.h"
#include "node/core/memory_wait.h"
#include "node/core/worker.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"

/* A request's arguments are listed once by the parser, and once more with a workspace's prefix. */
#define ARGUMENT_BYTES (2 * sizeof(struct bytes))
#define MANY_ARGUMENTS 4096u /* Their lists take memory even if the input has its buffer already. */
#define SLACK_BYTES (8u << 20)
#define LEAST_SLACK_BYTES (64u << 10)
#define HEADER_BYTES_MAX 24u

void (*oversized_bind)(struct conn *c);

static void answer(struct conn *c, const char *error)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_error(&reply, error);
    shard_count_error(&c->worker->shard, reply.out->data + start, reply.out->len - start);
    conn_reply_end(c, &reply, start);
}

/* Returns the name of the incomplete request's command, which is its third line, or an empty one. */
static struct bytes name_of(const struct conn *c)
{
    struct bytes rest = conn_input(c), line;
    for (uint32_t i = 0; i < 3; i++) {
        const uint8_t *end = memchr(rest.data, '\n', rest.len);
        if (end == NULL || end == rest.data) return BYTES_LIT("");
        line = bytes_view(rest.data, (size_t)(end - rest.data) - 1);
        rest = bytes_view(end + 1, rest.len - line.len - 2);
    }
    return line;
}

static void skip_request(struct conn *c)
{
    c->commands++; /* The receipts of a peer go by this count. */
    memory_budget.refusals++;
    c->flags |= CONN_SKIPS;
    c->skipped_args = c->parser.args_left;
    c->skipped_bytes = c->parser.resume_at;
    c->parser = (struct resp_parser){.resume_at = 0};
    oversized_skip(c);
}

static void refuse(struct conn *c, const char *error)
{
    const struct cmd_spec *spec = commands_find(name_of(c));
    FOR_MODULES(p, conn_refused)
    p->conn_refused(c, spec);
    answer(c, error);
    skip_request(c);
}

/* As in Redis, arguments that are only announced cost nothing. */
static size_t known_bytes(const struct conn *c)
{
    const struct resp_parser *p = &c->parser;
    size_t has = c->in.len - c->in_done, announced = (size_t)p->args_left * RESP_ARG_BYTES_MIN;
    return p->bytes_wanted > has + announced ? p->bytes_wanted - announced : has;
}

static bool fits_workspace(const struct conn *c)
{
    const struct resp_parser *p = &c->parser;
    size_t bytes = p->bytes_wanted + (p->args_seen + (size_t)p->args_left) * ARGUMENT_BYTES;
    uint64_t limit = account_limit(c->unread.tenant);
    return limit == 0 || bytes / ACCOUNT_STOP_LIMITS <= limit;
}

/* There must be room for the rest of the input, and for what the command stores. */
static bool fits_process(struct conn *c, size_t more)
{
    size_t has = c->in.len - c->in_done, bytes = known_bytes(c);
    if (!headroom_has(2 * bytes - has + c->parser.args_seen * ARGUMENT_BYTES)) return false;
    /* The whole argument is paid for at once, so that the next request finds the room taken. Only a workspace
     * must do so for a huge one. The slack is for input that arrives before the next argument is parsed. */
    if (bytes < SLACK_BYTES || account_quota(c->unread.tenant) != 0)
        return conn__try_room(c, &c->in, bytes - has + more + LEAST_SLACK_BYTES);
    return conn__try_room(c, &c->in, more + (has < SLACK_BYTES ? 0 : SLACK_BYTES));
}

/* Most internal commands of a peer have no reply that could be an error. */
static bool has_reply(const struct conn *c)
{
    return !conn_is_peer(c) || commands_find(name_of(c)) != NULL || bytes_is(name_of(c), "@PART");
}

void oversized_check(struct conn *c, size_t more)
{
    /* The client's own node has admitted a peer's request, but may have more room for a workspace. */
    if (c->parser.args_left == 0 || (conn_is_peer(c) && account_quota(c->unread.tenant) == 0))
        return;
    if (c->unread.tenant == 0 && oversized_bind != NULL) oversized_bind(c);
    bool fits = fits_workspace(c);
    size_t bytes = known_bytes(c);
    if (fits && bytes <= c->in.cap && c->parser.args_seen < MANY_ARGUMENTS) return;
    if (fits && bytes > c->in.cap && !memory_wait_admits(c, bytes - c->in.cap)) return;
    const char *error = !fits ? ERR_ACCOUNT : !fits_process(c, more) ? ERR_REQUEST_TOO_LARGE : NULL;
    if (error == NULL) return;
    if (has_reply(c))
        refuse(c, error);
    else if (bytes_is(name_of(c), "@LEARN")) /* If the script is unknown here, EVALSHA says so. */
        skip_request(c);
    else
        conn_dismiss(c);
}

/* Reads the header of the next argument to skip. Returns false if it is incomplete or invalid. */
static bool skip_header(struct conn *c)
{
    struct bytes in = conn_input(c);
    if (in.len == 0) return false;
    const uint8_t *end =
        memchr(in.data, '\n', in.len < HEADER_BYTES_MAX ? in.len : HEADER_BYTES_MAX);
    if (end == NULL && in.len < HEADER_BYTES_MAX) return false;
    size_t header_bytes = end != NULL ? (size_t)(end + 1 - in.data) : 0;
    int64_t len;
    if (header_bytes < 4 || in.data[0] != '$' ||
        !num_parse_i64(bytes_view(in.data + 1, header_bytes - 3), &len) || len < 0) {
        answer(c, "ERR Protocol error: invalid bulk length");
        conn_close_after_reply(c);
        return false;
    }
    c->skipped_bytes = header_bytes + (size_t)len + 2;
    c->skipped_args--;
    return true;
}

void oversized_skip(struct conn *c)
{
    do {
        size_t has = c->in.len - c->in_done,
               bytes = has < c->skipped_bytes ? has : c->skipped_bytes;
        c->in_done += bytes;
        c->skipped_bytes -= bytes;
    } while (c->skipped_bytes == 0 && c->skipped_args > 0 && skip_header(c));
    struct buf rest = {.tag = MEM_CONN};
    buf_add_bytes(&rest, conn_input(c));
    buf_free(&c->in);
    c->in = rest;
    c->in_done = 0;
    if (c->skipped_bytes > 0 || c->skipped_args > 0) return;
    c->flags &= ~(uint32_t)CONN_SKIPS;
    c->parser = (struct resp_parser){.resume_at = 0};
}
