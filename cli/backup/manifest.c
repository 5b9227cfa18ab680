#include "cli/backup/manifest.h"

#include <inttypes.h>
#include <stdio.h>

#include "shard/base/num.h"
#include "shard/base/xxh3.h"
#include "shard/resp/fields.h"

#define FORMAT 3u
/* Without joined parts the older format is written, which earlier releases can read. */
#define FORMAT_UNJOINED 2u
/* The largest accepted time, chosen so that sums of times do not overflow. */
#define TIME_MAX (INT64_C(1) << 60)
#define DAMAGED "it is damaged"

void manifest_init(struct manifest *m)
{
    *m = (struct manifest){.parts.tag = MEM_CONN,
                           .marks.tag = MEM_CONN,
                           .recoverers.tag = MEM_CONN,
                           .users.tag = MEM_CONN,
                           .settings.tag = MEM_CONN,
                           .topology.tag = MEM_CONN};
}

void manifest_free(struct manifest *m)
{
    EACH_IN (struct group_copy, p, &m->parts) {
        buf_free(&p->log);
        buf_free(&p->slots);
        buf_free(&p->clock);
        buf_free(&p->ancestry);
        buf_free(&p->segments);
    }
    buf_free(&m->parts);
    buf_free(&m->marks);
    buf_free(&m->recoverers);
    buf_free(&m->users);
    buf_free(&m->settings);
    buf_free(&m->topology);
    manifest_init(m);
}

struct group_copy *manifest_add_part(struct manifest *m)
{
    const struct group_copy p = {.log.tag = MEM_CONN,
                                 .slots.tag = MEM_CONN,
                                 .clock.tag = MEM_CONN,
                                 .ancestry.tag = MEM_CONN,
                                 .segments.tag = MEM_CONN};
    buf_add(&m->parts, &p, sizeof p);
    return manifest_part(m, COUNT_IN(struct group_copy, &m->parts) - 1);
}

const struct group_copy *manifest_part_of(const struct manifest *m, const char *node)
{
    EACH_IN (const struct group_copy, p, &m->parts) {
        if (strcmp(p->node, node) == 0) return p;
    }
    return NULL;
}

size_t manifest_own_parts(const struct manifest *m)
{
    size_t i = 0;
    while (i < COUNT_IN(struct group_copy, &m->parts) && manifest_part(m, i)->base[0] == 0)
        i++;
    return i;
}

bool manifest_has_joined(const struct manifest *m)
{
    return manifest_own_parts(m) < COUNT_IN(struct group_copy, &m->parts);
}

size_t manifest_find_base(const struct manifest *m, const char *base)
{
    size_t i = manifest_own_parts(m);
    while (i < COUNT_IN(struct group_copy, &m->parts) &&
           strcmp(manifest_part(m, i)->base, base) != 0)
        i++;
    return i;
}

void manifest_join(struct manifest *m, struct manifest *base)
{
    buf_add(&m->parts, manifest_part(base, 0), sizeof(struct group_copy));
    base->parts.len = 0;
}

/* ---- Writing a manifest. */

static void add_lines(struct buf *out, const char *word, const struct buf *lines)
{
    for (struct bytes rest = buf_bytes(lines); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        buf_addf(out, "%s ", word);
        buf_add_bytes(out, line);
        buf_add_byte(out, '\n');
    }
}

static const char *or_dash(const char *text)
{
    return text[0] != 0 ? text : "-";
}

static void add_standing(struct buf *out, const struct group_copy *p)
{
    if (p->base[0] != 0) buf_addf(out, "base %s\n", p->base);
    if (p->is_closed) buf_addf(out, "closed\n");
    if (p->replaced_us != 0) buf_addf(out, "replaced %" PRId64 "\n", p->replaced_us);
}

