#include "shard/base/durable.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <unistd.h>

#include "shard/base/file_mode.h"
#include "shard/base/sandbox.h"

bool durable_sync(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool ok = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) (void)close(fd);
    return ok;
}

bool durable_sync_folder_of(const char *path)
{
    char folder[PATH_MAX];
    const char *slash = strrchr(path, '/');
    if (slash == NULL) return durable_sync(".");
    (void)snprintf(folder, sizeof folder, "%.*s", (int)(slash - path) + 1, path);
    return durable_sync(folder);
}

bool durable_make_folder(const char *path, mode_t mode)
{
    char parent[PATH_MAX];
    if (mkdir(path, mode) != 0) return errno == EEXIST;
    (void)snprintf(parent, sizeof parent, "%s/..", path);
    return durable_sync(parent) || errno == EACCES; /* Syncing needs the right to read. */
}

static bool write_all(int fd, struct bytes text)
{
    while (text.len > 0) {
        ssize_t n = write(fd, text.data, text.len);
        if (n < 0 && errno == EINTR) continue;
        if (n <= 0) return false;
        text = bytes_view(text.data + n, text.len - (size_t)n);
    }
    return true;
}

/* Gives the new file the owner of the old one, where that is allowed. */
static void give_owner(int fd, const struct stat *was)
{
    struct stat is;
    if (fstat(fd, &is) != 0 || (is.st_uid == was->st_uid && is.st_gid == was->st_gid)) return;
    bool owned = sandbox_allows(SANDBOX_CHOWN) &&
                 fchownat(fd, "", was->st_uid, was->st_gid, AT_EMPTY_PATH) == 0;
    (void)owned; /* If changing the owner is not permitted, this process keeps owning the file. */
}

/* The temporary file is private until it gets the old file's mode. Its name is this process's own,
 * because several nodes may share a file of users. */
bool durable_replace(const char *path, struct bytes text, bool has_secrets)
{
    char temp[PATH_MAX];
    struct stat was;
    bool exists = stat(path, &was) == 0;
    if (!exists && errno != ENOENT) return false;
    (void)snprintf(temp, sizeof temp, "%s.%d.tmp", path, (int)getpid());
    (void)unlink(temp); /* An earlier process may have died and left it. */
    int fd = open(temp, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC,
                  exists || has_secrets ? SECRET_FILE_MODE : FILE_MODE);
    if (fd < 0) return false;
    if (exists) give_owner(fd, &was);
    bool ok = write_all(fd, text) &&
              (!exists || fchmod(fd, was.st_mode & (has_secrets ? 0770 : 0777)) == 0) &&
              fsync(fd) == 0 && rename(temp, path) == 0;
    int error = errno;
    (void)close(fd);
    if (ok) return durable_sync_folder_of(path);
    (void)unlink(temp);
    errno = error;
    return false;
}
