/* shard/base/text_file.h: reads files that people edit: settings, users, passwords, keys and
 * certificates. Whatever editor and system saved the file, the caller gets UTF-8 without byte order
 * marks, in lines that end in a line feed. */
#ifndef MOON_BASE_TEXT_FILE_H
#define MOON_BASE_TEXT_FILE_H

#include "shard/base/buf.h"

/* Reads and decodes a file into the empty `out`. If it returns false, `out` is empty and errno says
 * why, which is EFBIG above bytes_max. */
MUST_CHECK bool text_file_read(const char *path, size_t bytes_max, struct buf *out);
MUST_CHECK bool text_file_read_fd(int fd, size_t bytes_max, struct buf *out);
/* Overwrites the text, which may be a secret, and frees it. */
void text_file_free(struct buf *text);
/* Decodes text like text_file_read(), for bytes that the caller has already read. */
void text_file_decode(struct buf *text);
bool text_file_is_utf16(struct bytes start);
/* Returns a hint for an error message, " (it holds …)", if the text has Unicode lookalikes of a
 * space, a quote or a dash, as pasted text often does. Otherwise returns "". */
const char *text_file_lookalike(struct bytes text);

#endif
