/* node/data/cdc/slots.c: this node's CDC slots and the file log/SLOTS, on the reader thread. The WAL is
 * retained from the positions last saved, not from those advanced in memory, because a restart
 * returns to the saved ones. */
#include "node/data/cdc/slots.h"

#include <stdio.h>

#include "engines/cdc/group.h"
#include "node/data/cdc/cdc.h"
#include "node/data/persistence/scrub.h"
#include "node/operator/admin/info.h"
#include "shard/base/log.h"
#include "shard/journal/follow.h"
#include "shard/resp/fields.h"

#define SLOTS_MAX 256u
#define ERR_NOT_SAVED "IOERR the slots cannot be saved: see the server's log, then try again"

_Atomic uint64_t cdc_max_lag_bytes;

static struct slot {
    char name[CDC_NAME_MAX + 2];
    bool broken;
    uint64_t lag_bytes;
    struct cdc_cursor cursor;
    /* Includes the hidden CDC slots, which retain the WAL for the group's CDC slots. */
} slots[2 * SLOTS_MAX + 1];
static _Atomic uint32_t count;
static bool unsaved;

static struct slot *find(const char *name)
{
    for (struct slot *s = slots; s < slots + count; s++)
        if (strcmp(s->name, name) == 0) return s;
    return NULL;
}

static bool is_hidden(const char *name)
{
    return name[0] == CDC_BASE_SLOT[0];
}

/* Returns true if the CDC slot exceeds cdc-max-lag. The hidden base slot is exempt: the primary
 * makes it advance by marking one of the group's CDC slots as broken. */
static bool lags_too_far(const struct slot *s)
{
    return s->lag_bytes > cdc_max_lag_bytes && strcmp(s->name, CDC_BASE_SLOT) != 0;
}

bool cdc_has_slots(void)
{
    return count > 0 || cdc_group.any_count > 0;
}

bool cdc_slot_exists(const char *name)
{
    return find(name) != NULL;
}

