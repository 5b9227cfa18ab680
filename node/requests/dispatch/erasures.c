#include "node/requests/dispatch/erasures.h"

#include <stdio.h>

#include "shard/base/log.h"
#include "shard/base/time_text.h"

#define LINE                                                                                       \
    "%.*s{command} in database %u{db} is requested by user %s{user} from %s{peer}; the moment "    \
    "before it is %s{before}"
#define NAME_BYTES_MAX 64u
#define CLIENTS_REMEMBERED 64u

const char *(*erasures_user_name)(uint16_t user);

/* Returns the number of leading arguments that say what is erased, or 0 for another command. */
static uint32_t words_of(const struct cmd_spec *spec)
{
    if (spec->opcode == OP_FLUSHALL || spec->opcode == OP_FLUSHDB) return 1;
    /* A drop removes a definition, and can delete keys with it. */
    bool drops = spec->proxy == VIA_CATALOG && (spec->flags & CMD_SHRINKS) &&
                 spec->temporal == HISTORY_RECORDED;
    return drops || (spec->traits & TRAIT_FLUSHES_SLOTS) ? 3 : 0;
}

static void add_words(struct buf *out, const struct request *rq, uint32_t count)
{
    for (uint32_t i = 0; i < count && i < rq->argc; i++) {
        if (i > 0) buf_add_byte(out, ' ');
        for (size_t k = 0; k < rq->argv[i].len && k < NAME_BYTES_MAX; k++) {
            uint8_t ch = rq->argv[i].data[k];
            buf_add_byte(out, ch > ' ' && ch < 127 ? ch : '?');
        }
    }
}

static void note(const struct worker *w, const struct request *rq, uint16_t user,
                 const struct conn *c, uint32_t db, bool is_tenant)
{
    /* The WAL stamps a change with the time at which its event-loop iteration began. */
    int64_t before_us = w->shard.reactor.wall_us - 1;
    uint32_t count = words_of(rq->spec);
    if (count == 0 || user == ACL_NODE) return;
    struct buf words = {.tag = MEM_REPLY};
    struct time_text ms = time_text_of(before_us);
    char moment[sizeof ms.text + 8];
    (void)snprintf(moment, sizeof moment, "%.*s%03dZ", (int)strlen(ms.text) - 1, ms.text,
                   (int)(before_us % 1000));
    add_words(&words, rq, count);
    /* The log limits each format by itself, so a tenant cannot hide another client's line. */
    log_notice("erase", is_tenant ? LINE " (in a workspace)" : LINE, (int)words.len,
               (const char *)words.data, db, erasures_user_name(user),
               c != NULL ? c->peer : "a script", moment);
    buf_free(&words);
}

void erasures__note_request(const struct conn *c, const struct request *rq)
{
    static _Thread_local struct noted {
        uint64_t client, command;
    } all[CLIENTS_REMEMBERED];
    struct noted *last = &all[c->id % CLIENTS_REMEMBERED];
    if (conn_is_peer(c) || (last->client == c->id && last->command == c->commands)) return;
    *last = (struct noted){c->id, c->commands};
    note(c->worker, rq, c->session.user, c, c->session.db, c->session.access & ACCESS_SCOPED);
}

void erasures__note_call(const struct worker *w, const struct request *rq)
{
    const struct conn *c = w->running;
    note(w, rq, c != NULL ? c->session.user : w->running_for.user, c, rq->key.db,
         rq->access & ACCESS_SCOPED);
}
