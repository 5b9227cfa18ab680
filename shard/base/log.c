/* shard/base/log.c: one line per event, one write(2) per line, from any thread without a lock.
 *
 *   text     1234:M 07 Mar 2025 10:20:30.123 * shard: message
 *   logfmt   ts=2025-03-07T10:20:30.123Z level=notice pid=1234 role=M thread=shard-0 room=shard msg="message"
 *   json     {"ts":"2025-03-07T10:20:30.123Z","level":"notice","pid":1234,...,"msg":"message"}
 *
 * A conversion in the format may be followed by a field name in braces: "replica %s{replica} is
 * gone". The message leaves the name out. In logfmt and JSON the value also becomes a field of that
 * name, and the field `event` holds the format with the names, which is the same for all such
 * lines. The names of the fixed fields above cannot be used.
 *
 * The text format is Redis's, so tools that read Redis logs can read ours. It uses local time, and
 * the other two formats use UTC. The descriptor number never changes once a file is open.
 * Reopening, for another path or after rotation, moves the new file to the old number with dup3, so
 * a concurrent write goes to one of the two files. Append mode keeps lines from interleaving.
 *
 * No client can flood the log: unless loglevel asks for every detail, each kind of line may take
 * 64 kB at once and then 2 kB a second. So a flood hides no line of another kind.
 *
 * Debian's log rotation for Redis renames the file and sends no signal. So before each line,
 * log_follow checks whether the path still names the open file, which adds a stat to the write. */
#include "shard/base/log.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/file_mode.h"
#include "shard/base/num.h"
#include "shard/base/utf8.h"

#define MESSAGE_BYTES_MAX 2048 /* Longer messages are truncated. */
/* Large enough for any message except one that is mostly escapes, which is truncated. */
#define LINE_BYTES_MAX 8192
#define THREAD_NAME_BYTES 16
#define FORMAT_BYTES_MAX 512
#define FIELDS_MAX 8
/* A longer field value is truncated, although the message may show more of it. */
#define FIELD_BYTES_MAX 400

static _Atomic int log_fd = STDOUT_FILENO;
static _Atomic int log_level = LOG_NOTICE;
static _Atomic int log_format = LOG_TEXT;
static _Atomic char log_role = 'M';
static _Thread_local char thread_name[THREAD_NAME_BYTES];

/* The absolute path of the log file, or "" for stdout. It is absolute because a node changes
 * directory after it has opened its log. */
static char log_path[PATH_MAX];
static pthread_mutex_t path_lock = PTHREAD_MUTEX_INITIALIZER;

/* ---- The destination and format of the log. */

static bool full_path(const char *path, char out[PATH_MAX])
{
    out[0] = '\0';
    size_t len = 0;
    if (path[0] != '/') {
        if (getcwd(out, PATH_MAX) == NULL) return false;
        len = strlen(out);
        if (len + 1 < PATH_MAX) out[len++] = '/';
    }
    size_t bytes = strlen(path) + 1;
    if (len + bytes > PATH_MAX) {
        errno = ENAMETOOLONG;
        return false;
    }
    memcpy(out + len, path, bytes);
    return true;
}

static bool redirect(int fd)
{
    int at = atomic_load_explicit(&log_fd, memory_order_relaxed);
    if (at == STDOUT_FILENO) {
        /* Use a separate descriptor, so that stdout itself is never replaced. */
        int own = fcntl(fd, F_DUPFD_CLOEXEC, 3);
        if (own < 0) return false;
        atomic_store_explicit(&log_fd, own, memory_order_relaxed);
        return true;
    }
    return dup3(fd, at, O_CLOEXEC) >= 0;
}

static bool open_file(const char *path)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOCTTY, FILE_MODE);
    if (fd < 0) return false;
    bool done = redirect(fd);
    close(fd);
    return done;
}