static void hold_log(const struct cdc_log *log)
{
    struct buf holds = {.tag = MEM_JOURNAL};
    for (const struct slot *s = slots; s < slots + count; s++) {
        if (s->broken) continue;
        struct log_hold h = {.checkpoint = s->cursor.checkpoint,
                             .generation = s->cursor.generation};
        assert(s->cursor.logs <= COUNT_OF(h.lsn));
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
    for (struct bytes rest = buf_bytes(&text); ok && rest.len > 0 && count < COUNT_OF(slots);) {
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
    /* Release the WAL before the new positions even if saving them failed. On a full disk, freeing
     * space matters more than keeping the old position for a restart. */
    hold_log(log);
    buf_free(&text);
    buf_free(&why);
    return !unsaved;
}

bool cdc_slots_upkeep(const struct cdc_log *log)
{
    /* The file is small, so each scrub has it written anew instead of checking it. */
    static uint64_t scrubs_seen;
    uint64_t scrubs = scrub_count();
    unsaved |= scrubs != scrubs_seen && count > 0;
    scrubs_seen = scrubs;
    for (struct slot *s = slots; s < slots + count; s++) {
        if (s->broken) continue;
        bool known = cdc_lag(log, &s->cursor, &s->lag_bytes);
        if (known && !lags_too_far(s)) continue;
        log_warning("cdc", "slot %s{name} is broken: %s{reason}", s->name + is_hidden(s->name),
                    known ? "it lags by more than cdc-max-lag"
                          : "the WAL no longer has its position");
        s->broken = unsaved = true;
    }
    return !unsaved || save(log);
}

static const char *refusal(const struct slot *s)
{
    if (s == NULL) return ERR_NO_SLOT;
    return !s->broken ? NULL
                      : "CURSORTOOOLD the slot is broken, as it lagged by more than cdc-max-lag or "
                        "the WAL no longer has its position: drop it, create it again and begin "
                        "with an empty copy";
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
    uint32_t visible = 0;
    for (const struct slot *other = slots; other < slots + count; other++)
        visible += !is_hidden(other->name);
    if (find(name) != NULL) return ERR_BUSY_SLOT;
    if (count == COUNT_OF(slots) || (visible == SLOTS_MAX && !is_hidden(name)))
        return "ERR a node has at most 256 slots: drop one first";
    struct slot *s = &slots[count];
    *s = (struct slot){.cursor = *at};
    (void)snprintf(s->name, sizeof s->name, "%s", name);
    if (!cdc_lag(log, at, &s->lag_bytes)) return ERR_CURSOR_TOO_OLD;
    if (lags_too_far(s))
        return "ERR the WAL after that cursor is larger than cdc-max-lag: run BGREWRITEAOF first, "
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
    if (cdc_cursor_lags(to, &s->cursor)) return NULL; /* The acknowledgement is late or repeated. */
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

void cdc_slots_drop_hidden(const struct cdc_log *log, bool (*is_needed)(const char *name))
{
    for (uint32_t i = count; i-- > 0;)
        if (is_hidden(slots[i].name) && !is_needed(slots[i].name))
            (void)cdc_slot_drop(log, slots[i].name);
}

/* ---- CDC.SLOT LIST and INFO */

void cdc_slot_reply(struct reply *r, const struct slot_facts *f)
{
    reply_map(r, f->lag_ms < 0 ? 4 : 6);
    reply_bulk_text(r, "name");
    reply_bulk_text(r, f->name);
    reply_bulk_text(r, "state");
    reply_bulk_text(r, f->broken ? "broken" : f->in_snapshot ? "snapshot" : "active");
    reply_bulk_text(r, "lag-bytes");
    reply_i64(r, f->broken ? 0 : (int64_t)f->lag_bytes);
    reply_bulk_text(r, "cursor");
    reply_bulk(r, f->cursor);
    if (f->lag_ms < 0) return;
    reply_bulk_text(r, "scope");
    reply_bulk_text(r, f->scope);
    reply_bulk_text(r, "lag-ms");
    reply_i64(r, f->lag_ms);
}

uint32_t cdc_slots_reply(const struct cdc_log *log, struct reply *r)
{
    struct buf cursor = {.tag = MEM_JOURNAL};
    uint32_t visible = 0;
    cdc_slots_upkeep(log);
    for (const struct slot *s = slots; s < slots + count; s++) {
        if (is_hidden(s->name)) continue;
        cursor.len = 0;
        if (!s->broken) cdc_cursor_format(&s->cursor, &cursor);
        cdc_slot_reply(r, &(struct slot_facts){.name = s->name,
                                               .broken = s->broken,
                                               .in_snapshot = s->cursor.checkpoint != 0,
                                               .lag_bytes = s->lag_bytes,
                                               .lag_ms = -1,
                                               .cursor = buf_bytes(&cursor)});
        visible++;
    }
    buf_free(&cursor);
    return visible;
}

static struct {
    _Atomic uint64_t slots, broken, lag_bytes, lag_ms;
} figures;

void cdc_slots_publish(uint32_t slots_count, uint32_t broken, uint64_t lag_bytes, uint64_t lag_ms)
{
    for (const struct slot *s = slots; s < slots + count; s++) {
        slots_count += !is_hidden(s->name);
        broken += s->broken && !is_hidden(s->name);
        if (!s->broken && strcmp(s->name, CDC_BASE_SLOT) != 0 && s->lag_bytes > lag_bytes)
            lag_bytes = s->lag_bytes;
    }
    figures.slots = slots_count;
    figures.broken = broken;
    figures.lag_bytes = lag_bytes;
    figures.lag_ms = lag_ms;
}

void cdc_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "cdc_slots", figures.slots);
    info_u64(w, "cdc_slots_broken", figures.broken);
    info_u64(w, "cdc_lag_bytes", figures.lag_bytes);
    info_u64(w, "cdc_lag_ms", figures.lag_ms);
}