void manifest_format(const struct manifest *m, struct buf *out)
{
    size_t start = out->len;
    bool has_joined = manifest_has_joined(m);
    buf_addf(out, "moon-backup %u\nof %s %" PRId64, has_joined ? FORMAT : FORMAT_UNJOINED,
             m->is_partial   ? "partial"
             : m->of_cluster ? "cluster"
                             : "node",
             m->until_us);
    buf_add_bytes(out, m->marks.len > 0 ? buf_bytes(&m->marks) : BYTES_LIT(" -"));
    buf_addf(out, "\norder %" PRIu64 " %" PRIu64 " %s\n", m->sequence, m->era, or_dash(m->origin));
    if (m->step_us != 0) buf_addf(out, "step %" PRId64 " %" PRId64 "\n", m->step_us, m->step_by_us);
    add_lines(out, "member", &m->topology);
    add_lines(out, "acl", &m->users);
    add_lines(out, "setting", &m->settings);
    EACH_IN (const struct group_copy, p, &m->parts) {
        buf_addf(out, "part %s %s %" PRIu64 " %" PRId64 " %" PRId64 " %s\n", or_dash(p->node),
                 p->from_replica ? "replica" : "primary", p->keys, p->from_us, p->until_us,
                 p->address);
        if (has_joined) add_standing(out, p);
        if (p->async_until_us != 0) buf_addf(out, "async %" PRId64 "\n", p->async_until_us);
        add_lines(out, "clock", &p->clock);
        add_lines(out, "slots", &p->slots);
        add_lines(out, "wal", &p->log);
        EACH_IN (const struct segment, s, &p->segments) {
            buf_addf(out,
                     "segment %u %u %" PRIu64 " %" PRIu64 " %" PRIu64 " %u %" PRId64 " %" PRIu64
                     " %" PRIu64 " %s\n",
                     s->generation, s->log, s->from, s->frames.end, s->frames.last_lsn,
                     s->frames.chain, s->frames.first_us, s->bytes, s->sum, or_dash(s->home));
        }
    }
    buf_addf(out, "sum %" PRIu64 "\n", xxh3(bytes_view(out->data + start, out->len - start)));
}

/* ---- Reading a manifest. */

struct words {
    struct bytes rest;
    bool ok;
};

static uint64_t take_number(struct words *w, uint64_t max)
{
    uint64_t n = 0;
    w->ok = w->ok && num_parse_u64(fields_cut(&w->rest, ' '), &n) && n <= max;
    return n;
}

static void take_text(struct words *w, char separator, char *out, size_t size)
{
    struct bytes text = fields_cut(&w->rest, separator);
    w->ok = w->ok && text.len < size;
    if (!bytes_is(text, "-")) snprintf(out, size, "%.*s", BYTES_ARG(text));
}

static void take_part(struct words *w, struct group_copy *p)
{
    take_text(w, ' ', p->node, sizeof p->node);
    p->from_replica = bytes_is(fields_cut(&w->rest, ' '), "replica");
    p->keys = take_number(w, INT64_MAX);
    p->from_us = (int64_t)take_number(w, INT64_MAX);
    p->until_us = (int64_t)take_number(w, INT64_MAX);
    take_text(w, '\n', p->address, sizeof p->address);
}

static void take_segment(struct words *w, struct group_copy *p)
{
    struct segment s = {.generation = (uint32_t)take_number(w, UINT32_MAX)};
    s.log = (uint32_t)take_number(w, SHARDS_MAX - 1);
    s.from = take_number(w, INT64_MAX);
    s.frames.end = take_number(w, INT64_MAX);
    s.frames.last_lsn = take_number(w, INT64_MAX);
    s.frames.chain = (uint32_t)take_number(w, UINT32_MAX);
    s.frames.first_us = (int64_t)take_number(w, INT64_MAX);
    s.bytes = take_number(w, UINT32_MAX);
    s.sum = take_number(w, UINT64_MAX);
    take_text(w, '\n', s.home, sizeof s.home);
    w->ok = w->ok && s.from <= s.frames.end && strstr(s.home, "..") == NULL;
    buf_add(&p->segments, &s, sizeof s);
}

