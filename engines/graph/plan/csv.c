/* engines/graph/plan/csv.c: the operator of LOAD CSV, which makes a row of each record of a file
 * (RFC 4180). It runs on the query's stack.
 *
 * The file is streamed, so its size does not matter. It must be inside `graph-import-folder`, which
 * the kernel enforces, also for symbolic links. Reads return only what is in the page cache. For
 * the rest, the query asks the kernel to read ahead and ends its slice, so the shard is not
 * blocked. */
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#include "engines/graph/graph.h"
#include "engines/graph/plan/rows.h"
#include "shard/base/utf8.h"
#include "shard/resp/fields.h"

#define CHUNK_BYTES (32u << 10)
#define READ_AHEAD_BYTES (4u << 20)
#define RECORD_BYTES_MAX (16u << 20)
#define FIELDS_MAX 4096u
#define END (-1)
#define NO_BREAK_SPACE "\xC2\xA0"

struct csv {
    struct gctx *c;
    struct gpool pool;
    int fd;
    off_t offset;
    uint8_t separator, *chunk;
    size_t at, len;
    uint64_t line; /* The line on which the current record began. */
    uint64_t lines_read;
    /* The current record. An empty field without quotes is null. */
    uint8_t *text;
    size_t text_len, text_cap;
    struct gvalue *fields;
    uint32_t count;
    struct gvalue header; /* The list of column names, or null. */
    uint64_t header_line;
    bool may_be_title; /* The header leaves so many columns unnamed that it may be a title. */
};

static bool refuse(struct csv *f, const char *what)
{
    return gctx_fail(f->c, "ArgumentError: LOAD CSV: the record in line %llu %s",
                     (unsigned long long)f->line, what);
}

/* ---- Reading the file. */

/* Not inlined: the query may move to another thread, so the address of errno must not be cached. */
__attribute__((noinline)) static int open_beneath(const char *folder, const char *name)
{
    /* With O_NONBLOCK, opening a FIFO cannot block the shard. It is rejected afterwards. */
    struct open_how how = {.flags = O_RDONLY | O_CLOEXEC | O_NONBLOCK, .resolve = RESOLVE_BENEATH};
    int parent = open(folder, O_PATH | O_DIRECTORY | O_CLOEXEC);
    if (parent < 0) return -errno;
    int fd = (int)syscall(SYS_openat2, parent, name, &how, sizeof how), error = errno;
    (void)close(parent);
    return fd >= 0 ? fd : -error;
}

static bool open_url(struct csv *f, struct gvalue url, bool may_read_files)
{
    char name[1024];
    struct stat facts;
    if (!may_read_files) return gctx_fail(f->c, "NOPERM LOAD CSV is not available in a workspace");
    if (graph_settings.import_folder[0] == 0)
        return gctx_fail(f->c, "ERR LOAD CSV is off: start the node with graph-import-folder");
    if (url.type != GV_STRING) return gctx_fail(f->c, "TypeError: path to CSV must be a string");
    struct bytes path = gv_bytes(url);
    if (!fields_skip(&path, "file://"))
        return gctx_fail(f->c, "Unsupported URI: copy the file into graph-import-folder, and "
                               "name it as file://people.csv");
    (void)fields_skip(&path, "/");
    bool fits = (size_t)snprintf(name, sizeof name, "%.*s", (int)path.len,
                                 (const char *)path.data) == path.len &&
                path.len < sizeof name;
    f->fd = fits ? open_beneath(graph_settings.import_folder, name) : -EINVAL;
    if (f->fd >= 0 && fstat(f->fd, &facts) == 0 && S_ISREG(facts.st_mode)) return true;
    return gctx_fail(f->c, "Error opening CSV URI: file://%.200s: %s", name,
                     f->fd >= 0        ? "it is not a regular file"
                     : f->fd == -EXDEV ? "it is outside graph-import-folder"
                                       : strerror(-f->fd));
}

