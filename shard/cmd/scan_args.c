#include "shard/cmd/scan_args.h"

#include "shard/base/memory/budget.h"

_Atomic uint32_t scan_tag;
_Atomic uint8_t scan_tagged_access;

bool scan_is_foreign(uint64_t cursor)
{
    return scan_tag != 0 && cursor != 0 && cursor % SCAN_TAGS != scan_tag;
}

uint64_t scan_position_of(uint64_t cursor)
{
    return scan_is_foreign(cursor) ? 0 : cursor_mirror(scan_tag != 0 ? cursor / SCAN_TAGS : cursor);
}

uint64_t scan_cursor_of(uint64_t position)
{
    uint64_t cursor = cursor_mirror(position);
    return cursor != 0 && scan_tag != 0 ? cursor * SCAN_TAGS + scan_tag : cursor;
}

bool scan_parse_cursor(struct exec *x, uint32_t i, uint64_t *cursor_out)
{
    if (num_parse_u64(x->argv[i], cursor_out)) return true;
    reply_error(x->reply, "ERR invalid cursor");
    return false;
}

/* Parses COUNT's argument. A number below 1 is a syntax error. */
static bool parse_count(struct exec *x, uint32_t i, int64_t *count_out)
{
    if (!exec_arg_i64(x, i, count_out)) return false;
    if (*count_out >= 1) return true;
    reply_error(x->reply, ERR_SYNTAX);
    return false;
}

bool scan_parse_options(struct exec *x, uint32_t from, uint32_t allowed, struct scan_args *out)
{
    *out = (struct scan_args){.x = x, .reply = x->reply, .count = spec_scan_count(x->spec)};
    for (uint32_t i = from; i < x->argc; i++) {
        struct bytes option = x->argv[i];
        bool has_value = i + 1 < x->argc;
        if (bytes_is(option, "COUNT") && has_value) {
            if (!parse_count(x, ++i, &out->count)) return false;
        } else if (bytes_is(option, "MATCH") && has_value) {
            out->pattern = x->argv[++i];
            out->matches = !bytes_equal(out->pattern, BYTES_LIT("*"));
        } else if (bytes_is(option, "TYPE") && has_value && (allowed & SCAN_TYPE)) {
            out->type = x->argv[++i];
        } else if (bytes_is(option, "NOVALUES")) {
            if (!(allowed & SCAN_NOVALUES)) {
                reply_error(x->reply, "ERR NOVALUES option can only be used in HSCAN");
                return false;
            }
            out->no_values = true;
        } else if (bytes_is(option, "NOSCORES") && (allowed & SCAN_NOSCORES)) {
            out->no_values = true;
        } else {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

void scan_reply_cursor(struct exec *x, uint64_t cursor)
{
    char text[NUM_I64_TEXT_MAX];
    reply_array(x->reply, 2);
    reply_bulk(x->reply, bytes_view(text, num_format_u64(text, cursor)));
}

struct reply scan_collect(const struct exec *x, struct buf *buffer)
{
    buf_init(buffer, MEM_REPLY);
    return (struct reply){
        .out = buffer, .proto = x->reply->proto, .muted = x->reply->muted, .may_refuse = true};
}

void scan_reply_collected(struct exec *x, uint64_t cursor, int64_t count, struct reply *collected)
{
    if (collected->too_large) {
        reply_error(x->reply, ERR_BUDGET);
    } else {
        scan_reply_cursor(x, cursor);
        reply_array(x->reply, count);
        reply_raw(x->reply, buf_bytes(collected->out));
    }
    buf_free(collected->out);
}

void scan_reply_empty(struct exec *x)
{
    scan_reply_cursor(x, 0);
    reply_array(x->reply, 0);
}
