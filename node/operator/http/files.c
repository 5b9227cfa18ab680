/* node/operator/http/files.c: serves the console's files, which the script `embed` has put into the
 * binary, on the connection's thread. */
#include "node/operator/http/http_priv.h"

struct console_file { /* The script `embed` writes this layout. */
    const char *path; /* A NULL path ends the table. */
    struct bytes plain, gzip, brotli;
};
extern const struct console_file console_files[];

static const char *type_of(const char *path)
{
    static const char *const types[][2] = {
        {".html", "text/html; charset=utf-8"},
        {".js", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"},
        {".svg", "image/svg+xml"},
        {".png", "image/png"},
        {".woff2", "font/woff2"},
        {".json", HTTP_JSON},
    };
    const char *extension = strrchr(path, '.');
    for (size_t i = 0; i < COUNT_OF(types) && extension != NULL; i++)
        if (strcmp(extension, types[i][0]) == 0) return types[i][1];
    return HTTP_TEXT;
}

static const struct console_file *find_file(struct bytes path)
{
    for (const struct console_file *f = console_files; f->path != NULL; f++)
        if (bytes_equal(path, bytes_of(f->path))) return f;
    return NULL;
}

struct bytes http__embedded(const char *path)
{
    const struct console_file *file = find_file(bytes_of(path));
    return file != NULL ? file->plain : BYTES_LIT("");
}

void http__file(struct exchange *x)
{
    struct bytes path = http_request_path(&x->request);
    (void)fields_skip(&path, "/ui/");
    const struct console_file *file = find_file(path.len > 0 ? path : BYTES_LIT("index.html"));
    if (file == NULL) {
        (void)http__refuse(x, 404, "The console has no such file. It begins at /ui/.");
        return;
    }
    struct bytes content = file->plain;
    if (http_request_lists(&x->request, "Accept-Encoding", "br")) {
        content = file->brotli;
        buf_addf(&x->headers, "Content-Encoding: br\r\n");
    } else if (http_request_lists(&x->request, "Accept-Encoding", "gzip")) {
        content = file->gzip;
        buf_addf(&x->headers, "Content-Encoding: gzip\r\n");
    }
    x->cacheable = fields_skip(&path, "assets/");
    http__respond(x, 200, type_of(file->path), content);
}

/* A relative address also works behind a proxy that adds a prefix. */
void http__to_console(struct exchange *x)
{
    buf_addf(&x->headers, "Location: ui/\r\n");
    http__respond(x, 302, HTTP_TEXT, BYTES_LIT("The console is at /ui/\n"));
}
