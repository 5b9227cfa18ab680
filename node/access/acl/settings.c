/* node/access/acl/settings.c: the settings about users. They are parsed at startup and by CONFIG SET. */
#include "node/access/acl/acl.h"
#include "node/operator/config/rows.h"

NAMES(channel_names, {"allchannels", true}, {"resetchannels", false});

static void follow_password(const struct directive *d)
{
    if (d->target == config.requirepass) acl_password_changed();
}

// clang-format off
static const struct directive rows[] = {
    TEXT("aclfile", acl_opts.file, "", START, FIXED),
    {.name = "acllog-max-len", .type = CONFIG_I64, LIVE, .preset = "128", .target = &acl_opts.log_max, .min = 0, .max = INT64_MAX},
    ENUM("acl-pubsub-default", acl_opts.all_channels, channel_names, "resetchannels", LIVE, .shared = true),
};
// clang-format on

CONFIG_SUBJECT(users, .settle = acl_validate_lines, .changed = follow_password,
               .line_words = {"user", "role"}, .take_line = acl_take_line,
               .write_lines = acl_write_lines, .rewritten = acl_forget_kept);
