#include "cli/copy/dead_letters.h"

#include <stdio.h>

#include "cli/output.h"
#include "shard/base/scope.h"

bool dead_letters_need_renaming(const struct snapshot *from)
{
    return strcmp(from->module, "moonqueue") == 0 &&
           (tag_rules_match(&from->tag_rules, from->file.key) > 0) != slot_is_ruled(from->file.key);
}

static struct buf name_of(struct bytes queue, bool is_ruled)
{
    struct buf name = {.tag = MEM_CONN};
    buf_add_bytes(&name, scope_of(queue));
    if (!is_ruled) buf_add_bytes(&name, BYTES_LIT("{"));
    buf_add_bytes(&name, queue);
    buf_add_bytes(&name, is_ruled ? BYTES_LIT("::mq:dlq") : BYTES_LIT("}::mq:dlq"));
    return name;
}

void dead_letters_rename(struct sink *s, uint32_t db, struct bytes queue)
{
    struct buf old = name_of(queue, !slot_is_ruled(queue));
    struct buf due = name_of(queue, slot_is_ruled(queue));
    struct bytes from = buf_bytes(&old), to = buf_bytes(&due);
    struct lane *lane = sink_lane(s, from);
    if (bytes_is(SINK_CALL(s, lane, db, BYTES_LIT("TYPE"), from)->text, "stream")) {
        const struct resp_value *reply = SINK_CALL(s, lane, db, BYTES_LIT("RENAMENX"), from, to);
        struct bytes why = reply->type == RESP_ERROR ? reply->text : BYTES_LIT("that key exists");
        if (reply->type != RESP_ERROR && reply->integer == 1)
            fprintf(stderr, "the target has other tag rules, so the dead letters %s are now %s\n",
                    output_name(from).text, output_name(to).text);
        else
            fprintf(stderr,
                    "the queue %s lacks its dead letters until you move them from %s to %s: %.*s\n",
                    output_name(queue).text, output_name(from).text, output_name(to).text,
                    BYTES_ARG(why));
    }
    buf_free(&old);
    buf_free(&due);
}

void dead_letters_warn(struct bytes queue)
{
    struct buf old = name_of(queue, !slot_is_ruled(queue));
    struct buf due = name_of(queue, slot_is_ruled(queue));
    fprintf(stderr,
            "the target has other tag rules, so the queue %s will lack its dead letters there. "
            "After the cutover, rename %s to %s\n",
            output_name(queue).text, output_name(buf_bytes(&old)).text,
            output_name(buf_bytes(&due)).text);
    buf_free(&old);
    buf_free(&due);
}