/* Returns the number of bytes, or a negative errno. It is not inlined, because the query may
 * change threads between two reads, and the compiler would keep the address of errno. */
__attribute__((noinline)) static ssize_t read_cached(const struct csv *f)
{
    struct iovec to = {f->chunk, CHUNK_BYTES};
    ssize_t got = preadv2(f->fd, &to, 1, f->offset, RWF_NOWAIT);
    if (got < 0 && errno == EOPNOTSUPP) got = preadv(f->fd, &to, 1, f->offset);
    return got < 0 ? -errno : got;
}

/* Returns false at the end of the file, and after an error. */
static bool read_chunk(struct csv *f)
{
    ssize_t got;
    while ((got = read_cached(f)) == -EAGAIN) {
        (void)posix_fadvise(f->fd, f->offset, READ_AHEAD_BYTES, POSIX_FADV_WILLNEED);
        if (!gctx_work(f->c, CHUNK_BYTES)) return false;
    }
    if (got < 0)
        return gctx_fail(f->c, "ERR LOAD CSV cannot read its file: %s", strerror((int)-got));
    f->offset += got;
    f->at = 0;
    f->len = (size_t)got;
    return gctx_work(f->c, f->len / 8) && got > 0;
}

static int peek(struct csv *f)
{
    return f->at < f->len || (!f->c->failed && read_chunk(f)) ? f->chunk[f->at] : END;
}

static bool take(struct csv *f, int byte)
{
    if (peek(f) != byte) return false;
    f->at++;
    return true;
}

static bool take_line_end(struct csv *f)
{
    bool ends = take(f, '\r');
    ends |= take(f, '\n');
    f->lines_read += ends;
    return ends;
}

static bool skip_byte_order_mark(struct csv *f)
{
    (void)peek(f);
    if (f->len >= 3 && memcmp(f->chunk, "\xEF\xBB\xBF", 3) == 0) f->at = 3;
    if (f->len >= 2 &&
        (memcmp(f->chunk, "\xFF\xFE", 2) == 0 || memcmp(f->chunk, "\xFE\xFF", 2) == 0))
        return gctx_fail(f->c, "ArgumentError: LOAD CSV: the file is UTF-16: save it as UTF-8");
    return !f->c->failed;
}

/* ---- Splitting records into fields. */

/* Copies the next byte into the record. If the buffer grows, earlier fields keep pointing into the
 * old one, which stays allocated. */
static bool keep_byte(struct csv *f)
{
    if (f->text_len == f->text_cap) {
        if (f->text_cap == RECORD_BYTES_MAX)
            return refuse(f, "is longer than 16 MiB: is a closing quote missing?");
        uint8_t *text = gpool_alloc(f->c, &f->pool, f->text_cap *= 2);
        if (text == NULL) return false;
        f->text = memcpy(text, f->text, f->text_len);
    }
    f->text[f->text_len++] = f->chunk[f->at++];
    return true;
}

static bool ends_field(const struct csv *f, int byte)
{
    return byte == END || byte == f->separator || byte == '\n' || byte == '\r';
}

static bool read_quoted(struct csv *f)
{
    while (!take(f, '"') || peek(f) == '"') {
        if (peek(f) == END) return refuse(f, "lacks a closing quote");
        f->lines_read += peek(f) == '\n';
        if (!keep_byte(f)) return false;
    }
    if (!ends_field(f, peek(f)) && (peek(f) == ';' || peek(f) == '\t'))
        return refuse(f,
                      "has another separator after a closing quote: name it with FIELDTERMINATOR");
    return ends_field(f, peek(f)) ||
           refuse(f, "has text after a closing quote: write a quote inside a field as \"\"");
}

static bool read_field(struct csv *f)
{
    size_t from = f->text_len;
    bool quoted = take(f, '"');
    if (f->count == FIELDS_MAX) return refuse(f, "has more than 4096 fields");
    if (quoted && !read_quoted(f)) return false;
    while (!ends_field(f, peek(f)))
        if (!keep_byte(f)) return false;
    struct bytes text = bytes_view(f->text + from, f->text_len - from);
    f->fields[f->count++] = quoted || text.len > 0 ? gv_string(text) : gv_null();
    return utf8_is_valid(text) || refuse(f, "is not UTF-8: save the file as UTF-8");
}

