#include "shard/base/text_file.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#define READ_BYTES 4096u
/* The first buffer is large enough for a file of secrets, so that no reallocation leaves a copy of
 * them in memory. */
#define FIRST_BYTES 32768u

/* Detects big-endian UTF-16 by its byte order mark, or by a leading zero byte, which no other text
 * file contains. */
static bool is_big_endian(const uint8_t *t)
{
    return (t[0] == 0xfe && t[1] == 0xff) || (t[0] == 0 && t[1] != 0);
}

bool text_file_is_utf16(struct bytes start)
{
    const uint8_t *t = start.data;
    if (start.len < 2) return false;
    return is_big_endian(t) || (t[0] == 0xff && t[1] == 0xfe) || (t[0] != 0 && t[1] == 0);
}

static void add_utf8(struct buf *out, uint32_t ch)
{
    if (ch < 0x80) {
        buf_add_byte(out, (uint8_t)ch);
        return;
    }
    uint32_t more = ch < 0x800 ? 1 : ch < 0x10000 ? 2 : 3;
    buf_add_byte(out, (uint8_t)(0xff00 >> (more + 1) | ch >> 6 * more));
    while (more-- > 0)
        buf_add_byte(out, (uint8_t)(0x80 | (ch >> 6 * more & 0x3f)));
}

static uint32_t unit_at(struct bytes text, size_t at, bool big_endian)
{
    uint32_t first = text.data[at], second = text.data[at + 1];
    return big_endian ? first << 8 | second : second << 8 | first;
}

/* Converts UTF-16, which PowerShell's > and old versions of Notepad write, to UTF-8. */
static void from_utf16(struct buf *text, bool big_endian)
{
    struct buf out;
    struct bytes old = buf_bytes(text);
    buf_init(&out, text->tag);
    /* Growing later would leave copies of a secret in memory. */
    (void)buf_room(&out, old.len / 2 * 3);
    for (size_t at = 0; at < old.len; at += 2) {
        uint32_t ch = unit_at(old, at, big_endian);
        /* This is the first half of a surrogate pair. */
        if (ch >= 0xd800 && ch < 0xdc00 && at + 2 < old.len) {
            at += 2;
            ch = 0x10000 + ((ch & 0x3ff) << 10 | (unit_at(old, at, big_endian) & 0x3ff));
        }
        add_utf8(&out, ch);
    }
    text_file_free(text);
    *text = out;
}

/* A byte order mark is removed at the start of any line, because files may have been
 * concatenated. */
void text_file_decode(struct buf *text)
{
    static const uint8_t mark[] = {0xef, 0xbb, 0xbf};
    if (text->len % 2 == 0 && text_file_is_utf16(buf_bytes(text)))
        from_utf16(text, is_big_endian(text->data));
    uint8_t *data = text->data;
    size_t to = 0;
    for (size_t at = 0; at < text->len; at++) {
        bool starts_line = to == 0 || data[to - 1] == '\n';
        if (starts_line && text->len - at >= sizeof mark &&
            memcmp(data + at, mark, sizeof mark) == 0) {
            at += sizeof mark - 1;
        } else if (data[at] != '\r') {
            data[to++] = data[at];
        } else if (at + 1 == text->len || (data[at + 1] != '\n' && data[at + 1] != '\r')) {
            data[to++] = '\n'; /* Old Macs end lines with a carriage return. */
        }
    }
    text->len = to;
}

void text_file_free(struct buf *text)
{
    if (text->cap > 0) explicit_bzero(text->data, text->cap);
    buf_free(text);
}

bool text_file_read_fd(int fd, size_t bytes_max, struct buf *out)
{
    ssize_t n;
    do {
        n = read(fd, buf_room(out, out->len == 0 ? FIRST_BYTES : READ_BYTES), READ_BYTES);
        if (n > 0) out->len += (size_t)n;
    } while ((n > 0 && out->len <= bytes_max) || (n < 0 && errno == EINTR));
    if (n == 0) {
        text_file_decode(out);
        return true;
    }
    int error = n > 0 ? EFBIG : errno;
    text_file_free(out);
    errno = error;
    return false;
}

bool text_file_read(const char *path, size_t bytes_max, struct buf *out)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return false;
    bool ok = text_file_read_fd(fd, bytes_max, out);
    int error = errno;
    (void)close(fd);
    errno = error;
    return ok;
}

const char *text_file_lookalike(struct bytes text)
{
    static const char *const found[][2] = {
        {"\xc2\xa0", " (it holds a no-break space: type a plain one)"},
        {"\xe2\x80\xaf", " (it holds a no-break space: type a plain one)"},
        {"\xe2\x80\x9c", " (it holds a curly quote: type a plain one)"},
        {"\xe2\x80\x9d", " (it holds a curly quote: type a plain one)"},
        {"\xe2\x80\x9e", " (it holds a curly quote: type a plain one)"},
        {"\xe2\x80\x98", " (it holds a curly quote: type a plain one)"},
        {"\xe2\x80\x99", " (it holds a curly quote: type a plain one)"},
        {"\xe2\x80\x93", " (it holds a long dash: type plain ones)"},
        {"\xe2\x80\x94", " (it holds a long dash: type plain ones)"},
        {"\xe2\x88\x92", " (it holds a minus sign that is no plain one)"},
        {"\xe2\x80\x8b", " (it holds an invisible character)"},
        {"\xef\xbb\xbf", " (it holds an invisible character)"},
        {"\x1b", " (it holds colour codes of a terminal)"},
        {"\xef\xbc", " (it holds wide characters: type plain ones)"},
    };
    for (size_t i = 0; i < COUNT_OF(found) && text.len > 0; i++)
        if (memmem(text.data, text.len, found[i][0], strlen(found[i][0])) != NULL)
            return found[i][1];
    if (text.len > 0 && memchr(text.data, 0, text.len) != NULL)
        return " (it holds zero bytes: save the file as UTF-8)";
    return "";
}
