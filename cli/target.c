#include "cli/target.h"

#include <ctype.h>
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "shard/base/num.h"
#include "shard/resp/fields.h"

#define URL_FORM "Its form is redis://[user@]host[:port][/db], or rediss:// for TLS."

static bool read_number(struct bytes text, uint32_t max, uint32_t *out)
{
    uint64_t number;
    if (!num_parse_u64(text, &number) || number > max) return false;
    *out = (uint32_t)number;
    return true;
}

/* Returns the text after the last `separator`, and shortens *text to what is before it. The
 * result's data is NULL if there is no separator. */
static struct bytes cut_last(struct bytes *text, char separator)
{
    const uint8_t *end = text->data + text->len, *at = memrchr(text->data, separator, text->len);
    if (at == NULL) return bytes_view(NULL, 0);
    text->len = (size_t)(at - text->data);
    return bytes_view(at + 1, (size_t)(end - at - 1));
}

bool target_set_address(struct target *t, struct bytes address)
{
    bool bare = address.len == 0 || address.data[address.len - 1] == ']';
    struct bytes port = bare ? bytes_view(NULL, 0) : cut_last(&address, ':');
    if (fields_skip(&address, "[")) address = fields_cut(&address, ']');
    if (address.len > 0) t->host = cli_keep(address);
    t->socket = NULL;
    return port.data == NULL || read_number(port, UINT16_MAX, &t->port);
}

static const char *percent_decoded(struct bytes text)
{
    char *plain = cli_keep(text), *to = plain;
    for (const char *at = plain; *at != 0; at++, to++) {
        *to = *at;
        if (*at != '%' || !isxdigit((uint8_t)at[1]) || !isxdigit((uint8_t)at[2])) continue;
        *to = (char)strtol((char[]){at[1], at[2], 0}, NULL, 16);
        at += 2;
    }
    *to = 0;
    return plain;
}

/* Parses a connection URL. Explicit options override its parts. Error messages never quote the URL,
 * which may hold a password. */
static enum cli_exit read_url(struct target *t, struct bytes url)
{
    struct target parts = {.host = NULL};
    url = fields_cut(&url, '\n');
    if (fields_skip(&url, "rediss://"))
        t->tls = true;
    else if (!fields_skip(&url, "redis://") && !fields_skip(&url, "moon://"))
        return cli_fail(CLI_USAGE, URL_FORM, "the URL has no known scheme");
    struct bytes login = url, place = cut_last(&login, '@');
    if (place.data != NULL) {
        struct bytes user = fields_cut(&login, ':');
        if (t->user == NULL && user.len > 0) t->user = percent_decoded(user);
        if (login.len > 0) t->password = percent_decoded(login);
        url = place;
    }
    if (t->password != NULL && t->url != NULL)
        return cli_fail(CLI_USAGE, "Use MOON_URL, MOONCTL_AUTH, --password-file or --askpass.",
                        "--url holds a password, which the list of processes shows to everybody");
    if (!target_set_address(&parts, fields_cut(&url, '/')) ||
        (url.len > 0 && !read_number(url, UINT8_MAX, &parts.db)))
        return cli_fail(CLI_USAGE, URL_FORM, "the URL's port or database is no valid number");
    if (t->host == NULL) t->host = parts.host;
    if (t->port == 0) t->port = parts.port;
    if (t->db == TARGET_NO_DB) t->db = parts.db;
    return CLI_OK;
}

static enum cli_exit read_context(struct target *t)
{
    char path[PATH_MAX];
    const char *config = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");
    if (config != NULL && config[0] != 0)
        snprintf(path, sizeof path, "%s/moon/contexts", config);
    else
        snprintf(path, sizeof path, "%s/.config/moon/contexts", home != NULL ? home : "");
    char *rest = cli_read_file(path);
    for (char *line; (line = strsep(&rest, "\n")) != NULL;) {
        line += strspn(line, " \t");
        if (strcmp(strsep(&line, " \t"), t->context) != 0 || line == NULL) continue;
        line += strspn(line, " \t");
        size_t len = strlen(line);
        while (len > 0 && isblank((uint8_t)line[len - 1]))
            len--;
        return read_url(t, bytes_view(line, len));
    }
    return cli_fail(CLI_NOT_FOUND,
                    "Each line there is a name and a URL: prod rediss://ops@moon.example:6379",
                    "no context \"%s\" in %s", t->context, path);
}

bool target_read_password_file(struct target *t)
{
    char *text = cli_read_file(t->password_file);
    if (text == NULL) return false;
    text += strspn(text, "\n");
    t->password = strsep(&text, "\n");
    return true;
}

static enum cli_exit read_password(struct target *t)
{
    const char *auth = getenv(t->auth_variable != NULL ? t->auth_variable : "MOONCTL_AUTH");
    if (t->password_file != NULL) {
        if (!target_read_password_file(t))
            return cli_fail(CLI_NOT_FOUND, NULL, "cannot read %s: %s", t->password_file,
                            strerror(errno));
    } else if (t->ask_password) {
        t->password = getpass("Password: ");
    } else if (t->password == NULL && auth != NULL && auth[0] != 0) {
        const char *colon = t->user == NULL ? strchr(auth, ':') : NULL;
        if (colon != NULL && colon != auth)
            t->user = cli_keep(bytes_view(auth, (size_t)(colon - auth)));
        t->password = colon != NULL ? colon + 1 : auth;
    }
    return CLI_OK;
}

enum cli_exit target_resolve(struct target *t)
{
    bool addressed = t->host != NULL || t->port != 0 || t->socket != NULL;
    const char *url = t->url != NULL || addressed ? t->url : getenv("MOON_URL");
    enum cli_exit code = CLI_OK;
    if (t->context != NULL)
        code = read_context(t);
    else if (url != NULL && url[0] != 0)
        code = read_url(t, bytes_of(url));
    if (t->host == NULL) t->host = "127.0.0.1";
    if (t->port == 0) t->port = 6379;
    if (t->db == TARGET_NO_DB) t->db = 0;
    t->tls |=
        t->ca_file != NULL || t->ca_dir != NULL || t->known_cert != NULL || t->cert_file != NULL;
    return code == CLI_OK ? read_password(t) : code;
}
