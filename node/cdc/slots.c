/* The log is held from where the file says, not from where a slot has advanced to since: a restart goes back to the file. */
#include "node/cdc/slots.h"

#include <stdio.h>

#include "shard/base/log.h"
#include "shard/journal/follow.h"
#include "shard/resp/fields.h"

#define SLOTS_MAX 256u
#define ERR_NO_SLOT "ERR no such slot: CDC.SLOT LIST names them, CDC.SLOT CREATE makes one"
#define ERR_NOT_SAVED "IOERR the slots cannot be saved: see the server's log, then try again"

_Atomic uint64_t cdc_max_lag_bytes;

static struct slot {
    char name[CDC_NAME_MAX + 1];
    bool broken;
    uint64_t lag_bytes;
    struct cdc_cursor cursor;
} slots[SLOTS_MAX];
static uint32_t count;
static bool unsaved;

static struct slot *find(const char *name)
{
    for (struct slot *s = slots; s < slots + count; s++)
        if (strcmp(s->name, name) == 0) return s;
    return NULL;
}

static void hold_log(const struct cdc_log *log)
{
    struct buf holds = {.tag = MEM_JOURNAL};
    for (const struct slot *s = slots; s < slots + count; s++) {
        if (s->broken) continue;
        struct log_hold h = {.checkpoint = s->cursor.checkpoint,
                             .generation = s->cursor.generation};
        for (uint32_t l = 0; l < s->cursor.logs; l++)
            h.lsn[l] = s->cursor.log[l].lsn;
        buf_add(&holds, &h, sizeof h);
    }
    journal_hold(log->set, (const void *)holds.data, holds.len / sizeof(struct log_hold));
    buf_free(&holds);
}

bool cdc_slots_load(const struct cdc_log *log)
{
    struct buf text = {.tag = MEM_JOURNAL};
    bool ok = journal_slots_read(log->set, log->io, &text) != RC_IO;
    count = 0;
    for (struct bytes rest = buf_bytes(&text); ok && rest.len > 0 && count < SLOTS_MAX;) {
        struct bytes line = fields_cut(&rest, '\n');
        if (line.len == 0) continue;
        struct bytes name = fields_cut(&line, ' ');
        struct slot *s = &slots[count++];
        (void)snprintf(s->name, sizeof s->name, "%.*s", (int)name.len, (const char *)name.data);
        s->broken = !cdc_cursor_parse(line, &s->cursor);
    }
    buf_free(&text);
    if (ok) hold_log(log);
    return ok;
}

static bool save(const struct cdc_log *log)
{
    struct buf text = {.tag = MEM_JOURNAL}, why = {.tag = MEM_JOURNAL};
    for (const struct slot *s = slots; s < slots + count; s++) {
        buf_addf(&text, "%s %s", s->name, s->broken ? "broken" : "");
        if (!s->broken) cdc_cursor_format(&s->cursor, &text);
        buf_add_byte(&text, '\n');
    }
    unsaved = journal_slots_write(log->set, log->io, &text, &why) != RC_OK;
    if (unsaved) log_warning("cdc", "%.*s", (int)why.len, (const char *)why.data);
    hold_log(
        log); /* also after a failure: a full disk needs the room more than a restart needs the old place */
    buf_free(&text);
    buf_free(&why);
    return !unsaved;
}

bool cdc_slots_upkeep(const struct cdc_log *log)
{
    for (struct slot *s = slots; s < slots + count; s++) {
        if (s->broken) continue;
        bool known = cdc_lag(log, &s->cursor, &s->lag_bytes);
        if (known && s->lag_bytes <= cdc_max_lag_bytes) continue;
        log_warning("cdc", "slot %s is broken: %s", s->name,
                    known ? "it lags by more than cdc-max-lag" : "its log is gone");
        s->broken = unsaved = true;
    }
    return !unsaved || save(log);
}

static const char *refusal(const struct slot *s)
{
    if (s == NULL) return ERR_NO_SLOT;
    return !s->broken ? NULL
                      : "CURSORTOOOLD the slot is broken, as it lagged by more than cdc-max-lag or "
                        "lost its log: drop it, "
                        "create it again and begin with an empty copy";
}

const char *cdc_slot_cursor(const char *name, struct cdc_cursor *out)
{
    const struct slot *s = find(name);
    if (s != NULL) *out = s->cursor;
    return refusal(s);
}

const char *cdc_slot_create(const struct cdc_log *log, const char *name,
                            const struct cdc_cursor *at)
{
    if (find(name) != NULL)
        return "BUSYSLOT a slot of that name exists: read from it by @name, or drop it first";
    if (count == SLOTS_MAX) return "ERR a node has at most 256 slots: drop one first";
    struct slot *s = &slots[count];
    *s = (struct slot){.cursor = *at};
    (void)snprintf(s->name, sizeof s->name, "%s", name);
    if (!cdc_lag(log, at, &s->lag_bytes)) return ERR_CURSOR_TOO_OLD;
    if (s->lag_bytes > cdc_max_lag_bytes)
        return "ERR the log behind that cursor is larger than cdc-max-lag: run BGREWRITEAOF first, "
               "begin at $, or raise the setting";
    count++;
    if (save(log)) return NULL;
    count--;
    return ERR_NOT_SAVED;
}

const char *cdc_slot_advance(const struct cdc_log *log, const char *name,
                             const struct cdc_cursor *to)
{
    struct slot *s = find(name);
    if (s == NULL || s->broken) return refusal(s);
    if (!cdc_lag(log, to, &s->lag_bytes)) return ERR_CURSOR_TOO_OLD;
    if (cdc_cursor_lags(to, &s->cursor)) return NULL; /* a late or repeated acknowledgement */
    s->cursor = *to;
    unsaved = true;
    return NULL;
}

const char *cdc_slot_drop(const struct cdc_log *log, const char *name)
{
    struct slot *s = find(name);
    if (s == NULL) return ERR_NO_SLOT;
    count--;
    memmove(s, s + 1, (size_t)(slots + count - s) * sizeof *s);
    return save(log) ? NULL : ERR_NOT_SAVED;
}

void cdc_slots_reply(const struct cdc_log *log, struct reply *r)
{
    cdc_slots_upkeep(log);
    reply_array(r, count);
    for (const struct slot *s = slots; s < slots + count; s++) {
        struct buf cursor = {.tag = MEM_JOURNAL};
        if (!s->broken) cdc_cursor_format(&s->cursor, &cursor);
        reply_map(r, 4);
        reply_bulk_text(r, "name");
        reply_bulk_text(r, s->name);
        reply_bulk_text(r, "state");
        reply_bulk_text(r, s->broken                   ? "broken"
                           : s->cursor.checkpoint != 0 ? "snapshot"
                                                       : "active");
        reply_bulk_text(r, "lag-bytes");
        reply_i64(r, s->broken ? 0 : (int64_t)s->lag_bytes);
        reply_bulk_text(r, "cursor");
        reply_bulk(r, buf_bytes(&cursor));
        buf_free(&cursor);
    }
}