static bool open_path(const char *path)
{
    char full[PATH_MAX];
    if (path == NULL || path[0] == '\0') {
        bool at_stdout = atomic_load_explicit(&log_fd, memory_order_relaxed) == STDOUT_FILENO;
        if (!at_stdout && !redirect(STDOUT_FILENO)) return false;
        log_path[0] = '\0';
        return true;
    }
    if (!full_path(path, full) || !open_file(full)) return false;
    memcpy(log_path, full, sizeof log_path);
    return true;
}

bool log_open(const char *path, enum log_level level, enum log_format format)
{
    pthread_mutex_lock(&path_lock);
    bool done = open_path(path);
    pthread_mutex_unlock(&path_lock);
    if (!done) return false;
    log_set_level(level);
    log_set_format(format);
    return true;
}

/* Returns true if the log's path no longer names the open file. Only regular files count: pipes and
 * terminals are not rotated, and opening one may block. */
static bool leads_elsewhere(void)
{
    struct stat here, there;
    int fd = atomic_load_explicit(&log_fd, memory_order_relaxed);
    if (fstat(fd, &here) != 0 || !S_ISREG(here.st_mode)) return false;
    if (stat(log_path, &there) != 0) return errno == ENOENT;
    return S_ISREG(there.st_mode) && (there.st_ino != here.st_ino || there.st_dev != here.st_dev);
}

void log_follow(void)
{
    if (pthread_mutex_trylock(&path_lock) != 0) return; /* Another thread is already checking. */
    /* If the new file cannot be opened, keep writing to the old one. */
    if (log_path[0] != '\0' && leads_elsewhere()) (void)open_file(log_path);
    pthread_mutex_unlock(&path_lock);
}

void log_set_level(enum log_level level)
{
    atomic_store_explicit(&log_level, (int)level, memory_order_relaxed);
}

enum log_level log_get_level(void)
{
    return (enum log_level)atomic_load_explicit(&log_level, memory_order_relaxed);
}

void log_set_format(enum log_format format)
{
    atomic_store_explicit(&log_format, (int)format, memory_order_relaxed);
}

void log_set_role(char role)
{
    atomic_store_explicit(&log_role, role, memory_order_relaxed);
}

void log_set_thread(const char *name)
{
    size_t len = strnlen(name, THREAD_NAME_BYTES - 1);
    memcpy(thread_name, name, len);
    thread_name[len] = '\0';
}

/* ---- fields */

struct field {
    struct bytes name;
    size_t start, end; /* The value's position in the message. */
    bool is_number;
};
struct message {
    char text[MESSAGE_BYTES_MAX];
    char format[FORMAT_BYTES_MAX]; /* The caller's format without the field names. */
    /* The format with {name}, or {}, in place of each conversion. */
    char pattern[FORMAT_BYTES_MAX];
    struct field fields[FIELDS_MAX];
    uint32_t count;
};

/* Returns the length of the "{name}" at the start of `text`, or 0. */
static size_t name_length(const char *text)
{
    size_t len = text[0] == '{' ? 1 + strspn(text + 1, "abcdefghijklmnopqrstuvwxyz_") : 0;
    return len > 1 && text[len] == '}' ? len + 1 : 0;
}

/* Fills in the format, the pattern and the fields of `m`. At this stage a field's `start` and `end`
 * are offsets in the format. */
static void parse_format(struct message *m, const char *fmt)
{
    char *format = m->format, *pattern = m->pattern;
    assert(strlen(fmt) < FORMAT_BYTES_MAX);
    m->count = 0;
    while (*fmt != '\0') {
        size_t len = *fmt == '%' ? 2 + strspn(fmt + 1, "-+ #0123456789.*hlzjt") : 1;
        char last = fmt[len - 1];
        size_t start = (size_t)(format - m->format);
        format = mempcpy(format, fmt, len);
        fmt += len;
        if (len == 1 || last == '%') {
            *pattern++ = last;
            continue;
        }
        size_t named = name_length(fmt);
        pattern = named > 0 ? mempcpy(pattern, fmt, named) : mempcpy(pattern, "{}", 2);
        if (named > 0 && m->count < FIELDS_MAX)
            m->fields[m->count++] = (struct field){bytes_view(fmt + 1, named - 2), start,
                                                   start + len, strchr("duf", last) != NULL};
        fmt += named;
    }
    *format = *pattern = '\0';
}

