#include "cli/backup/credentials.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include "cli/backup/store.h"
#include "shard/base/text_file.h"
#include "shard/base/time_text.h"
#include "shard/resp/fields.h"

#define FILE_BYTES_MAX (1u << 20)
#define PROCESS_S 60.0

struct s3_options s3_options = {.patience_s = 180};

/* Copies the value unless `to` is already set, so the first source of a value wins. */
static void take_into(char *to, size_t size, struct bytes value)
{
    value = fields_cut(&value, '\n');
    if (to[0] == 0 && value.len > 0) snprintf(to, size, "%.*s", BYTES_ARG(value));
}
#define TAKE(field, value) take_into(field, sizeof(field), value)

static struct bytes given(const char *text)
{
    return bytes_of(text != NULL ? text : "");
}

/* ---- Reading AWS's credential files. */

/* Applies one name=value line of an AWS file. Access keys are taken only if `keys` is set, so that
 * they all come from one source. */
static void take_line(struct credentials *c, struct bytes line, bool keys)
{
    struct bytes name = fields_cut(&line, '=');
    if (keys && bytes_is(name, "aws_access_key_id")) TAKE(c->key_id, line);
    if (keys && bytes_is(name, "aws_secret_access_key")) TAKE(c->secret, line);
    if (keys && bytes_is(name, "aws_session_token")) TAKE(c->token, line);
    if (keys && bytes_is(name, "credential_process")) TAKE(c->process, line);
    if (bytes_is(name, "region")) TAKE(c->region, line);
    if (bytes_is(name, "endpoint_url")) TAKE(c->endpoint, line);
    if (bytes_is(name, "ca_bundle")) TAKE(c->ca_file, line);
}

static void take_profile(struct credentials *c, const char *variable, const char *file)
{
    char path[PATH_MAX] = "", profile[256] = "";
    struct buf text = {.tag = MEM_CONN};
    TAKE(profile, given(getenv("AWS_PROFILE")));
    TAKE(profile, BYTES_LIT("default"));
    TAKE(path, given(getenv(variable)));
    if (path[0] == 0)
        snprintf(path, sizeof path, "%.*s/.aws/%s", BYTES_ARG(given(getenv("HOME"))), file);
    if (!text_file_read(path, FILE_BYTES_MAX, &text)) return;
    bool inside = false, keys = c->key_id[0] == 0;
    for (struct bytes rest = buf_bytes(&text); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        if (fields_skip(&line, "[")) {
            (void)fields_skip(&line, "profile ");
            inside = bytes_equal(fields_cut(&line, ']'), bytes_of(profile));
        } else if (inside) {
            take_line(c, line, keys);
        }
    }
    text_file_free(&text);
}

/* ---- credential_process */

/* Runs the credential_process command. Returns true if it succeeded in time. */
static bool run_process(const char *command, struct buf *out)
{
    int fds[2], status = 0;
    ssize_t n = 1;
    if (pipe2(fds, O_CLOEXEC) != 0) return false;
    pid_t pid = fork();
    if (pid == 0) {
        (void)dup2(fds[1], STDOUT_FILENO);
        execl("/bin/sh", "sh", "-c", command, (char *)NULL);
        _exit(127);
    }
    (void)close(fds[1]);
    for (double end_s = cli_now_s() + PROCESS_S; pid > 0 && n != 0 && cli_now_s() < end_s &&
                                                 out->len < FILE_BYTES_MAX && !cli_interrupted;) {
        if (poll(&(struct pollfd){.fd = fds[0], .events = POLLIN}, 1, 100) <= 0) continue;
        n = read(fds[0], buf_room(out, 4096), 4096);
        if (n > 0) out->len += (size_t)n;
    }
    (void)close(fds[0]);
    if (pid > 0 && n != 0) (void)kill(pid, SIGKILL);
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    return n == 0 && status == 0;
}

/* Decodes, in place, the JSON string that begins at *at, and advances *at past it. Credentials are
 * ASCII. */
static struct bytes take_string(char **at)
{
    char *start = ++*at, *to = start;
    for (unsigned code; **at != 0 && **at != '"'; ++*at) {
        bool is_escaped = **at == '\\' && (*at)[1] != 0;
        *to = *(*at += is_escaped);
        if (is_escaped && strspn(*at + 1, "0123456789abcdefABCDEF") >= 4 &&
            sscanf(*at, "u%4x", &code) == 1) {
            *to = (char)code;
            *at += 4;
        }
        to++;
    }
    *at += **at != 0;
    return bytes_view(start, (size_t)(to - start));
}

/* Parses the output of credential_process, which is one flat JSON object. */
static void take_object(struct credentials *c, char *at)
{
    char expiration[64] = "";
    while ((at = strchr(at, '"')) != NULL) {
        struct bytes name = take_string(&at);
        at += strspn(at, " \t\r\n:");
        if (*at != '"') continue;
        struct bytes value = take_string(&at);
        if (bytes_is(name, "AccessKeyId")) TAKE(c->key_id, value);
        if (bytes_is(name, "SecretAccessKey")) TAKE(c->secret, value);
        if (bytes_is(name, "SessionToken")) TAKE(c->token, value);
        if (bytes_is(name, "Expiration")) TAKE(expiration, value);
    }
    if (time_text_parse(expiration) > 0) c->expires_us = time_text_parse(expiration);
}

static const char *ask_process(struct credentials *c)
{
    struct buf out = {.tag = MEM_CONN};
    bool ok = run_process(c->process, &out);
    buf_add_byte(&out, 0);
    if (ok) take_object(c, (char *)out.data);
    text_file_free(&out);
    return !ok ? "the credential_process of the profile has failed"
           : c->key_id[0] == 0 || c->secret[0] == 0
               ? "the credential_process of the profile prints no AccessKeyId and SecretAccessKey"
               : NULL;
}

const char *credentials_read(struct credentials *c)
{
    *c = (struct credentials){.expires_us = 0};
    TAKE(c->key_id, given(getenv("AWS_ACCESS_KEY_ID")));
    c->may_change = c->key_id[0] == 0;
    if (!c->may_change) TAKE(c->secret, given(getenv("AWS_SECRET_ACCESS_KEY")));
    if (!c->may_change) TAKE(c->token, given(getenv("AWS_SESSION_TOKEN")));
    TAKE(c->region, given(s3_options.region));
    TAKE(c->region, given(getenv("AWS_REGION")));
    TAKE(c->region, given(getenv("AWS_DEFAULT_REGION")));
    TAKE(c->endpoint, given(s3_options.endpoint));
    TAKE(c->endpoint, given(getenv("AWS_ENDPOINT_URL_S3")));
    TAKE(c->endpoint, given(getenv("AWS_ENDPOINT_URL")));
    TAKE(c->ca_file, given(getenv("AWS_CA_BUNDLE")));
    take_profile(c, "AWS_SHARED_CREDENTIALS_FILE", "credentials");
    take_profile(c, "AWS_CONFIG_FILE", "config");
    TAKE(c->region, BYTES_LIT("us-east-1"));
    if (c->key_id[0] == 0 && c->process[0] != 0) return ask_process(c);
    return c->key_id[0] != 0 && c->secret[0] != 0 ? NULL : "there are no credentials for S3";
}