static struct buf *lines_named(struct manifest *m, struct group_copy *p, struct bytes word)
{
    if (bytes_is(word, "member")) return &m->topology;
    if (bytes_is(word, "acl")) return &m->users;
    if (bytes_is(word, "setting")) return &m->settings;
    if (p != NULL && bytes_is(word, "clock")) return &p->clock;
    if (p != NULL && bytes_is(word, "slots")) return &p->slots;
    return p != NULL && bytes_is(word, "wal") ? &p->log : NULL;
}

static bool take_part_line(struct group_copy *p, struct bytes word, struct words *w)
{
    if (bytes_is(word, "async")) {
        p->async_until_us = (int64_t)take_number(w, INT64_MAX);
    } else if (bytes_is(word, "segment")) {
        take_segment(w, p);
    } else if (bytes_is(word, "base")) {
        take_text(w, '\n', p->base, sizeof p->base);
        w->ok = w->ok && strstr(p->base, "..") == NULL;
    } else if (bytes_is(word, "closed")) {
        p->is_closed = true;
    } else if (bytes_is(word, "replaced")) {
        p->replaced_us = (int64_t)take_number(w, TIME_MAX);
    } else {
        return false;
    }
    return w->ok;
}

static bool take_line(struct manifest *m, struct bytes line)
{
    size_t count = COUNT_IN(struct group_copy, &m->parts);
    struct group_copy *p = count > 0 ? manifest_part(m, count - 1) : NULL;
    struct bytes word = fields_cut(&line, ' ');
    struct words w = {.rest = line, .ok = true};
    struct buf *lines = lines_named(m, p, word);
    if (lines != NULL) {
        buf_add_bytes(lines, line);
        buf_add_byte(lines, '\n');
    } else if (bytes_is(word, "of")) {
        struct bytes kind = fields_cut(&w.rest, ' ');
        m->of_cluster = !bytes_is(kind, "node");
        m->is_partial = bytes_is(kind, "partial");
        m->until_us = (int64_t)take_number(&w, INT64_MAX);
        m->is_of_old_moonctl = w.rest.len == 0;
        if (w.rest.len > 0 && !bytes_is(w.rest, "-"))
            buf_addf(&m->marks, " %.*s", BYTES_ARG(w.rest));
    } else if (bytes_is(word, "order")) {
        m->sequence = take_number(&w, INT64_MAX);
        m->era = take_number(&w, INT64_MAX);
        take_text(&w, '\n', m->origin, sizeof m->origin);
    } else if (bytes_is(word, "step")) {
        m->step_us = (int64_t)take_number(&w, TIME_MAX);
        w.ok = w.ok && num_parse_i64(w.rest, &m->step_by_us) && m->step_by_us > -TIME_MAX &&
               m->step_by_us < TIME_MAX;
    } else if (bytes_is(word, "part") && count < BACKUP_PARTS_MAX) {
        take_part(&w, p = manifest_add_part(m));
        /* Format 1 has no sequence number, and does not tell the mode of a replica. */
        if (m->sequence == 0 && p->from_replica) p->async_until_us = INT64_MAX;
    } else {
        return p != NULL && take_part_line(p, word, &w);
    }
    return w.ok;
}

const char *manifest_parse(struct bytes *text, struct manifest *out)
{
    const struct bytes all = *text;
    struct bytes line = fields_cut(text, '\n');
    uint64_t number;
    if (!fields_skip(&line, "moon-backup ") || !num_parse_u64(line, &number)) return DAMAGED;
    if (number == 0) return DAMAGED;
    if (number > FORMAT) return "a newer version of moonctl has written it";
    while (text->len > 0) {
        size_t before = all.len - text->len;
        line = fields_cut(text, '\n');
        if (fields_skip(&line, "sum ")) {
            bool fits =
                num_parse_u64(line, &number) && number == xxh3(bytes_view(all.data, before));
            return fits && out->parts.len > 0 ? NULL : DAMAGED;
        }
        if (!take_line(out, line)) break;
    }
    return DAMAGED;
}