/* Formats only the first `len` bytes of `format`. Returns the length of the output, capped at the
 * maximum length of a message. */
static size_t format_start(char *out, size_t len, char *format, va_list args)
{
    va_list copy;
    char kept = format[len];
    format[len] = '\0';
    va_copy(copy, args);
#pragma GCC diagnostic push
/* The compiler checked the format at the call of log_write(). */
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    int n = vsnprintf(out, MESSAGE_BYTES_MAX, format, copy);
#pragma GCC diagnostic pop
    va_end(copy);
    format[len] = kept;
    assert(n >= 0);
    return n < MESSAGE_BYTES_MAX ? (size_t)n : MESSAGE_BYTES_MAX - 1;
}

/* Finds each field's value by formatting twice: up to the start of its conversion, and up to the
 * end. So the arguments never have to be parsed here, and no text in them can be mistaken for a
 * field. */
static void format_message(struct message *m, bool with_fields, va_list args)
{
    if (!with_fields) m->count = 0;
    for (struct field *f = m->fields; f < m->fields + m->count; f++) {
        f->start = format_start(m->text, f->start, m->format, args);
        f->end = format_start(m->text, f->end, m->format, args);
    }
    (void)format_start(m->text, strlen(m->format), m->format, args);
}

/* ---- Writing one line. */

struct line {
    size_t len;
    char text[LINE_BYTES_MAX];
};

/* Bytes reserved at the end of a line, so that a truncated message can still be closed with a
 * quote, a brace and a newline. */
#define LINE_TAIL_BYTES 4

static void put(struct line *l, const char *text, size_t len)
{
    size_t room = sizeof l->text - LINE_TAIL_BYTES - l->len;
    if (len > room) return; /* An escape is written whole or not at all. */
    memcpy(l->text + l->len, text, len);
    l->len += len;
}

static void put_text(struct line *l, const char *text)
{
    put(l, text, strlen(text));
}

static void put_u64(struct line *l, uint64_t v)
{
    char text[NUM_I64_TEXT_MAX];
    put(l, text, num_format_u64(text, v));
}

/* The end of the line is always written: put() leaves room for it. */
static void put_tail(struct line *l, const char *text)
{
    size_t len = strlen(text);
    assert(l->len + len <= sizeof l->text);
    memcpy(l->text + l->len, text, len);
    l->len += len;
}

static void put_hex_byte(struct line *l, const char *prefix, uint8_t c)
{
    static const char hex[] = "0123456789abcdef";
    char text[8];
    size_t len = strlen(prefix);
    memcpy(text, prefix, len);
    text[len] = hex[c >> 4];
    text[len + 1] = hex[c & 15];
    put(l, text, len + 2);
}

/* Writes one byte as an escape sequence, so that logged text cannot forge a line or send commands
 * to a terminal. */
static void put_escaped(struct line *l, uint8_t c, bool json)
{
    switch (c) {
    case '\n':
        put_text(l, "\\n");
        return;
    case '\r':
        put_text(l, "\\r");
        return;
    case '\t':
        put_text(l, "\\t");
        return;
    case '"':
        put_text(l, "\\\"");
        return;
    case '\\':
        put_text(l, "\\\\");
        return;
    default:
        break;
    }
    if (json && c >= 0x80)
        put_text(l, "\\ufffd"); /* JSON cannot represent a byte that is not valid UTF-8. */
    else
        put_hex_byte(l, json ? "\\u00" : "\\x", c);
}

static void put_message(struct line *l, const char *text, enum log_format format)
{
    const uint8_t *p = (const uint8_t *)text, *end = p + strlen(text);
    while (p != end) {
        bool quoted = format != LOG_TEXT && (*p == '"' || *p == '\\');
        size_t n = *p < 0x20 || *p == 0x7f || quoted ? 0 : utf8_char_len(p, (size_t)(end - p));
        if (n != 0)
            put(l, (const char *)p, n);
        else
            put_escaped(l, *p, format == LOG_JSON);
        p += n != 0 ? n : 1;
    }
}

