/* moonctl backup run: makes backups on a schedule, and between them archives the WAL of each primary. Every few seconds the new frames
 * of all parts go into one file, a piece, beside the backup that they continue. When a group has another primary, a new backup is
 * made at once: it reaches back to that node's last checkpoint, and so covers the failover. A failure is said, and tried again. */
#include <stdio.h>

#include "cli/backup/claims.h"
#include "cli/backup/create.h"
#include "shard/base/clock.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"

#define PIECE_FRAME_BYTES (32u << 20)
#define RETRY_S_MAX 30.0

struct archiver {
    struct repository *repository;
    struct peer *node;
    struct create_options create;
    struct sources sources;
    struct buf seeds; /* struct seed: all members, should `node` go */
    /* The backup that is continued; name[0] is 0 if there is none. Each part has one segment for each log: the last one. */
    char name[256];
    int64_t backup_us;
    uint64_t pieces;
    struct manifest tips;
    struct manifest defined; /* the users and settings that this run has archived last */
    struct buf frames, file;
};
struct seed {
    char host[256];
    uint32_t port;
};
enum outcome { ARCHIVED, FAILED, BROKEN /* The log does not go on where the archive ends. */ };

/* ---- where the archive ends */

static struct segment *tip_of(struct part *p, const struct log_range *r)
{
    EACH_IN (struct segment, s, &p->segments) {
        if (s->generation == r->generation && s->log == r->log) return s;
    }
    const struct segment s = {.generation = r->generation,
                              .log = r->log,
                              .from = r->from,
                              .frames = {.end = r->from, .chain = r->chain}};
    buf_add(&p->segments, &s, sizeof s);
    return (struct segment *)(void *)(p->segments.data + p->segments.len) - 1;
}

static void keep_tips(struct manifest *m)
{
    EACH_IN (struct part, p, &m->parts) {
        struct buf all = p->segments;
        buf_init(&p->segments, MEM_CONN);
        EACH_IN (const struct segment, s, &all) {
            struct segment *tip = tip_of(
                p, &(struct log_range){.generation = s->generation, .log = (uint16_t)s->log});
            tip->frames = s->frames;
            tip->from = s->frames.end;
        }
        buf_free(&all);
    }
    m->users.len = m->settings.len = m->topology.len = 0;
}

/* Goes on with the newest backup, behind its last piece. */
static enum cli_exit resume(struct archiver *a)
{
    struct repository *r = a->repository;
    enum cli_exit code = repository_read(r);
    struct backup *b = code == CLI_OK ? repository_newest(r) : NULL;
    struct bytes rest;
    int64_t us;
    a->name[0] = 0;
    if (b == NULL || (code = backup_list_archive(r, b)) != CLI_OK) return code;
    size_t count = COUNT_IN(struct store_name, &b->pieces);
    a->pieces = a->file.len = 0;
    manifest_free(&a->tips);
    manifest_free(&a->defined);
    if (count == 0) {
        manifest_format(&b->manifest, &a->file);
        rest = buf_bytes(&a->file);
        if (manifest_parse(&rest, &a->tips) != NULL) return CLI_OK;
    } else {
        (void)piece_parse_name((struct store_name *)(void *)b->pieces.data + count - 1, &a->pieces,
                               &us);
        if (backup_get_piece(&r->store, b, count - 1, &a->file, &a->tips, &rest) != CLI_OK)
            return CLI_OK;
    }
    keep_tips(&a->tips);
    memcpy(a->name, b->name, sizeof a->name);
    a->backup_us = b->until_us;
    return CLI_OK;
}

/* ---- one piece */

/* Puts the sources into the order of the parts. False: the primaries are others now. */
static bool match_sources(struct archiver *a)
{
    struct source *all = a->sources.all;
    if (a->sources.count != COUNT_IN(struct part, &a->tips.parts)) return false;
    for (size_t i = 0; i < a->sources.count; i++) {
        size_t k = i;
        while (k < a->sources.count &&
               strcmp(all[k].member->id, manifest_part(&a->tips, i)->node) != 0)
            k++;
        if (k == a->sources.count) return false;
        struct source found = all[k];
        all[k] = all[i];
        all[i] = found;
    }
    return true;
}

/* A node that has restarted knows its slots only from then on. They must be those that the archive knows. */
static bool goes_on(struct part *known, const struct source *s, struct part *now)
{
    struct bytes first = claims_line(&now->slots, known->until_us), rest = buf_bytes(&now->slots);
    if (first.len == 0) {
        first = fields_cut(&rest, '\n');
        (void)fields_cut(&first, ' ');
    }
    if (s->copied_us > known->until_us ||
        !claims_equal(first, claims_line(&known->slots, known->until_us)) ||
        !journal_extend(&known->log, s->history))
        return false;
    struct buf slots = known->slots;
    known->slots = now->slots;
    now->slots = slots;
    known->keys = now->keys;
    return true;
}

