/* raftlog/identity.c: reads which node and cluster a directory's Raft log belongs to, and erases
 * the log when the node changes clusters. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "raftlog/raftlog.h"
#include "raftlog/store_priv.h"
#include "shard/rt/io.h"

bool store__read_ids(struct io *io, const char *dir, struct store_ids *out)
{
    struct buf file;
    char path[STORE_PATH_MAX];
    bool found = false;
    buf_init(&file, MEM_RAFT);
    for (int i = 0; i < 2 && !found; i++) {
        (void)snprintf(path, sizeof path, "%s/meta.%d", dir, i);
        if (rl_read_file(io, path, &file) == 0) found = meta_ids(buf_bytes(&file), out);
    }
    buf_free(&file);
    return found;
}

bool rl_identity(struct io *io, const char *dir, uint8_t cluster_out[16], uint8_t node_out[20])
{
    struct store_ids ids;
    if (!store__read_ids(io, dir, &ids)) return false;
    memcpy(cluster_out, ids.cluster, sizeof ids.cluster);
    memcpy(node_out, ids.node, sizeof ids.node);
    return true;
}

int rl_sync_dir(struct io *io, const char *dir)
{
    int fd = io->ops->file_open(io, dir, O_RDONLY | O_DIRECTORY, 0);
    if (fd < 0) return fd;
    int err = io->ops->file_sync(io, fd);
    (void)io->ops->file_close(io, fd);
    return err;
}

static void add_name(void *ctx, const char *name)
{
    buf_add(ctx, name, strlen(name) + 1);
}

static int unlink_all(struct io *io, const char *dir, const struct buf *names, const char *prefix)
{
    char path[STORE_PATH_MAX];
    for (size_t at = 0; at < names->len;) {
        const char *name = (const char *)names->data + at;
        at += strlen(name) + 1;
        if (strncmp(name, prefix, strlen(prefix)) != 0) continue;
        (void)snprintf(path, sizeof path, "%s/%s", dir, name);
        int err = io->ops->file_unlink(io, path);
        if (err < 0) return err;
    }
    return rl_sync_dir(io, dir);
}

int rl_erase(struct io *io, const char *dir)
{
    static const char *const prefixes[] = {"seg-", "snap-", "meta."};
    struct buf names;
    buf_init(&names, MEM_RAFT);
    int err = io->ops->file_list(io, dir, add_name, &names);
    for (size_t i = 0; i < COUNT_OF(prefixes) && err >= 0; i++)
        err = unlink_all(io, dir, &names, prefixes[i]);
    buf_free(&names);
    return err;
}