static const char *level_name(enum log_level level)
{
    static const char *const names[] = {"debug", "verbose", "notice", "warning"};
    return names[level];
}

static void put_time(struct line *l, bool local)
{
    int64_t us = clock_wall_us(&clock_real);
    time_t seconds = (time_t)(us / 1000000);
    struct tm tm;
    if (local)
        localtime_r(&seconds, &tm);
    else
        gmtime_r(&seconds, &tm);
    char text[64];
    size_t n = strftime(text, sizeof text, local ? "%d %b %Y %H:%M:%S" : "%Y-%m-%dT%H:%M:%S", &tm);
    put(l, text, n);
    (void)snprintf(text, sizeof text, ".%03d", (int)(us / 1000 % 1000));
    put_text(l, text);
    if (!local) put_text(l, "Z");
}

static bool is_decimal(const char *text)
{
    text += *text == '-';
    return *text != '\0' && text[strspn(text, "0123456789.")] == '\0' &&
           (text[0] != '0' || text[1] == '\0' || text[1] == '.');
}

static void put_field(struct line *l, struct bytes name, const char *value, bool bare,
                      enum log_format format)
{
    if (l->len > LINE_BYTES_MAX / 2) return; /* Skip the field, to leave space for the message. */
    put_text(l, format == LOG_JSON ? ",\"" : " ");
    put(l, (const char *)name.data, name.len);
    put_text(l, format == LOG_JSON ? "\":" : "=");
    if (!bare) put_text(l, "\"");
    put_message(l, value, format);
    if (!bare) put_text(l, "\"");
}

static void put_fields(struct line *l, const struct message *m, enum log_format format)
{
    if (m->count > 0) put_field(l, BYTES_LIT("event"), m->pattern, false, format);
    for (const struct field *f = m->fields; f < m->fields + m->count; f++) {
        char value[FIELD_BYTES_MAX];
        (void)snprintf(value, sizeof value, "%.*s", (int)(f->end - f->start), m->text + f->start);
        if (value[0] != '\0')
            put_field(l, f->name, value, f->is_number && is_decimal(value), format);
    }
}

static void line_text(struct line *l, enum log_level level, const char *room, const char *message)
{
    const char role_mark[] = {':', atomic_load_explicit(&log_role, memory_order_relaxed), ' ',
                              '\0'};
    const char level_mark[] = {' ', ".-*#"[level], ' ', '\0'};
    put_u64(l, (uint64_t)getpid());
    put_text(l, role_mark);
    put_time(l, true);
    put_text(l, level_mark);
    if (room != NULL && room[0] != '\0') {
        put_text(l, room);
        put_text(l, ": ");
    }
    put_message(l, message, LOG_TEXT);
    put_tail(l, "\n");
}

static void line_logfmt(struct line *l, enum log_level level, const char *room,
                        const struct message *m)
{
    const char role[] = {atomic_load_explicit(&log_role, memory_order_relaxed), '\0'};
    put_text(l, "ts=");
    put_time(l, false);
    put_text(l, " level=");
    put_text(l, level_name(level));
    put_text(l, " pid=");
    put_u64(l, (uint64_t)getpid());
    put_text(l, " role=");
    put_text(l, role);
    if (thread_name[0] != '\0') {
        put_text(l, " thread=");
        put_text(l, thread_name);
    }
    if (room != NULL && room[0] != '\0') {
        put_text(l, " room=");
        put_text(l, room);
    }
    put_fields(l, m, LOG_LOGFMT);
    put_text(l, " msg=\"");
    put_message(l, m->text, LOG_LOGFMT);
    put_tail(l, "\"\n");
}

static void json_field(struct line *l, const char *name, const char *value)
{
    if (value == NULL || value[0] == '\0') return;
    put_text(l, ",\"");
    put_text(l, name);
    put_text(l, "\":\"");
    put_message(l, value, LOG_JSON);
    put_text(l, "\"");
}

