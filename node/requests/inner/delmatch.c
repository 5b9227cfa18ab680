/* DELMATCH, on the client's worker. Each round unlinks the keys that the last one has found, one by one so
 * that no shard or node waits for another, and scans for the next. */
#include <inttypes.h>

#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/requests/inner/inner.h"

#define ROUND_KEYS "500"
#define PATTERN_BYTES_MAX (64u << 10)

struct deletion {
    struct inner inner; /* Must be first: its callbacks cast it back. */
    uint32_t pend;
    uint64_t deleted, unlinks; /* `unlinks` counts the requests of this round before its SCAN. */
    bool scans;
    struct buf pattern, requests;
};

static void finish(struct deletion *d, struct bytes error)
{
    struct conn *c = d->inner.client;
    struct buf wire = {.tag = MEM_REPLY};
    if (c == NULL) return;
    if (error.len > 0)
        buf_addf(&wire,
                 "%.*s (DELMATCH has stopped after at least %" PRIu64
                 " keys, and can be sent again)\r\n",
                 (int)error.len, (const char *)error.data, d->deleted);
    else
        reply_i64(&(struct reply){.out = &wire, .proto = 2}, (int64_t)d->deleted);
    inner_release(c);
    conn_answer(c, d->pend, buf_bytes(&wire));
    buf_free(&wire);
}

/* ---- Reading the replies, which are whole and in RESP 2 */

static struct bytes take_line(struct bytes *in)
{
    const uint8_t *end = memchr(in->data, '\n', in->len);
    assert(end != NULL);
    struct bytes line = bytes_view(in->data, (size_t)(end - in->data) - 1);
    *in = bytes_view(end + 1, in->len - line.len - 2);
    return line;
}

static uint64_t number_of(struct bytes line)
{
    uint64_t number;
    bool is_number = num_parse_u64(bytes_view(line.data + 1, line.len - 1), &number);
    assert(is_number);
    return number;
}

static struct bytes take_string(struct bytes *in)
{
    size_t len = number_of(take_line(in));
    struct bytes text = bytes_view(in->data, len);
    *in = bytes_view(in->data + len + 2, in->len - len - 2);
    return text;
}

/* ---- Rounds */

static void add_scan(struct deletion *d, struct bytes cursor)
{
    const struct bytes argv[] = {BYTES_LIT("SCAN"),  cursor,
                                 BYTES_LIT("MATCH"), buf_bytes(&d->pattern),
                                 BYTES_LIT("COUNT"), BYTES_LIT(ROUND_KEYS)};
    resp_write_command(&d->requests, argv, COUNT_OF(argv));
}

static void begin_round(struct deletion *d, struct bytes page)
{
    (void)take_line(&page);
    struct bytes cursor = take_string(&page);
    d->unlinks = number_of(take_line(&page));
    d->scans = !bytes_is(cursor, "0");
    d->requests.len = 0;
    for (uint64_t i = 0; i < d->unlinks; i++)
        resp_write_command(&d->requests, (struct bytes[]){BYTES_LIT("UNLINK"), take_string(&page)},
                           2);
    if (d->scans) add_scan(d, cursor);
    if (d->requests.len > 0)
        inner_send(&d->inner, buf_bytes(&d->requests), d->unlinks + d->scans);
    else
        finish(d, BYTES_LIT(""));
}

static void heard(struct inner *i)
{
    struct deletion *d = (struct deletion *)i;
    struct bytes in = buf_bytes(&i->reply), error = BYTES_LIT("");
    for (uint64_t left = d->unlinks; left > 0; left--) {
        struct bytes line = take_line(&in);
        if (line.data[0] == '-')
            error = line;
        else
            d->deleted += number_of(line);
    }
    if (d->scans && in.data[0] == '-') error = take_line(&in);
    if (error.len > 0 || !d->scans || i->client == NULL)
        finish(d, error);
    else
        begin_round(d, in);
}

static void closed(struct inner *i)
{
    struct deletion *d = (struct deletion *)i;
    finish(d, BYTES_LIT("-IOERR the deletion was killed, or its node has changed its role"));
    buf_free(&i->reply);
    buf_free(&d->pattern);
    buf_free(&d->requests);
    mem_free(MEM_CONN, d, sizeof *d);
}

static void run_delmatch(struct call *call)
{
    struct conn *c = call_conn(call);
    if (call->argv[1].len > PATTERN_BYTES_MAX) {
        reply_error(call->reply, "ERR the pattern of DELMATCH is limited to 64 KiB");
        return;
    }
    struct deletion *d = mem_alloc(MEM_CONN, sizeof *d);
    *d = (struct deletion){.inner = {.heard = heard, .closed = closed},
                           .scans = true,
                           .pattern.tag = MEM_CONN,
                           .requests.tag = MEM_CONN};
    const char *error = inner_open(&d->inner, c);
    if (error != NULL) {
        reply_error(call->reply, error);
        return;
    }
    d->inner.conn->session.readonly = false; /* A replica's SCAN could miss the latest keys. */
    inner_tie(&d->inner, c);
    d->pend = conn_pend(c);
    conn_wait(c, WAIT_ORDER);
    if (c->worker->map != NULL) one_address.note_writes_anywhere(c);
    buf_add_bytes(&d->pattern, call->argv[1]);
    add_scan(d, BYTES_LIT("0"));
    inner_send(&d->inner, buf_bytes(&d->requests), 1);
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "DELMATCH", .run_conn = run_delmatch, .arity = 2, .flags = CMD_NOSCRIPT | CMD_NO_MULTI, .acl = ACL_KEYSPACE | ACL_DANGEROUS,
     .preset = PRESET_SESSION, .txn = IN_TXN_REFUSED, .group = "generic", .since = "1.0.0", .complexity = "O(N), N the keys of the database, in slices",
     .summary = "Deletes all keys that match a pattern, while other clients are served.", .syntax = "pattern"},
};
// clang-format on

const struct cmd_table delmatch_cmds = {.rows = rows, .count = COUNT_OF(rows)};
