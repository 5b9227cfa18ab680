/* node/data/persistence/import/file.c: feeds a file to the RDB reader (shard/rdb) through a sliding
 * buffer, decrypting it if needed. It blocks, on the thread that opened the file. */
#include <errno.h>
#include <fcntl.h>

#include "node/data/persistence/import/import_priv.h"
#include "shard/base/memory/headroom.h"

#define WINDOW_BYTES (256u << 10) /* Every shard has one. */
#define KEPT_WINDOW_BYTES (4u << 20)

/* Moves the `have` unread bytes to the front of a buffer that can hold `need` bytes. */
static bool make_room(struct import_file *f, size_t need, size_t have)
{
    size_t cap = need > WINDOW_BYTES ? need : WINDOW_BYTES;
    if (f->cap >= cap && (f->cap == cap || f->cap <= KEPT_WINDOW_BYTES)) {
        memmove(f->data, f->in.at, have);
        return true;
    }
    uint8_t *fresh = mem_try_alloc(MEM_NODE, cap);
    if (fresh == NULL) return false;
    if (have > 0) memcpy(fresh, f->in.at, have);
    mem_free(MEM_NODE, f->data, f->cap);
    f->data = fresh;
    f->cap = cap;
    return true;
}

static bool more(struct rdb_in *in, size_t need)
{
    struct import_file *f = container_of(in, struct import_file, in);
    rdb_sum(in);
    size_t have = (size_t)(in->end - in->at);
    if (!headroom_has(0) && headroom_is_gone())
        return rdb_fail(in, RC_NOMEM, "the data does not fit into memory");
    if (!make_room(f, need, have)) return rdb_fail(in, RC_NOMEM, "no memory for %zu bytes", need);
    in->at = in->summed = f->data;
    in->end = f->data + have;
    while (have < need) {
        uint64_t left = in->size - in->end_offset;
        size_t room = f->cap - have;
        const char *why;
        int64_t n = dump_file_pread(&f->dump, f->io, f->data + have,
                                    room < left ? room : (size_t)left, in->end_offset, &why);
        if (n == -EINTR) continue;
        if (n < 0 && why != NULL) return rdb_fail(in, RC_CORRUPT, "%s", why);
        if (n < 0) return rdb_fail(in, rc_from_errno((int)n), "%s", strerror((int)-n));
        if (n == 0) return rdb_fail(in, RC_CORRUPT, "the file became shorter while it was read");
        have += (size_t)n;
        in->end += n;
        in->end_offset += (uint64_t)n;
    }
    return true;
}

enum rc import__open(struct import_file *f, struct io *io, const char *path, struct buf *why)
{
    *f = (struct import_file){.io = io, .path = path};
    rdb_in_init(&f->in, bytes_view(NULL, 0));
    f->in.more = more;
    f->fd = io->ops->file_open(io, path, O_RDONLY, 0);
    int64_t size = f->fd < 0 ? f->fd : io->ops->file_size(io, f->fd);
    if (size >= 0) {
        int64_t err = dump_file_open(&f->dump, io, f->fd, (uint64_t)size);
        f->in.size = f->dump.plain_bytes;
        if (err == 0) return RC_OK;
        size = err;
    }
    buf_addf(why, "%s: %s", path, strerror((int)-size));
    import__close(f);
    return rc_from_errno((int)size);
}

void import__close(struct import_file *f)
{
    if (f->fd >= 0) (void)f->io->ops->file_close(f->io, f->fd);
    mem_free(MEM_NODE, f->data, f->cap);
    dump_file_free(&f->dump);
    rdb_in_free(&f->in);
    f->fd = -1;
    f->data = NULL;
    f->cap = 0;
}

void import__go_to(struct import_file *f, uint64_t from, uint64_t to)
{
    f->in.at = f->in.end = f->in.summed = f->data;
    f->in.end_offset = from;
    f->in.size = to;
}

enum rc import__explain(const struct import_file *f, struct buf *why)
{
    buf_addf(why, "%s, at offset %llu: %s", f->path, (unsigned long long)f->in.bad_at, f->in.bad);
    return f->in.rc;
}
