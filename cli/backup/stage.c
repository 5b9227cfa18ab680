#include "cli/backup/stage.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/backup/doubts.h"
#include "cli/backup/owners.h"
#include "cli/moon.h"
#include "shard/base/cpu.h"
#include "shard/base/num.h"

#define YOUNG_BASE_US INT64_C(4000000)
#define PENDING_BYTES (8u << 20)

struct pending { /* archived frames of one log that are not in a segment yet */
    size_t part;
    uint32_t generation, log;
    uint64_t end;
    struct buf frames;
};
struct download {
    struct store *from, *to, *failed;
    const struct backup *backup;
    size_t first;       /* The number of the first part's folder, when an archive is downloaded. */
    const char *folder; /* The target folder, when a single part is downloaded. */
    struct buf file, segment, pending;
    uint64_t bytes;
};

static struct store_path staged_folder(const struct download *d, size_t part)
{
    return d->folder != NULL ? store_path("%s", d->folder) : store_path("%zu", d->first + part);
}

static enum cli_exit put(struct download *d, size_t part, const char *name, const struct buf *data)
{
    enum cli_exit code = store_put(
        d->to, store_path("%s/log/%s", staged_folder(d, part).text, name).text, buf_bytes(data));
    if (code != CLI_OK) d->failed = d->to;
    d->bytes += data->len;
    cli_progress("%.1f MB downloaded and checked", (double)d->bytes / 1e6);
    if (code != CLI_OK || !cli_interrupted) return code;
    snprintf(d->from->why, sizeof d->from->why, "interrupted");
    return CLI_FAILED;
}

static enum cli_exit put_segment(struct download *d, size_t part, const struct segment *s,
                                 const struct buf *data)
{
    char name[JOURNAL_SEGMENT_NAME_BYTES];
    journal_segment_name(name, s->generation, (uint16_t)s->log, s->from);
    return put(d, part, name, data);
}

/* ---- Downloading the archive. */

static enum cli_exit write_pending(struct download *d, struct pending *p)
{
    const struct segment s = {
        .generation = p->generation, .log = p->log, .from = p->end - p->frames.len};
    if (p->frames.len == 0) return CLI_OK;
    d->segment.len = 0;
    bool ok = journal_make_segment(buf_bytes(&manifest_part(&d->backup->manifest, p->part)->log),
                                   buf_bytes(&p->frames), &d->segment);
    buf_free(&p->frames);
    buf_init(&p->frames, MEM_CONN);
    return ok ? put_segment(d, p->part, &s, &d->segment)
              : backup_damaged(d->from, d->backup->name, "its archive has frames of another log");
}

static struct pending *pending_of(struct download *d, size_t part, const struct segment *s)
{
    struct pending fresh = {.part = part,
                            .generation = s->generation,
                            .log = s->log,
                            .end = s->from,
                            .frames.tag = MEM_CONN};
    EACH_IN (struct pending, p, &d->pending) {
        if (p->part == part && p->generation == s->generation && p->log == s->log) return p;
    }
    EACH_IN (const struct segment, had, &manifest_part(&d->backup->manifest, part)->segments) {
        if (had->generation == s->generation && had->log == s->log) fresh.end = had->frames.end;
    }
    buf_add(&d->pending, &fresh, sizeof fresh);
    return (struct pending *)(void *)(d->pending.data + d->pending.len) - 1;
}

/* Appends an archive piece's clock offsets. They apply only after the time that `whole` already
 * covers. */
static void add_clock(struct group_copy *whole, const struct group_copy *added)
{
    if (whole->clock.len == 0) buf_addf(&whole->clock, "0 0\n");
    for (struct bytes rest = buf_bytes(&added->clock);
         rest.len > 0 && added->until_us > whole->until_us;) {
        struct bytes line = fields_cut(&rest, '\n');
        int64_t us;
        if (!num_parse_i64(fields_cut(&line, ' '), &us)) continue;
        /* The piece has shifted all offsets by the clock's present skew. One that has ended is better
         * known from the time when it held. */
        if (us <= whole->until_us && rest.len > 0) continue;
        if (us <= whole->until_us) us = whole->until_us + 1;
        if (part_time_of(whole, us) != part_time_of(added, us))
            buf_addf(&whole->clock, "%lld %.*s\n", (long long)us, BYTES_ARG(line));
    }
}