static enum outcome ask_parts(struct archiver *a, int64_t *until_us)
{
    struct manifest now;
    enum outcome outcome = ARCHIVED;
    manifest_init(&now);
    for (size_t i = 0; i < a->sources.count && outcome == ARCHIVED; i++) {
        struct part *known = manifest_part(&a->tips, i), *part = manifest_add_part(&now);
        source_hold(&a->sources, &a->sources.all[i], SOURCE_LEASE_S, known);
        source_ask(&a->sources.all[i], known->until_us, part);
        until_us[i] = part->until_us;
        if (sources_failed(&a->sources) != NULL)
            outcome = FAILED;
        else if (!goes_on(known, &a->sources.all[i], part))
            outcome = BROKEN;
    }
    manifest_free(&now);
    return outcome;
}

/* The frames lie in the order of the segments. Returns whether the piece is full. */
static bool read_part(struct archiver *a, size_t index, int64_t until_us)
{
    struct part *p = manifest_part(&a->tips, index);
    struct source *source = &a->sources.all[index];
    struct buf ranges = {.tag = MEM_CONN}, ordered = {.tag = MEM_CONN};
    bool full = false;
    if (!source_ranges(source, p, &ranges)) ranges.len = 0;
    EACH_IN (const struct log_range, r, &ranges) {
        struct segment s = *tip_of(p, r);
        size_t start = a->frames.len;
        s.from = s.frames.end;
        s.frames.first_us = 0;
        full |=
            source_read(&a->sources, source, r, until_us, &s.frames, PIECE_FRAME_BYTES, &a->frames);
        s.bytes = a->frames.len - start;
        s.sum = s.bytes > 0 ? xxh3(bytes_view(a->frames.data + start, s.bytes)) : 0;
        buf_add(&ordered, &s, sizeof s);
    }
    buf_free(&p->segments);
    p->segments = ordered;
    buf_free(&ranges);
    return full;
}

/* A piece has the users and settings only if they have changed, because there may be thousands. */
static void format_piece(struct archiver *a, bool full)
{
    if (!full) sources_read_definitions(&a->sources, &a->tips);
    if (bytes_equal(buf_bytes(&a->tips.users), buf_bytes(&a->defined.users)) &&
        bytes_equal(buf_bytes(&a->tips.settings), buf_bytes(&a->defined.settings)))
        a->tips.users.len = a->tips.settings.len = 0;
    manifest_format(&a->tips, &a->file);
    manifest_take_definitions(&a->defined, &a->tips);
    buf_add_bytes(&a->file, buf_bytes(&a->frames));
}

/* A piece that is full does not reach further than the one before it; the next one follows at once. */
static enum outcome write_pieces(struct archiver *a, const int64_t *until_us)
{
    struct store *store = &a->repository->store;
    for (bool full = true; full;) {
        full = false;
        a->frames.len = a->file.len = 0;
        for (size_t i = 0; i < a->sources.count; i++)
            full |= read_part(a, i, until_us[i]);
        const struct peer *failed = sources_failed(&a->sources);
        if (failed != NULL) return strncmp(failed->why, "LOGGONE", 7) == 0 ? BROKEN : FAILED;
        for (size_t i = 0; i < a->sources.count && !full; i++) {
            manifest_part(&a->tips, i)->until_us = until_us[i];
            if (i == 0 || until_us[i] < a->tips.until_us) a->tips.until_us = until_us[i];
        }
        format_piece(a, full);
        if (sources_failed(&a->sources) != NULL) return FAILED;
        struct store_name name = piece_name(++a->pieces, a->tips.until_us);
        enum cli_exit code = store_put(store, store_path("%s/archive/%s", a->name, name.text).text,
                                       buf_bytes(&a->file));
        if (code != CLI_OK) (void)store_fail(store, code, "backup run");
        if (code != CLI_OK) return FAILED;
    }
    return ARCHIVED;
}

static void remember_members(struct archiver *a)
{
    if (!a->sources.members.cluster || a->node->failure != CLI_OK) return;
    a->seeds.len = 0;
    EACH_MEMBER (m, &a->sources.members) {
        struct seed s = {.port = m->own.target.port};
        snprintf(s.host, sizeof s.host, "%s", m->own.target.host);
        buf_add(&a->seeds, &s, sizeof s);
    }
}

