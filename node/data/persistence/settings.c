/* node/data/persistence/settings.c: the table of settings for the WAL and RDB files. The
 * configuration code reads it at startup and for CONFIG GET and SET. */
#include "node/core/node.h"
#include "node/data/persistence/bypass.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/load.h"
#include "node/data/persistence/log_commits.h"
#include "node/data/persistence/scrub.h"
#include "node/operator/config/rows.h"
#include "shard/base/num.h"
#include "shard/rdb/rdb.h"

NAMES(fsync_names, {"everysec", JOURNAL_EVERYSEC}, {"always", JOURNAL_ALWAYS}, {"no", JOURNAL_NO});
NAMES(cipher_names, {"off", ENCRYPT_OFF}, {"aes-256-gcm", ENCRYPT_AES_256_GCM});
/* The values of sanitize-dump-payload, which are accepted for compatibility and have no effect. */
NAMES(sanitize_names, {"no", 0}, {"yes", 0}, {"clients", 0});

static bool check_save(struct bytes text, const char **error_out)
{
    struct bytes words[64];
    int n = config__words(text, words, 64);
    *error_out = "Invalid save parameters";
    if (n < 0 || n % 2 != 0) return false;
    for (int i = 0; i < n; i += 2) {
        int64_t seconds, changes;
        if (!num_parse_i64(words[i], &seconds) || seconds < 1 || seconds > INT32_MAX) return false;
        if (!num_parse_i64(words[i + 1], &changes) || changes < 0 || changes > INT32_MAX)
            return false;
    }
    return true;
}

static bool check_file_name(struct bytes text, const char **error_out)
{
    *error_out = "dbfilename can't be a path, just a filename";
    return text.len == 0 || memchr(text.data, '/', text.len) == NULL;
}

static bool check_whole_path(struct bytes text, const char **error_out)
{
    *error_out = "the path must begin with /, because moonctl reads the file too";
    return text.len == 0 || text.data[0] == '/';
}

static bool check_live_dir(struct bytes text, const char **error_out)
{
    *error_out = "the data directory cannot change while the node runs, because it holds the WAL";
    return bytes_equal(text, bytes_of(node.dir)) || bytes_equal(text, bytes_of(config.dir));
}

/* True if the configuration said `appendonly no`. The stock redis.conf says so and relies on the
 * default save points. The WAL loses less data than they do, so it stays on if that line comes
 * from a file. On the command line, `appendonly no` is obeyed. */
static bool said_no;

static void settle_log(struct buf *why)
{
    (void)why;
    said_no = !config.appendonly;
    char points[256];
    config_text("save", points);
    if (!config.appendonly && points[0] != 0) {
        config.appendonly = config__source_of("appendonly") == FROM_FILE;
        config__warn(
            "%s (save %s). To run without persistence and without this warning, also set save \"\"",
            config.appendonly
                ? "'appendonly no' is not followed: the WAL stays on, so that writes between save "
                  "points are not lost"
                : "appendonly is no: WHAT WAS CHANGED SINCE THE LAST SAVE POINT IS LOST "
                  "when this node is killed",
            points);
    }
}

bool log_is_wanted(void)
{
    return config.appendonly && !said_no;
}

NAMES(version_checks, {"strict", 0}, {"relaxed", 1});

// clang-format off
static const struct directive rows[] = {
    WORDS("save", "3600 1 300 100 60 10000", LIVE, .check = check_save, .repeats = true, .or_none = true),
    TEXT("dir", config.dir, ".", LIVE, .guarded = true, .denied_loading = true, .check_live = check_live_dir),
    WORDS("dbfilename", "dump.rdb", LIVE, .guarded = true, .check = check_file_name),
    BOOL("rdbcompression", rdb_compression, "yes", LIVE),
    CHOICE("rdb-version-check", version_checks, "strict", LIVE, .target = &rdb_takes_newer_payloads),
    FLAG("rdbchecksum", "yes", FIXED),
    FLAG("rdb-save-incremental-fsync", "yes", NONE),
    FLAG("rdb-del-sync-files", "no", NONE),
    FLAG("stop-writes-on-bgsave-error", "yes", NONE),
    CHOICE("sanitize-dump-payload", sanitize_names, "no", NONE),
    BOOL("appendonly", config.appendonly, "yes", LIVE, .denied_loading = true),
    BOOL("log-repair", config.log_repair, "no", START),
    ENUM("encryption-at-rest", config.encrypts, cipher_names, "off", START),
    TEXT("encryption-key-file", config.key_file, "", START, .check = check_whole_path),
    WORDS("appendfilename", "appendonly.aof", START, FIXED),
    WORDS("appenddirname", "appendonlydir", START, FIXED),
    ENUM("appendfsync", config.appendfsync, fsync_names, "everysec", LIVE),
    {.name = "key-load-delay", .type = CONFIG_I64, LIVE, .preset = "0", .target = &config.key_load_delay, .min = INT32_MIN, .max = INT32_MAX, .hidden = true},
    {.name = "log-discard-after", .type = CONFIG_I64, START, .preset = "0", .target = &load_until_us, .max = INT64_MAX, .hidden = true},
    {.name = "list-commits-since", .type = CONFIG_I64, START, .preset = "0", .target = &log_commits_since_us, .max = INT64_MAX, .hidden = true},
    BOOL("replay-for-restore", bypass_is_on, "no", START, .hidden = true),
    NUMBER("loading-process-events-interval-bytes", "2097152", 1024, INT32_MAX, .hidden = true),
    NUMBER("rdb-key-save-delay", "0", INT32_MIN, INT32_MAX, .hidden = true),
    FLAG("no-appendfsync-on-rewrite", "no", NONE),
    U32("auto-aof-rewrite-percentage", checkpoint_opts.percentage, "100", 0, INT32_MAX, LIVE),
    SIZE("auto-aof-rewrite-min-size", checkpoint_opts.min_bytes, "67108864", 0, INT64_MAX, LIVE),
    U32("log-retention", checkpoint_opts.retention_s, "0", 0, INT32_MAX, LIVE),
    U32("scrub-interval", scrub_opts.interval_s, "60", 0, INT32_MAX, LIVE),
    SIZE("scrub-rate", scrub_opts.rate, "2097152", 0, INT64_MAX, LIVE),
    FLAG("aof-load-truncated", "yes", ADVICE("a torn tail is always cut off with a warning, and a damaged WAL always prevents the start")),
    FLAG("aof-use-rdb-preamble", "yes", NONE),
    FLAG("aof-timestamp-enabled", "no", NONE),
    FLAG("aof-rewrite-incremental-fsync", "yes", NONE),
    FLAG("aof-disable-auto-gc", "no", NONE),
};
// clang-format on

CONFIG_SUBJECT(persistence, .settle = settle_log);