/* Returns false at the end of the file, and after an error. Empty lines are skipped. */
static bool read_record(struct csv *f)
{
    while (take_line_end(f))
        continue;
    f->line = f->lines_read + 1;
    f->text_len = f->count = 0;
    if (peek(f) == END) return false;
    while (read_field(f) && take(f, f->separator))
        continue;
    return !f->c->failed;
}

/* ---- Making rows. */

/* True for the line `sep=;`, which names the separator for Excel. */
static bool names_separator(const struct csv *f)
{
    return f->count == 2 && f->fields[1].type == GV_NULL && f->fields[0].type == GV_STRING &&
           bytes_is(gv_bytes(f->fields[0]), "sep=");
}

/* Strips the spaces around a column's name, and the quotes that leading spaces have hidden. */
static struct bytes without_padding(struct bytes name)
{
    size_t len = name.len;
    while (fields_skip(&name, " ") || fields_skip(&name, "\t") ||
           fields_skip(&name, NO_BREAK_SPACE))
        continue;
    bool was_indented = name.len < len;
    for (;;) {
        if (name.len >= 1 && (name.data[name.len - 1] == ' ' || name.data[name.len - 1] == '\t'))
            name.len--;
        else if (name.len >= 2 && memcmp(name.data + name.len - 2, NO_BREAK_SPACE, 2) == 0)
            name.len -= 2;
        else
            break;
    }
    bool has_quotes = name.len >= 2 && name.data[0] == '"' && name.data[name.len - 1] == '"';
    return was_indented && has_quotes ? bytes_view(name.data + 1, name.len - 2) : name;
}

/* Spreadsheets write an empty row as separators alone, and editors leave spaces in one. */
static bool is_blank(const struct csv *f)
{
    for (uint32_t i = 0; i < f->count; i++)
        if (f->fields[i].type != GV_NULL &&
            (f->fields[i].len == 0 || without_padding(gv_bytes(f->fields[i])).len > 0))
            return false;
    return true;
}

/* A column without a name is left out of the rows. */
static bool read_header(struct csv *f)
{
    bool is_quoted = peek(f) == '"';
    uint32_t named = 0;
    do {
        if (!read_record(f)) return !f->c->failed;
    } while (is_blank(f) || names_separator(f));
    if (f->count == 1 && !is_quoted && f->separator == ',' && f->fields[0].type == GV_STRING) {
        struct bytes name = gv_bytes(f->fields[0]);
        if (memchr(name.data, ';', name.len) != NULL)
            return refuse(f, "has semicolons and no comma: add FIELDTERMINATOR ';'");
        if (memchr(name.data, '\t', name.len) != NULL)
            return refuse(f, "has tabs and no comma: add FIELDTERMINATOR '\\t'");
    }
    for (uint32_t i = 0; i < f->count; i++) {
        if (!gctx_work(f->c, i)) return false;
        if (f->fields[i].len > 0) f->fields[i] = gv_string(without_padding(gv_bytes(f->fields[i])));
        named += f->fields[i].len > 0;
        for (uint32_t j = 0; j < i && f->fields[i].len > 0; j++)
            if (bytes_equal(gv_bytes(f->fields[i]), gv_bytes(f->fields[j])))
                return refuse(f, "names a column twice");
    }
    f->header_line = f->line;
    f->may_be_title = named <= 2 || named <= f->count / 2;
    f->header = gv_list(f->fields, f->count);
    return gv_nest(f->c, &f->header) && gv_copy(f->c, &f->pool, &f->header);
}