static int64_t latest_of(const struct manifest *piece)
{
    int64_t us = piece->until_us;
    EACH_IN (const struct group_copy, p, &piece->parts) {
        if (part_time_of(p, p->until_us) > us) us = part_time_of(p, p->until_us);
    }
    return us;
}

/* Adds the parts that first appear in this piece, as their bases have them. */
static enum cli_exit add_bases(struct download *d, struct manifest *whole,
                               const struct manifest *piece)
{
    struct manifest base;
    enum cli_exit code = CLI_OK;
    manifest_init(&base);
    EACH_IN (const struct group_copy, p, &piece->parts) {
        if (code != CLI_OK || p->base[0] == 0 ||
            manifest_find_base(whole, p->base) < COUNT_IN(struct group_copy, &whole->parts))
            continue;
        code = backup_get_base(d->from, d->backup->name, p->base, &base);
        if (code == CLI_OK) manifest_join(whole, &base);
    }
    manifest_free(&base);
    return code;
}

/* Adds one archive piece. If two archivers have run at once, pieces may overlap, and may have
 * different joined parts. */
static enum cli_exit add_piece(struct download *d, struct manifest *piece, struct bytes frames)
{
    enum cli_exit code = CLI_OK;
    EACH_IN (const struct group_copy, added, &piece->parts) {
        size_t i = added->base[0] != 0 ? manifest_find_base(&d->backup->manifest, added->base)
                                       : (size_t)(added - manifest_part(piece, 0));
        if (i >= manifest_own_parts(&d->backup->manifest) && added->base[0] == 0)
            return backup_damaged(d->from, d->backup->name, "its archive has a part too many");
        struct group_copy *whole = manifest_part(&d->backup->manifest, i);
        if (whole->replaced_us == 0) whole->replaced_us = added->replaced_us;
        whole->log.len = 0;
        buf_add_bytes(&whole->log, buf_bytes(&added->log));
        if (memmem(whole->slots.data, whole->slots.len, added->slots.data, added->slots.len) ==
            NULL)
            buf_add_bytes(&whole->slots, buf_bytes(&added->slots));
        add_clock(whole, added);
        whole->keys = added->keys;
        whole->own_until_us = part_paused_us(whole);
        if (added->until_us > whole->until_us) whole->until_us = added->until_us;
        EACH_IN (const struct segment, s, &added->segments) {
            struct pending *p = pending_of(d, i, s);
            if (s->from > p->end)
                return backup_damaged(d->from, d->backup->name, "its archive has a gap");
            if (s->frames.end > p->end)
                buf_add(&p->frames, frames.data + (p->end - s->from), s->frames.end - p->end);
            if (s->frames.end > p->end) p->end = s->frames.end;
            if (code == CLI_OK && p->frames.len >= PENDING_BYTES) code = write_pending(d, p);
            frames = bytes_view(frames.data + s->bytes, frames.len - s->bytes);
        }
    }
    return code;
}

/* True if a later piece may have a better source for that moment: the last frames of a former
 * primary that was down, or a base that took longer than the next one. Just after a base begins, the
 * next seconds also show which transactions it has whole (whole.c). */
