/* FT.DROPINDEX with DD in slices. These functions run on the connection's worker. */
#ifndef MOON_NODE_DISPATCH_DROP_H
#define MOON_NODE_DISPATCH_DROP_H

#include <stdbool.h>

struct conn;
struct request;
struct worker;

/* Returns true if a slice has run in the place of the request, or it has to wait. It is then parsed
 * again later. */
bool drop_in_slices(struct worker *w, struct conn *c, struct request *rq);
void drop_conn_closed(const struct conn *c);

#endif
