/* raftlog/sealing.c: encryption at rest, because entries hold the cluster's secret, password
 * hashes and the credentials of jobs. An entry can stay for years, so startup rewrites every file
 * that is not encrypted the way new files are. Nothing is then left in plain text or under an old
 * key. These functions block. */
#include "raftlog/store_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "shard/base/file_mode.h"
#include "shard/rt/cipher.h"

size_t rl_sealed_bytes(size_t plain_bytes)
{
    return plain_bytes + (cipher_writes() && plain_bytes > 0 ? CIPHER_BYTES : 0);
}

struct bytes rl_seal(struct bytes plain, struct buf *room)
{
    if (rl_sealed_bytes(plain.len) == plain.len) return plain;
    room->len = 0;
    if (!cipher_seal(room, plain)) mem_die(plain.len);
    return buf_bytes(room);
}

const char *rl_unseal(struct bytes *text, struct buf *room)
{
    room->len = 0;
    enum rc rc = text->len > 0 ? cipher_unseal(room, *text) : RC_OK;
    *text = buf_bytes(room);
    return rc == RC_OK ? NULL : cipher_failure(rc);
}

uint8_t rl_form_of(bool is_sealed, struct bytes text)
{
    if (!is_sealed) return FORM_PLAIN;
    return text.len < CIPHER_BYTES || cipher_has_first_key(text.data) ? FORM_SEALED
                                                                      : FORM_FORMER_KEY;
}

/* ---- Rewriting files. Each segment was loaded before, so it has no torn tail. */

/* Converts a segment into `out`. Returns false if the file is to stay as it is. */
static bool convert_segment(const struct store *s, struct bytes file, struct buf *out)
{
    struct segment_head was, head;
    struct buf plain = {.tag = MEM_RAFT}, sealed = {.tag = MEM_RAFT};
    struct record r;
    uint64_t at, bytes = SEGMENT_HEAD_BYTES + RECORD_HEAD_BYTES;
    if (segment_head_get(file, &s->ids, &was, &at) != NULL) return false;
    for (at = SEGMENT_HEAD_BYTES; record_get(file, was.crc, at, &r);
         at += record_bytes(r.payload.len))
        bytes += record_bytes(r.payload.len + CIPHER_BYTES);
    head = was;
    if (bytes > head.file_bytes) head.file_bytes = (uint32_t)bytes;
    segment_head_put(buf_room(out, head.file_bytes), &s->ids, &head);
    out->len = SEGMENT_HEAD_BYTES;
    bool ok = true;
    for (at = SEGMENT_HEAD_BYTES; ok && record_get(file, was.crc, at, &r);) {
        at += record_bytes(r.payload.len);
        ok = !was.is_sealed || rl_unseal(&r.payload, &plain) == NULL;
        r.payload = rl_seal(r.payload, &sealed);
        r.batch = (uint32_t)out->len;
        record_put(out, head.crc, out->len, &r);
    }
    memset(out->data + out->len, 0, head.file_bytes - out->len);
    out->len = head.file_bytes;
    buf_free(&plain);
    buf_free(&sealed);
    return ok;
}

static bool convert_snapshot(const struct store *s, struct bytes file, struct buf *out)
{
    struct buf body = {.tag = MEM_RAFT};
    struct store_snapshot snapshot;
    uint64_t at;
    bool ok = snapshot_get(file, &s->ids, &body, &snapshot, &at) == NULL;
    if (ok) snapshot_put(out, &s->ids, &snapshot);
    buf_free(&body);
    return ok;
}

static int replace_file(struct store *s, const char *path, struct bytes content)
{
    const struct io_ops *ops = s->io->ops;
    char tmp[STORE_PATH_MAX];
    (void)snprintf(tmp, sizeof tmp, "%s/snap.tmp", s->dir);
    int fd = ops->file_open(s->io, tmp, O_WRONLY | O_CREAT | O_TRUNC, SECRET_FILE_MODE);
    if (fd < 0) return fd;
    int64_t wrote = 1;
    for (size_t at = 0; at < content.len && wrote > 0; at += (size_t)wrote)
        wrote = ops->file_pwrite(s->io, fd, content.data + at, content.len - at, at);
    int err = wrote > 0 ? ops->file_sync(s->io, fd) : wrote < 0 ? (int)wrote : -ENOSPC;
    (void)ops->file_close(s->io, fd);
    if (err == 0) err = ops->file_rename(s->io, tmp, path);
    return err == 0 ? ops->file_sync(s->io, s->fd[TARGET_DIR]) : err;
}

static bool rewrite(struct store *s, const char *path,
                    bool (*convert)(const struct store *s, struct bytes file, struct buf *out))
{
    struct buf file = {.tag = MEM_RAFT}, out = {.tag = MEM_RAFT};
    int err = rl_read_file(s->io, path, &file);
    if (err == 0 && convert(s, buf_bytes(&file), &out))
        err = replace_file(s, path, buf_bytes(&out));
    buf_free(&file);
    buf_free(&out);
    if (err < 0) store__fail(s, path, "rewrite it for encryption at rest", err);
    return err == 0;
}

/* Rewrites all files, the older snapshot first. Startup does not read that snapshot, so it would
 * not notice if a crash had left it unconverted. */
bool store__rewrite_files(struct store *s)
{
    char path[STORE_PATH_MAX];
    bool ok = true;
    for (uint32_t i = 2; ok && i-- > 0;) {
        store__snapshot_path(s, s->snapshot_index[i], s->snapshot_term[i], path);
        ok = s->snapshot_index[i] == 0 || rewrite(s, path, convert_snapshot);
    }
    for (uint32_t i = 0; ok && i < s->segment_count; i++) {
        store__segment_path(s, s->segment[i].sequence, s->segment[i].first_index, path);
        ok = rewrite(s, path, convert_segment);
    }
    return ok;
}
