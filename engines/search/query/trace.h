/* engines/search/query/trace.h: the path of a vector search through the HNSW layers, in the reply
 * format of FT.TRACE and VSIM … TRACE. */
#ifndef MOON_SEARCH_QUERY_TRACE_H
#define MOON_SEARCH_QUERY_TRACE_H

#include "engines/search/vector/inspect.h"
#include "shard/resp/reply.h"

#define TRACE_EF_PRESET 64u
#define TRACE_EF_MAX 200u

/* Returns the name of a document. Its data is NULL if the document was deleted. */
typedef struct bytes trace_name(const void *ctx, uint32_t doc);
void trace_reply(struct reply *r, const struct vector_trace *t, trace_name *name_of,
                 const void *ctx);

#endif