/* ---- Queries about a manifest. */

struct era {
    int64_t stamp_us, ahead_us;
};

static bool next_era(struct bytes *lines, struct era *out)
{
    struct bytes line = fields_cut(lines, '\n');
    return num_parse_i64(fields_cut(&line, ' '), &out->stamp_us) &&
           num_parse_i64(line, &out->ahead_us) && out->stamp_us >= 0 && out->stamp_us < TIME_MAX &&
           out->ahead_us > -TIME_MAX && out->ahead_us < TIME_MAX;
}

int64_t part_stamp_of(const struct group_copy *p, int64_t time_us)
{
    struct bytes lines = buf_bytes(&p->clock);
    struct era e;
    if (time_us >= TIME_MAX || !next_era(&lines, &e)) return time_us;
    int64_t stamp_us = time_us + e.ahead_us;
    while (next_era(&lines, &e)) {
        if (time_us + e.ahead_us >= e.stamp_us)
            stamp_us = time_us + e.ahead_us;
        else if (stamp_us >= e.stamp_us)
            stamp_us = e.stamp_us;
    }
    return stamp_us;
}

int64_t part_time_of(const struct group_copy *p, int64_t stamp_us)
{
    struct bytes lines = buf_bytes(&p->clock);
    struct era e, found;
    if (stamp_us >= TIME_MAX || !next_era(&lines, &found)) return stamp_us;
    while (next_era(&lines, &e) && e.stamp_us <= stamp_us)
        found = e;
    return stamp_us - found.ahead_us;
}

bool part_covers(const struct group_copy *p, int64_t time_us)
{
    return time_us >= part_time_of(p, p->from_us) && time_us <= part_time_of(p, p->until_us);
}

struct bytes wal_identity(struct bytes log)
{
    while (log.len > 0) {
        struct bytes line = fields_cut(&log, '\n');
        if (fields_skip(&line, "node ")) return line;
    }
    return BYTES_LIT("");
}

void manifest_set_mark(struct manifest *m, struct bytes wal, struct bytes ancestry, bool of_replica)
{
    struct ancestry a;
    struct buf marks = {.tag = MEM_CONN};
    ancestry_parse(ancestry, &a);
    if (a.count == 0) return;
    for (struct bytes rest = buf_bytes(&m->marks); rest.len > 0;) {
        struct bytes word = fields_cut(&rest, ' '), name = word;
        (void)fields_skip(&name, "~");
        if (word.len > 0 && !bytes_equal(fields_cut(&name, '='), wal))
            buf_addf(&marks, " %.*s", BYTES_ARG(word));
    }
    buf_addf(&marks, " %s%.*s=", of_replica ? "~" : "", BYTES_ARG(wal));
    ancestry_format_mark(ancestry_head(&a), &marks);
    buf_free(&m->marks);
    m->marks = marks;
}

void manifest_mark_part(struct manifest *m, const struct group_copy *p, bool of_replica)
{
    struct bytes text = buf_bytes(&p->ancestry), wal = fields_cut(&text, ' ');
    (void)fields_cut(&text, ' ');
    manifest_set_mark(m, wal, text, of_replica);
}

static struct ancestry_mark mark_of(const struct manifest *m, struct bytes wal, bool takes_replicas)
{
    for (struct bytes rest = buf_bytes(&m->marks); rest.len > 0;) {
        struct bytes word = fields_cut(&rest, ' ');
        if (takes_replicas) (void)fields_skip(&word, "~");
        if (bytes_equal(fields_cut(&word, '='), wal)) return ancestry_parse_mark(word);
    }
    return (struct ancestry_mark){0};
}