static bool may_improve(const struct manifest *whole, int64_t at_us)
{
    struct buf all = {.tag = MEM_CONN};
    if (!manifest_has_joined(whole)) return false;
    owners_add(&all, whole);
    bool lacks = owners_resolve(&all, at_us) >= 0;
    EACH_IN (const struct candidate, c, &all) {
        lacks |= slot_set_count(&c->slots) > 0 &&
                 part_stamp_of(c->part, at_us) < c->part->async_until_us;
        lacks |= slot_set_count(&c->slots) > 0 && c->part->base[0] != 0 &&
                 c->part->replaced_us == 0 &&
                 at_us - YOUNG_BASE_US < part_time_of(c->part, c->part->from_us) &&
                 at_us > part_time_of(c->part, c->part->until_us) - YOUNG_BASE_US;
    }
    buf_free(&all);
    return lacks;
}

static enum cli_exit add_archive(struct download *d, struct manifest *whole, int64_t at_us)
{
    struct manifest piece;
    struct bytes frames;
    enum cli_exit code = CLI_OK;
    int64_t reached_us = d->backup->until_us;
    manifest_init(&piece);
    for (size_t i = 0; i < COUNT_IN(struct store_name, &d->backup->pieces) && code == CLI_OK &&
                       (reached_us < at_us || may_improve(whole, at_us));
         i++) {
        code = backup_get_piece(d->from, d->backup, i, &d->file, &piece, &frames);
        if (code == CLI_OK) code = add_bases(d, whole, &piece);
        if (code == CLI_OK) doubts_note(whole, &piece, piece.until_us > reached_us, at_us);
        if (code == CLI_OK) code = add_piece(d, &piece, frames);
        if (code == CLI_OK && latest_of(&piece) <= at_us) manifest_take_definitions(whole, &piece);
        reached_us = piece.until_us;
        cli_progress("%zu pieces of the archive read", i + 1);
    }
    EACH_IN (struct pending, p, &d->pending) {
        if (code == CLI_OK) code = write_pending(d, p);
        buf_free(&p->frames);
    }
    manifest_free(&piece);
    return code;
}

/* ---- Downloading the parts. MANIFEST is written last, so that an unfinished download is not a
 * valid data directory. */

static enum cli_exit download_part(struct download *d, size_t index)
{
    const struct group_copy *part = manifest_part(&d->backup->manifest, index);
    struct store_path folder = manifest_folder(&d->backup->manifest, d->backup->name, index);
    enum cli_exit code = CLI_OK;
    EACH_IN (const struct segment, s, &part->segments) {
        if (code == CLI_OK) code = backup_get_segment(d->from, folder.text, s, &d->file);
        if (code == CLI_OK) code = put_segment(d, index, s, &d->file);
    }
    if (code == CLI_OK && !d->to->is_temporary)
        code = put(d, index, "RESTORED", &(struct buf){.len = 0});
    return code == CLI_OK ? put(d, index, "MANIFEST", &part->log) : code;
}

static enum cli_exit download_directory(struct download *d)
{
    struct buf names = {.tag = MEM_CONN};
    enum cli_exit code = store_list(d->from, store_path("%s/log", d->backup->name).text, &names);
    const struct store_name last = {.text = "MANIFEST"};
    buf_add(&names, &last, sizeof last);
    EACH_IN (const struct store_name, n, &names) {
        if (code != CLI_OK ||
            (strncmp(n->text, "log-", 4) != 0 && (const uint8_t *)(n + 1) < names.data + names.len))
            continue;
        code = store_get(d->from, store_path("%s/log/%s", d->backup->name, n->text).text, &d->file);
        if (code == CLI_OK) code = put(d, 0, n->text, &d->file);
    }
    buf_free(&names);
    return code;
}

static struct download begin_download(struct repository *r, const struct backup *b,
                                      struct store *to)
{
    return (struct download){.from = &r->store,
                             .to = to,
                             .failed = &r->store,
                             .backup = b,
                             .file.tag = MEM_CONN,
                             .segment.tag = MEM_CONN,
                             .pending.tag = MEM_CONN};
}

static enum cli_exit end_download(struct download *d, enum cli_exit code, const char *verb)
{
    cli_progress_end();
    buf_free(&d->file);
    buf_free(&d->segment);
    buf_free(&d->pending);
    return code == CLI_OK ? CLI_OK : store_fail(d->failed, code, verb);
}