/* Refuses a column that the statement reads only in another case, which would give nulls. */
static bool check_case(struct csv *f, struct bytes column, const struct columns *read)
{
    const struct bytes *misspelt = NULL;
    if (!gctx_work(f->c, read->count)) return false;
    for (const struct bytes *name = read->at; name < read->at + read->count; name++) {
        if (bytes_equal(*name, column)) return true;
        if (!bytes_equal_nocase(*name, column)) continue;
        if (!gctx_work(f->c, f->header.len)) return false;
        uint32_t i = 0;
        while (i < f->header.len && !bytes_equal(*name, gv_bytes(f->header.items[i])))
            i++;
        if (i == f->header.len) misspelt = name;
    }
    return misspelt == NULL ||
           gctx_fail(f->c,
                     "ArgumentError: LOAD CSV: the statement reads the column '%.*s', but the "
                     "header has '%.*s': write both in the same case",
                     QUOTED(*misspelt), QUOTED(column));
}

static bool refuse_unnamed(struct csv *f, const char *what)
{
    return gctx_fail(f->c,
                     "ArgumentError: LOAD CSV: the record in line %llu %s the header in line %llu: "
                     "remove any title above the header, and name each column",
                     (unsigned long long)f->line, what, (unsigned long long)f->header_line);
}

/* The first column may always lack a name, as the row numbers of pandas and R do. */
static bool make_row(struct csv *f, struct gv_entry *entries, struct gvalue *out)
{
    uint32_t count = 0;
    for (uint32_t i = 0; f->header.type == GV_LIST && i < f->count; i++) {
        if (f->fields[i].type == GV_NULL) continue;
        if (i >= f->header.len) return refuse_unnamed(f, "has more fields than");
        if (i > 0 && f->may_be_title && f->header.items[i].len == 0 && f->fields[i].len > 0)
            return refuse_unnamed(f, "has a value in a column that is not named by");
        if (f->header.items[i].len > 0)
            entries[count++] = (struct gv_entry){gv_bytes(f->header.items[i]), f->fields[i]};
    }
    *out = f->header.type == GV_LIST ? gv_map(entries, count) : gv_list(f->fields, f->count);
    return gv_nest(f->c, out);
}

static bool emit_rows(struct run *r, const struct op *op, struct csv *f)
{
    struct gv_entry *entries = gpool_alloc(f->c, &f->pool, FIELDS_MAX * sizeof *entries);
    f->fields = gpool_alloc(f->c, &f->pool, FIELDS_MAX * sizeof *f->fields);
    f->chunk = gpool_alloc(f->c, &f->pool, CHUNK_BYTES);
    f->text = gpool_alloc(f->c, &f->pool, f->text_cap = 1024);
    if (f->c->failed || !skip_byte_order_mark(f)) return false;
    if (op->clause->csv.has_header && !read_header(f)) return false;
    const struct columns *read = op->clause->items.at[0].variable->columns;
    for (uint32_t i = 0; f->header.type == GV_LIST && read->count > 0 && i < f->header.len; i++)
        if (!check_case(f, gv_bytes(f->header.items[i]), read)) return false;
    while (read_record(f)) {
        if (f->header.type == GV_LIST && is_blank(f)) continue;
        struct run_mark mark = run_mark(r);
        struct gvalue *row = run_columns(r, op->clause);
        /* Copy the row into the scratch pool, because later operators may keep it and can keep only
         * values there (run.h). */
        if (!make_row(f, entries, row) || !gv_copy(f->c, &f->c->scratch, row) || !run_next(r, op))
            return false;
        run_rewind(r, mark);
    }
    return !f->c->failed;
}

static bool load_csv(struct run *r, const struct op *op)
{
    struct csv f = {.c = r->c, .fd = -1, .separator = op->clause->csv.separator};
    struct gvalue url;
    bool ok = eval(r, op->clause->items.at[0].expr, &url) &&
              open_url(&f, url, r->options->may_read_files) && emit_rows(r, op, &f);
    if (f.fd >= 0) (void)close(f.fd);
    pool_release(r->c, &f.pool);
    return ok;
}
const struct op_type op_load_csv = {"Load CSV", .run = load_csv};