bool part_has_parted(const struct group_copy *p, const struct manifest *earlier)
{
    struct ancestry a;
    struct bytes text = buf_bytes(&p->ancestry);
    /* A former replica that is alone cannot catch up, so what it had as a replica counts too. */
    bool is_alone = p->node[0] == 0 && !p->from_replica;
    struct ancestry_mark seen = mark_of(earlier, fields_cut(&text, ' '), is_alone);
    uint64_t copied_us;
    /* A node that has copied from another since then may have got back what it had lost. */
    if (!num_parse_u64(fields_cut(&text, ' '), &copied_us) || copied_us > seen.position)
        return false;
    ancestry_parse(text, &a);
    return ancestry_contains(&a, seen) == ANCESTRY_NO;
}

struct bytes manifest_parted_from(const struct manifest *m, const struct manifest *earlier)
{
    struct ancestry a;
    EACH_IN (const struct group_copy, p, &m->parts) {
        if (part_has_parted(p, earlier)) return bytes_of(p->address);
    }
    /* A replica that was rolled back catches up again, unless a recovery makes it the primary. */
    for (struct bytes rest = buf_bytes(&m->recoverers); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), address = fields_cut(&line, ' ');
        struct ancestry_mark seen = mark_of(earlier, fields_cut(&line, ' '), true);
        ancestry_parse(line, &a);
        if (ancestry_contains(&a, seen) == ANCESTRY_NO) return address;
    }
    return BYTES_LIT("");
}

int64_t manifest_from_us(const struct manifest *m)
{
    int64_t us = 0;
    EACH_IN (const struct group_copy, p, &m->parts) {
        if (part_time_of(p, p->from_us) > us) us = part_time_of(p, p->from_us);
    }
    return us < m->until_us ? us : m->until_us;
}

uint64_t manifest_keys(const struct manifest *m)
{
    uint64_t keys = 0;
    EACH_IN (const struct group_copy, p, &m->parts) {
        keys += p->keys;
    }
    return keys;
}

uint64_t manifest_bytes(const struct manifest *m)
{
    uint64_t bytes = 0;
    EACH_IN (const struct group_copy, p, &m->parts) {
        EACH_IN (const struct segment, s, &p->segments) {
            bytes += s->bytes;
        }
    }
    return bytes;
}

bool manifest_is_encrypted(const struct manifest *m)
{
    struct buf ranges = {.tag = MEM_CONN};
    struct log_facts facts;
    bool any = false;
    EACH_IN (const struct group_copy, p, &m->parts) {
        any |= journal_ranges(buf_bytes(&p->log), &ranges, &facts) && facts.encrypted;
    }
    buf_free(&ranges);
    return any;
}

struct store_path part_folder(const char *backup, size_t part)
{
    return part == 0 ? store_path("%s", backup) : store_path("%s/part-%zu", backup, part);
}

struct store_path manifest_folder(const struct manifest *m, const char *backup, size_t part)
{
    const char *base = manifest_part(m, part)->base;
    return base[0] != 0 ? store_path("%s/%s", backup, base) : part_folder(backup, part);
}

struct store_path segment_path(const char *folder, const struct segment *s)
{
    char name[JOURNAL_SEGMENT_NAME_BYTES];
    journal_segment_name(name, s->generation, (uint16_t)s->log, s->from);
    return store_path("%s/log/%s", s->home[0] != 0 ? s->home : folder, name);
}

static void take_lines(struct buf *to, struct buf *from)
{
    buf_free(to);
    *to = *from;
    buf_init(from, MEM_CONN);
}

void manifest_take_definitions(struct manifest *to, struct manifest *from)
{
    /* An empty user list means that `from` has no definitions, since a node always has the user
     * "default". */
    if (from->users.len == 0) return;
    take_lines(&to->users, &from->users);
    take_lines(&to->settings, &from->settings);
}