enum cli_exit stage_archive(struct repository *r, struct backup *b, int64_t at_us, struct store *to,
                            size_t first)
{
    struct download d = begin_download(r, b, to);
    d.first = first;
    return end_download(&d, add_archive(&d, &b->manifest, at_us), r->verb);
}

enum cli_exit stage_part(struct repository *r, const struct backup *b, size_t part,
                         struct store *to, const char *folder)
{
    struct download d = begin_download(r, b, to);
    d.folder = folder;
    return end_download(
        &d, b->kind == BACKUP_WHOLE ? download_part(&d, part) : download_directory(&d), r->verb);
}

enum cli_exit stage_may_lack(struct store *work, const char *folder, const struct group_copy *part,
                             int64_t stamp_us, bool *out)
{
    struct buf names = {.tag = MEM_CONN}, file = {.tag = MEM_CONN};
    *out = false;
    if (stamp_us >= part->async_until_us) return CLI_OK;
    int64_t until_us = part->async_until_us - stamp_us > ASYNC_LAG_US ? stamp_us + ASYNC_LAG_US
                                                                      : part->async_until_us;
    enum cli_exit code = store_list(work, store_path("%s/log", folder).text, &names);
    EACH_IN (const struct store_name, n, &names) {
        if (code != CLI_OK || *out || strncmp(n->text, "log-", 4) != 0) continue;
        code = store_get(work, store_path("%s/log/%s", folder, n->text).text, &file);
        *out = code == CLI_OK && journal_segment_has_frame(buf_bytes(&part->log), buf_bytes(&file),
                                                           stamp_us, until_us);
    }
    buf_free(&names);
    buf_free(&file);
    return code == CLI_OK ? CLI_OK : store_fail(work, code, "restore");
}

enum cli_exit stage_open(struct store *work, const char *parent, const char *verb)
{
    char folder[sizeof work->root];
    if (parent == NULL) parent = getenv("TMPDIR");
    snprintf(folder, sizeof folder, "%s/moon-restore-XXXXXX",
             parent != NULL && parent[0] != 0 ? parent : "/tmp");
    if (mkdtemp(folder) == NULL)
        return cli_fail(CLI_FAILED, "--work-dir chooses another place.", "%s: cannot create %s: %s",
                        verb, folder, strerror(errno));
    enum cli_exit code = store_open(work, folder);
    work->is_temporary = true;
    return code;
}

/* Returns the number that follows a word in a file, or UINT64_MAX. */
static uint64_t number_in(const char *path, const char *word)
{
    char text[8192] = "", *end;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    const char *at = fd >= 0 && read(fd, text, sizeof text - 1) > 0 ? strstr(text, word) : NULL;
    if (fd >= 0) (void)close(fd);
    if (at == NULL) return UINT64_MAX;
    uint64_t number = strtoull(at + strlen(word), &end, 10);
    return end > at + strlen(word) ? number : UINT64_MAX;
}

/* In a container, the root cgroup shows the container's memory limit. */
uint64_t stage_free_bytes(void)
{
    uint64_t kb = number_in("/proc/meminfo", "MemAvailable:"),
             limit = number_in("/sys/fs/cgroup/memory.max", "");
    return kb < limit / 1024 ? kb * 1024 : limit;
}

/* ---- The scratch node */

static enum cli_exit report_failure(struct scratch *s, int status)
{
    const char *text = cli_read_file(s->log);
    bool lacks_key = text != NULL && strstr(text, "encrypt") != NULL;
    s->pid = 0;
    cli_progress_end();
    if (WIFEXITED(status) && WEXITSTATUS(status) == 127)
        return cli_fail(CLI_FAILED, "moonctl and moon belong into one folder.",
                        "restore: cannot run moon");
    return cli_fail(lacks_key                                            ? CLI_REFUSED
                    : WIFSIGNALED(status) && WTERMSIG(status) == SIGKILL ? CLI_FAILED
                                                                         : CLI_UNHEALTHY,
                    lacks_key ? "Give the file with its key by --key-file." : NULL,
                    "restore: the backup cannot be loaded on this machine: %s",
                    text != NULL && text[0] != 0
                        ? text
                        : "the scratch node ended without a word; is there enough memory?");
}

