/* moonctl export rdb: all keys of a node as they are at one moment, in a file that Redis loads. The node saves them in its
 * own directory (SAVE, which stops nobody there), so that must be reached from here. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cli/moon.h"
#include "cli/peer.h"

#define USAGE "moonctl export rdb FILE [OPTION…]"
#define AGAIN_US 200000u /* while another save is under way */

static const char epilogue[] =
    "redis-server 7.0 and later, Valkey and Moon load the file, as dump.rdb in an empty "
    "directory.\n"
    "The node goes on serving. Its directory must be reached from here: moonctl runs on the same "
    "machine, as a user who may read it.\n"
    "A password is read from MOONCTL_AUTH ([user:]password).\n"
    "\nexamples:\n"
    "  moonctl export rdb /backup/monday.rdb\n"
    "  moonctl export rdb /tmp/dump.rdb -p 7000\n";

struct export
{
    const char *format, *path;
    struct peer node;
    char key_file[4096];
};

static enum cli_exit parse(struct export *e, int argc, char **argv, bool *helped)
{
    const struct args_option options[] = {
        PEER_OPTIONS(&e->node),
    };
    struct args args = {.usage = USAGE,
                        .epilogue = epilogue,
                        .options = options,
                        .options_count = COUNT_OF(options)};
    const char *words[2];
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    e->format = words[0];
    e->path = words[1];
    if (count == COUNT_OF(words) && strcmp(e->format, "rdb") == 0) return CLI_OK;
    return cli_fail(CLI_USAGE, "`moonctl export --help` shows the form.",
                    "export: rdb, and the name of the file to write");
}

static enum cli_exit save(struct export *e)
{
    e->node.target.timeout_s = 0;
    for (;; (void)usleep(AGAIN_US)) {
        const struct resp_value *reply = PEER_TRY(&e->node, "SAVE");
        struct bytes error = reply->text;
        if (reply->type != RESP_ERROR) return peer_check(&e->node);
        if (!fields_skip(&error, "ERR Background save already in progress"))
            return cli_fail(CLI_FAILED, NULL, "export: %.*s", BYTES_ARG(error));
    }
}

/* ---- the copy: whole under its name, or not there */

static int copy_bytes(int from, int to)
{
    static char piece[1 << 20];
    for (;;) {
        ssize_t n = read(from, piece, sizeof piece);
        if (n == 0) return fsync(to) == 0 ? 0 : errno;
        if (n < 0 && errno != EINTR) return errno;
        for (ssize_t done = 0; done < n;) {
            ssize_t wrote = write(to, piece + done, (size_t)(n - done));
            if (wrote < 0 && errno != EINTR) return errno;
            if (wrote > 0) done += wrote;
        }
    }
}

/* The node encrypts what it writes; its file of keys is read here. */
static enum cli_exit decrypt(const char *source, const char *part, const char *path)
{
    enum cli_exit code = moon_run((const char *const[]){"--decrypt-dump", source, part, NULL});
    if (code == CLI_OK && rename(part, path) != 0)
        code =
            cli_fail(CLI_FAILED, NULL, "export: cannot write %s: %s", path, strerrordesc_np(errno));
    if (code != CLI_OK) (void)unlink(part);
    return code;
}

static enum cli_exit copy(const char *source, const char *path)
{
    char part[PATH_MAX], magic[8] = "";
    int from = open(source, O_RDONLY | O_CLOEXEC);
    if (from < 0)
        return cli_fail(CLI_FAILED, "Run moonctl on the node's machine, as a user who may read it.",
                        "export: the node has saved to %s, which cannot be read here: %s", source,
                        strerrordesc_np(errno));
    (void)snprintf(part, sizeof part, "%s.part", path);
    if (pread(from, magic, sizeof magic, 0) == sizeof magic &&
        memcmp(magic, "MOONENC1", sizeof magic) == 0) {
        (void)close(from);
        return decrypt(source, part, path);
    }
    int to = open(part, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    int err = to < 0 ? errno : copy_bytes(from, to);
    if (to >= 0 && close(to) != 0 && err == 0) err = errno;
    if (err == 0 && rename(part, path) != 0) err = errno;
    if (err != 0 && to >= 0) (void)unlink(part);
    (void)close(from);
    if (err == 0) return CLI_OK;
    return cli_fail(CLI_FAILED, NULL, "export: cannot write %s: %s", path, strerrordesc_np(err));
}

static enum cli_exit run(struct export *e)
{
    char source[PATH_MAX + 256] = "";
    enum cli_exit code = peer_setting(&e->node, "dir", source, PATH_MAX);
    size_t at = strlen(source);
    source[at++] = '/';
    if (code == CLI_OK)
        code = peer_setting(&e->node, "dbfilename", source + at, sizeof source - at);
    if (code == CLI_OK)
        code = peer_setting(&e->node, "encryption-key-file", e->key_file, sizeof e->key_file);
    moon_key_file = e->key_file;
    if (code == CLI_OK) code = save(e);
    return code == CLI_OK ? copy(source, e->path) : code;
}

enum cli_exit cli_export(int argc, char **argv)
{
    struct export e = {.node = PEER("export")};
    bool helped = false;
    enum cli_exit code = parse(&e, argc, argv, &helped);
    if (code != CLI_OK || helped) return code;
    code = peer_open(&e.node);
    if (code == CLI_OK) code = run(&e);
    peer_close(&e.node);
    return code;
}
