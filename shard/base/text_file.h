/* shard/base/text_file.h: files that people write: settings, users, passwords, keys, certificates. Whatever editor and system
 * saved one, its reader gets UTF-8 without byte order marks, in lines that end in \n. */
#ifndef MOON_BASE_TEXT_FILE_H
#define MOON_BASE_TEXT_FILE_H

#include "shard/base/buf.h"

/* Reads and decodes a file into the empty `out`. If it returns false, `out` is empty and errno says
 * why, which is EFBIG above bytes_max. */
MUST_CHECK bool text_file_read(const char *path, size_t bytes_max, struct buf *out);
MUST_CHECK bool text_file_read_fd(int fd, size_t bytes_max, struct buf *out);
/* Overwrites the text, which may be a secret, and frees it. */
void text_file_free(struct buf *text);
/* Decodes bytes that were read in another way. */
void text_file_decode(struct buf *text);
bool text_file_is_utf16(struct bytes start);
/* For an error message: " (it holds …)" if the text has characters that only look like a space, a quote or a dash, as copied
 * text does. Else "". */
const char *text_file_lookalike(struct bytes text);

#endif