/* Picks the scratch node's shard count. Each shard decodes every log that has some of its slots, so
 * more shards than logs would only repeat work. */
static uint32_t shards_for(const char *folder)
{
    char path[STORE_PATH_BYTES + 32];
    struct buf ranges = {.tag = MEM_CONN};
    struct log_facts facts;
    cpu_set_t cpus;
    uint32_t logs = 1, usable = cpu_usable(&cpus);
    snprintf(path, sizeof path, "%s/log/MANIFEST", folder);
    const char *manifest = cli_read_file(path);
    if (manifest == NULL || !journal_ranges(bytes_of(manifest), &ranges, &facts)) ranges.len = 0;
    EACH_IN (const struct log_range, r, &ranges) {
        if (r->log >= logs) logs = r->log + 1u;
    }
    buf_free(&ranges);
    return logs < usable ? logs : usable;
}

enum cli_exit scratch_start(struct scratch *s, const char *folder, int64_t until_us,
                            bool is_scanned)
{
    char until[32], shards[16];
    *s = (struct scratch){.peer = PEER("restore"),
                          .folder_fd = open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC)};
    snprintf(s->log, sizeof s->log, "%s/server.log", folder);
    /* Go through the folder's descriptor, because a Unix socket's path must be short. */
    snprintf(s->socket, sizeof s->socket, "/proc/self/fd/%d/socket", s->folder_fd);
    snprintf(until, sizeof until, "%lld", (long long)until_us);
    snprintf(shards, sizeof shards, "%u", shards_for(folder));
    s->peer.target = (struct target){.socket = s->socket, .host = "", .timeout_s = 0};
    s->pid = moon_start((const char *const[]){"--dir",
                                              folder,
                                              "--port",
                                              "0",
                                              "--unixsocket",
                                              "socket",
                                              "--logfile",
                                              "server.log",
                                              "--save",
                                              "",
                                              "--import-mode",
                                              "yes",
                                              "--auto-aof-rewrite-percentage",
                                              "0",
                                              "--log-discard-after",
                                              until,
                                              "--shards",
                                              shards,
                                              "--replay-for-restore",
                                              is_scanned ? "no" : "yes",
                                              "--rdbcompression",
                                              "no",
                                              NULL});
    return s->pid < 0 ? CLI_FAILED : CLI_OK;
}

enum cli_exit scratch_await(struct scratch *s, void (*tick)(void *ctx), void *ctx)
{
    for (; !cli_interrupted; cli_sleep(0.005)) {
        int status = 0;
        if (tick != NULL) tick(ctx);
        if (waitpid(s->pid, &status, WNOHANG) != 0) return report_failure(s, status);
        if ((s->peer.link.fd < 0 || s->peer.failure != CLI_OK) && !peer_connect(&s->peer)) continue;
        peer_forget(&s->peer);
        struct bytes info = PEER_CALL(&s->peer, "INFO", "persistence")->text;
        if (s->peer.failure == CLI_OK && fields_number(info, "loading") == 0) return CLI_OK;
        cli_progress("replaying the WAL: %.0f %%", fields_number(info, "loading_loaded_perc"));
    }
    return cli_fail(CLI_FAILED, NULL, "restore: interrupted");
}

void scratch_stop(struct scratch *s)
{
    peer_close(&s->peer);
    if (s->pid > 0 && kill(s->pid, SIGKILL) == 0)
        while (waitpid(s->pid, NULL, 0) < 0 && errno == EINTR) {
        }
    if (s->folder_fd >= 0) (void)close(s->folder_fd);
}
