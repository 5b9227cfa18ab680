#include "cli/backup/stage.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/moon.h"
#include "shard/base/cpu.h"

#define PENDING_BYTES (8u << 20)

struct pending { /* archived frames of one log that are not in a segment yet */
    size_t part;
    uint32_t generation, log;
    uint64_t end;
    struct buf frames;
};
struct download {
    struct store *from, *to, *failed;
    struct backup *backup;
    int32_t only;
    struct buf file, segment, pending;
    uint64_t bytes;
};

static struct store_path staged_folder(const struct download *d, size_t part)
{
    return d->only >= 0 ? store_path("%s", "") : store_path("%zu", part);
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

/* ---- the archive */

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

/* Pieces overlap if two archivers have run at once. */
static enum cli_exit add_piece(struct download *d, struct manifest *piece, struct bytes frames)
{
    enum cli_exit code = CLI_OK;
    for (size_t i = 0; i < COUNT_IN(struct part, &piece->parts); i++) {
        struct part *whole = manifest_part(&d->backup->manifest, i),
                    *added = manifest_part(piece, i);
        whole->log.len = 0;
        buf_add_bytes(&whole->log, buf_bytes(&added->log));
        if (memmem(whole->slots.data, whole->slots.len, added->slots.data, added->slots.len) ==
            NULL)
            buf_add_bytes(&whole->slots, buf_bytes(&added->slots));
        whole->keys = added->keys;
        EACH_IN (const struct segment, s, &added->segments) {
            struct pending *p = pending_of(d, i, s);
            if (s->from > p->end)
                return backup_damaged(d->from, d->backup->name, "its archive has a gap");
            if (s->frames.end > p->end && (d->only < 0 || (size_t)d->only == i))
                buf_add(&p->frames, frames.data + (p->end - s->from), s->frames.end - p->end);
            if (s->frames.end > p->end) p->end = s->frames.end;
            if (code == CLI_OK && p->frames.len >= PENDING_BYTES) code = write_pending(d, p);
            frames = bytes_view(frames.data + s->bytes, frames.len - s->bytes);
        }
    }
    return code;
}

static enum cli_exit add_archive(struct download *d, int64_t at_us)
{
    struct manifest piece;
    struct bytes frames;
    enum cli_exit code = CLI_OK;
    int64_t reached_us = d->backup->until_us;
    manifest_init(&piece);
    for (size_t i = 0; i < COUNT_IN(struct store_name, &d->backup->pieces) && reached_us < at_us &&
                       code == CLI_OK;
         i++) {
        code = backup_get_piece(d->from, d->backup, i, &d->file, &piece, &frames);
        if (code == CLI_OK) code = add_piece(d, &piece, frames);
        if (code == CLI_OK && piece.until_us <= at_us)
            manifest_take_definitions(&d->backup->manifest, &piece);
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

/* ---- the parts. MANIFEST comes last, so that an unfinished directory is none. */

static enum cli_exit download_whole(struct download *d, int64_t at_us)
{
    const struct manifest *m = &d->backup->manifest;
    enum cli_exit code = CLI_OK;
    for (size_t i = 0; i < COUNT_IN(struct part, &m->parts); i++)
        EACH_IN (const struct segment, s, &manifest_part(m, i)->segments) {
            if (code != CLI_OK || (d->only >= 0 && (size_t)d->only != i)) break;
            code = backup_get_segment(d->from, part_folder(d->backup->name, i).text, s, &d->file);
            if (code == CLI_OK) code = put_segment(d, i, s, &d->file);
        }
    if (code == CLI_OK) code = add_archive(d, at_us);
    if (code == CLI_OK && d->only >= 0) code = put(d, 0, "RESTORED", &(struct buf){.len = 0});
    for (size_t i = 0; i < COUNT_IN(struct part, &m->parts) && code == CLI_OK; i++)
        if (d->only < 0 || (size_t)d->only == i)
            code = put(d, i, "MANIFEST", &manifest_part(m, i)->log);
    return code;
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

enum cli_exit stage_download(struct repository *r, struct backup *b, int64_t at_us,
                             struct store *to, int32_t only)
{
    struct download d = {.from = &r->store,
                         .to = to,
                         .failed = &r->store,
                         .backup = b,
                         .only = only,
                         .file.tag = MEM_CONN,
                         .segment.tag = MEM_CONN,
                         .pending.tag = MEM_CONN};
    enum cli_exit code =
        b->kind == BACKUP_WHOLE ? download_whole(&d, at_us) : download_directory(&d);
    cli_progress_end();
    buf_free(&d.file);
    buf_free(&d.segment);
    buf_free(&d.pending);
    return code == CLI_OK ? CLI_OK : store_fail(d.failed, code, r->verb);
}

/* ---- the scratch node */

static enum cli_exit tell_failure(struct scratch *s, int status)
{
    const char *text = cli_read_file(s->log);
    bool lacks_key = text != NULL && strstr(text, "encrypt") != NULL;
    s->pid = 0;
    cli_progress_end();
    if (WIFEXITED(status) && WEXITSTATUS(status) == 127)
        return cli_fail(CLI_FAILED, "moonctl and moon belong into one folder.",
                        "restore: cannot run moon");
    return cli_fail(lacks_key ? CLI_REFUSED : CLI_UNHEALTHY,
                    lacks_key ? "Give the file with its key by --key-file." : NULL,
                    "restore: the backup cannot be loaded on this machine: %s",
                    text != NULL && text[0] != 0
                        ? text
                        : "the scratch node ended without a word; is there enough memory?");
}

/* Each shard decodes every log that has some of its slots, so more shards than logs only repeat work. */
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
    snprintf(s->socket, sizeof s->socket, "/proc/self/fd/%d/socket",
             s->folder_fd); /* A socket's path must be short. */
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
    if (s->pid < 0) return CLI_FAILED;
    for (; !cli_interrupted; cli_sleep(0.005)) {
        int status = 0;
        if (waitpid(s->pid, &status, WNOHANG) != 0) return tell_failure(s, status);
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