static enum outcome archive(struct archiver *a)
{
    sources_open(&a->sources, a->node, a->create.token);
    a->sources.max_rate = (double)a->create.max_rate;
    remember_members(a);
    size_t bytes = (a->sources.count + 1) * sizeof(int64_t);
    int64_t *until_us = mem_alloc(MEM_CONN, bytes);
    enum outcome outcome = sources_failed(&a->sources) != NULL ? FAILED
                           : match_sources(a)                  ? ask_parts(a, until_us)
                                                               : BROKEN;
    if (outcome == ARCHIVED) outcome = write_pieces(a, until_us);
    if (outcome == ARCHIVED) sources_note(&a->sources, a->backup_us, a->tips.until_us);
    if (outcome == FAILED) (void)sources_check(&a->sources);
    mem_free(MEM_CONN, until_us, bytes);
    sources_close(&a->sources);
    return outcome;
}

/* ---- the schedule */

/* The address that was given comes first: it may be a name that follows the cluster. */
static bool connect_any(struct archiver *a, const struct target *given)
{
    static struct seed chosen;
    a->node->target = *given;
    if (peer_connect(a->node)) return true;
    EACH_IN (const struct seed, s, &a->seeds) {
        chosen = *s;
        a->node->target.host = chosen.host;
        a->node->target.port = chosen.port;
        a->node->target.socket = NULL;
        if (peer_connect(a->node)) return true;
    }
    (void)peer_check(a->node);
    return false;
}

/* Leases of the last backup keep the log behind it only. The next one needs the checkpoint, too. */
static enum cli_exit begin_backup(struct archiver *a, const struct schedule *s)
{
    sources_open(&a->sources, a->node, a->create.token);
    EACH_MEMBER (m, &a->sources.members) {
        if (!m->failed && member_peer(m)->failure == CLI_OK)
            source_hold(&a->sources, &(struct source){.member = m}, 0, NULL);
    }
    sources_close(&a->sources);
    enum cli_exit code = backup_create(a->repository, a->node, &a->create);
    if (code == CLI_OK) code = resume(a);
    if (code == CLI_OK && (s->keep.seconds > 0 || s->keep.count > 0))
        (void)repository_prune(a->repository, &s->keep); /* It has reported a failure. */
    (void)fflush(stdout);
    return code;
}

static enum cli_exit turn(struct archiver *a, const struct schedule *s, bool is_last)
{
    enum outcome outcome = a->name[0] != 0 ? archive(a) : BROKEN;
    if (outcome == FAILED) return CLI_FAILED;
    if (is_last && outcome == BROKEN)
        return cli_fail(CLI_FAILED, "The next run makes a new backup.",
                        "backup: stopped while the WAL could not be archived");
    bool due = !is_last && (double)(clock_wall_us(&clock_real) - a->backup_us) >= s->every_s * 1e6;
    if (outcome == BROKEN && a->name[0] != 0)
        fprintf(stderr, "a primary is another one, or its log does not go on where the archive "
                        "ends: a new backup follows\n");
    if (outcome == BROKEN && !peer_connect(a->node)) return peer_check(a->node);
    return outcome == BROKEN || due ? begin_backup(a, s) : CLI_OK;
}

static void wait_for(double seconds)
{
    for (double end_s = cli_now_s() + seconds; !cli_interrupted && cli_now_s() < end_s;)
        cli_sleep(end_s - cli_now_s() < 0.1 ? end_s - cli_now_s() : 0.1);
}

enum cli_exit backup_run(struct repository *r, struct peer *node, const struct schedule *s)
{
    struct archiver a = {.repository = r,
                         .node = node,
                         .create = s->create,
                         .seeds.tag = MEM_CONN,
                         .frames.tag = MEM_CONN,
                         .file.tag = MEM_CONN};
    const struct target given = node->target;
    double retry_s = s->interval_s;
    a.create.from_primaries = true;
    a.create.token =
        (xxh3(bytes_of(r->store.root)) >> 1) | 1; /* The next run takes the leases over. */
    manifest_init(&a.tips);
    manifest_init(&a.defined);
    cli_catch_stop();
    enum cli_exit code = resume(&a);
    if (code == CLI_OK) code = turn(&a, s, false);
    for (bool stops = code != CLI_OK; !stops;) {
        wait_for(code == CLI_OK ? s->interval_s : retry_s);
        stops = atomic_exchange(&cli_interrupted, false); /* One more piece is written then. */
        retry_s = code == CLI_OK ? s->interval_s : retry_s < RETRY_S_MAX ? retry_s * 1.25 : retry_s;
        code = code == CLI_OK ? CLI_OK : resume(&a);
        if (code == CLI_OK) code = connect_any(&a, &given) ? turn(&a, s, stops) : CLI_FAILED;
    }
    manifest_free(&a.tips);
    manifest_free(&a.defined);
    buf_free(&a.seeds);
    buf_free(&a.frames);
    buf_free(&a.file);
    return code;
}
