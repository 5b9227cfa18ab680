#include "cli/backup/credentials.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/store.h"
#include "shard/resp/fields.h"

struct s3_options s3_options;

static void take(const char **to, struct bytes value)
{
    value = fields_cut(&value, '\n');
    if (*to == NULL && value.len > 0) *to = cli_keep(value);
}

static void take_variable(const char **to, const char *name)
{
    const char *value = getenv(name);
    if (value != NULL) take(to, bytes_of(value));
}

/* `keys`: the key is to be taken from here, as a whole. */
static void take_line(struct credentials *c, struct bytes line, bool keys)
{
    struct bytes name = fields_cut(&line, '=');
    if (keys && bytes_is(name, "aws_access_key_id")) take(&c->key_id, line);
    if (keys && bytes_is(name, "aws_secret_access_key")) take(&c->secret, line);
    if (keys && bytes_is(name, "aws_session_token")) take(&c->token, line);
    if (bytes_is(name, "region")) take(&c->region, line);
    if (bytes_is(name, "endpoint_url")) take(&c->endpoint, line);
    if (bytes_is(name, "ca_bundle")) take(&c->ca_file, line);
}

static void take_profile(struct credentials *c, const char *variable, const char *file)
{
    const char *given = NULL, *profile = NULL, *home = getenv("HOME");
    char path[PATH_MAX];
    take_variable(&given, variable);
    take_variable(&profile, "AWS_PROFILE");
    snprintf(path, sizeof path, "%s/.aws/%s", home != NULL ? home : "", file);
    const char *text = cli_read_file(given != NULL ? given : path);
    bool inside = false, keys = c->key_id == NULL;
    for (struct bytes rest = bytes_of(text != NULL ? text : ""); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        if (fields_skip(&line, "[")) {
            (void)fields_skip(&line, "profile ");
            inside = bytes_equal(fields_cut(&line, ']'),
                                 bytes_of(profile != NULL ? profile : "default"));
        } else if (inside) {
            take_line(c, line, keys);
        }
    }
}

enum cli_exit credentials_read(struct credentials *c)
{
    *c = (struct credentials){.region = s3_options.region, .endpoint = s3_options.endpoint};
    take_variable(&c->key_id, "AWS_ACCESS_KEY_ID");
    if (c->key_id != NULL) take_variable(&c->secret, "AWS_SECRET_ACCESS_KEY");
    if (c->key_id != NULL) take_variable(&c->token, "AWS_SESSION_TOKEN");
    take_variable(&c->region, "AWS_REGION");
    take_variable(&c->region, "AWS_DEFAULT_REGION");
    take_variable(&c->endpoint, "AWS_ENDPOINT_URL_S3");
    take_variable(&c->endpoint, "AWS_ENDPOINT_URL");
    take_variable(&c->ca_file, "AWS_CA_BUNDLE");
    take_profile(c, "AWS_SHARED_CREDENTIALS_FILE", "credentials");
    take_profile(c, "AWS_CONFIG_FILE", "config");
    if (c->region == NULL) c->region = "us-east-1";
    if (c->key_id != NULL && c->secret != NULL) return CLI_OK;
    return cli_fail(
        CLI_AUTH,
        "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put them into ~/.aws/credentials.",
        "there are no credentials for S3");
}
