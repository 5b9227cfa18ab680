/* cli/backup/s3_xml.h: parses the XML documents of S3 with expat. These are pure functions. */
#ifndef MOON_CLI_BACKUP_S3_XML_H
#define MOON_CLI_BACKUP_S3_XML_H

#include "shard/base/buf.h"

struct s3_error {
    char code[64], message[256];
};
/* Returns true if the text is an error document. */
bool s3_read_error(struct bytes xml, struct s3_error *out);

/* Appends text as the content of an element. */
void s3_add_text(struct buf *xml, struct bytes text);
/* Returns true if the text is a whole result of DeleteObjects, and names no failure. */
bool s3_says_removed(struct bytes xml);

/* Reads one page of ListObjectsV2 for `prefix`, and appends a struct store_name for each file and folder. It replaces *token by that
 * of the next page, which is empty after the last. Returns NULL, or why the page cannot be trusted; then nothing has changed. */
const char *s3_read_page(struct bytes xml, struct bytes prefix, struct buf *names,
                         struct buf *token);

#endif
