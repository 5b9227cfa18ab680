/* node/operator/config/log.c: the settings of the server log. They are parsed at startup and by CONFIG
 * SET. */
#include "node/operator/config/rows.h"

NAMES(level_names, {"debug", LOG_DEBUG}, {"verbose", LOG_VERBOSE}, {"notice", LOG_NOTICE},
      {"warning", LOG_WARNING}, {"nothing", LOG_NOTHING});
/* Valkey calls the text format "legacy". */
NAMES(format_names, {"text", LOG_TEXT}, {"legacy", LOG_TEXT}, {"logfmt", LOG_LOGFMT},
      {"json", LOG_JSON});
/* These settings have no effect, so only their names matter. */
NAMES(stamp_names, {"legacy", 0}, {"iso8601", 0}, {"milliseconds", 0});
NAMES(facility_names, {"user", 0}, {"local0", 0}, {"local1", 0}, {"local2", 0}, {"local3", 0},
      {"local4", 0}, {"local5", 0}, {"local6", 0}, {"local7", 0});

static void apply_log(void)
{
    log_set_level(config.loglevel);
    log_set_format(config.log_format);
}

// clang-format off
static const struct directive rows[] = {
    ENUM("loglevel", config.loglevel, level_names, "notice", LIVE, .applied = apply_log),
    TEXT("logfile", config.logfile, "", START, FIXED),
    ENUM("log-format", config.log_format, format_names, "text", LIVE, .applied = apply_log),
    CHOICE("log-timestamp-format", stamp_names, "legacy", ADVICE("log-format logfmt and json have times of ISO 8601")),
    FLAG("syslog-enabled", "no", FIXED, ADVICE("logs go to stdout or logfile")),
    WORDS("syslog-ident", "moon", FIXED),
    CHOICE("syslog-facility", facility_names, "local0", FIXED),
    FLAG("crash-log-enabled", "yes", NONE),
    FLAG("crash-memcheck-enabled", "yes", NONE),
    FLAG("hide-user-data-from-log", "yes", NONE),
};
// clang-format on

CONFIG_SUBJECT(log);