static void line_json(struct line *l, enum log_level level, const char *room,
                      const struct message *m)
{
    const char role[] = {atomic_load_explicit(&log_role, memory_order_relaxed), '\0'};
    put_text(l, "{\"ts\":\"");
    put_time(l, false);
    put_text(l, "\"");
    json_field(l, "level", level_name(level));
    put_text(l, ",\"pid\":");
    put_u64(l, (uint64_t)getpid());
    json_field(l, "role", role);
    json_field(l, "thread", thread_name);
    json_field(l, "room", room);
    put_fields(l, m, LOG_JSON);
    put_text(l, ",\"msg\":\"");
    put_message(l, m->text, LOG_JSON);
    put_tail(l, "\"}\n");
}

static void line_write(const struct line *l)
{
    log_follow();
    int fd = atomic_load_explicit(&log_fd, memory_order_relaxed);
    ssize_t n;
    do
        n = write(fd, l->text, l->len);
    while (n < 0 && errno == EINTR);
    /* Write errors are ignored, because a full disk must not stop the database. Only this line is
     * lost. */
}

/* ---- The limit on each kind of line, which is one format in one room. */

#define KINDS 2048u /* More than the program has. */
#define KIND_BURST_MS 32000u
#define KIND_BYTES_PER_MS 2u
#define KIND_PAUSE_MS 1000u

static struct kind {
    _Atomic uintptr_t key;
    _Atomic uint64_t paid_at_ms; /* When the rate will have paid for the lines written so far. */
    atomic_bool is_muted;
} kinds[KINDS];

static struct kind *kind_of(const char *room, const char *fmt)
{
    uintptr_t key = (uintptr_t)fmt * 31 + (uintptr_t)room;
    for (uint32_t i = 0;; i++) {
        struct kind *k = &kinds[(key + i) % KINDS];
        uintptr_t found = 0;
        if (atomic_compare_exchange_strong(&k->key, &found, key) || found == key || i == KINDS)
            return k;
    }
}

static void write_formatted(enum log_level level, const char *room, struct message *m,
                            struct line *l)
{
    l->len = 0;
    switch ((enum log_format)atomic_load_explicit(&log_format, memory_order_relaxed)) {
    case LOG_LOGFMT:
        line_logfmt(l, level, room, m);
        break;
    case LOG_JSON:
        line_json(l, level, room, m);
        break;
    case LOG_TEXT:
        line_text(l, level, room, m->text);
        break;
    }
    line_write(l);
}

void log_write(enum log_level level, const char *room, const char *fmt, ...)
{
    if (level < log_get_level() || level >= LOG_NOTHING) return;
    struct kind *kind = kind_of(room, fmt);
    uint64_t now_ms = clock_mono_ns(&clock_real) / 1000000, paid_at_ms = kind->paid_at_ms;
    if (kind->is_muted && paid_at_ms + KIND_PAUSE_MS > now_ms + KIND_BURST_MS) return;
    int former_errno = errno; /* Preserve errno, which callers may read after logging. */
    struct message m;
    struct line l;
    va_list args;
    parse_format(&m, fmt);
    va_start(args, fmt);
    format_message(&m, atomic_load_explicit(&log_format, memory_order_relaxed) != LOG_TEXT, args);
    va_end(args);
    write_formatted(level, room, &m, &l);
    paid_at_ms = (paid_at_ms > now_ms ? paid_at_ms : now_ms) + l.len / KIND_BYTES_PER_MS;
    if (log_get_level() >= LOG_NOTICE) kind->paid_at_ms = paid_at_ms;
    kind->is_muted = kind->paid_at_ms > now_ms + KIND_BURST_MS;
    if (kind->is_muted) {
        m.count = 0;
        (void)snprintf(m.text, sizeof m.text,
                       "lines like the last come too fast, and are left out for a second");
        write_formatted(level, room, &m, &l);
    }
    errno = former_errno;
}
