/* cluster/bus/frame.h: encodes and decodes the frames of the bus, and splits long messages into
 * fragments. It does no I/O; the control thread feeds it. cluster/bus/FORMAT.md
 * describes the format. */
#ifndef MOON_CLUSTER_BUS_FRAME_H
#define MOON_CLUSTER_BUS_FRAME_H

#include "cluster/bus/bus.h"

#define BUS_MAGIC 0x4d62u /* "bM" on the wire. */
/* The version of frames until the hello completes. It never changes. */
#define BUS_VERSION_HELLO 1u
#define BUS_FLAG_MORE 1u      /* Another fragment of this message follows. */
#define BUS_FLAG_CONTINUED 2u /* This is not the first fragment of its message. */

struct bus_head {
    uint8_t version, type;
    uint16_t flags, channel;
    uint32_t length; /* The length of the body. */
};
/* Appends one frame. The body must be at most BUS_BODY_BYTES_MAX. */
void bus_frame_put(struct buf *out, const struct bus_head *head, struct bytes body);
/* Appends the fragment of `message` that starts at *done, and advances *done. Returns true if it
 * was the last one. */
bool bus_fragment_put(struct buf *out, uint8_t version, uint16_t channel, uint8_t type,
                      struct bytes message, size_t *done);

/* The receiving side of a link. It buffers at most one incomplete frame, plus the fragments
 * received so far. */
struct bus_reader {
    struct buf held;        /* The start of an incomplete frame. */
    uint32_t body_max;      /* The size limit of a body; it is raised after the hello. */
    uint8_t version;        /* The version that frames must have. */
    uint64_t assembled;     /* Bytes held in `parts`. */
    struct buf parts[2];    /* The partly received messages of BUS_RAFT and BUS_META. */
    uint8_t parts_type[2];  /* The message types of `parts`; 0 if no message has begun. */
    uint64_t frames, bytes; /* Complete frames and bytes received so far. */
};
struct bus_reader_events {
    /* Delivers a complete message, borrowed for the call. Returning false stops the reading; the
     * callback may have freed the reader. */
    bool (*message)(void *ctx, uint16_t channel, uint8_t type, struct bytes body);
    /* Asks whether `more` bytes may be buffered for partly received messages. The caller keeps
     * the total over all links. */
    bool (*hold)(void *ctx, size_t more);
    /* Reports that a fragment on an unknown channel was ignored. */
    void (*ignored)(void *ctx);
    void *ctx;
};
void bus_reader_init(struct bus_reader *r);
void bus_reader_free(struct bus_reader *r);
/* Call after the hello. The reader then expects frames of `version` and allows their full
 * length. */
void bus_reader_grow(struct bus_reader *r, uint8_t version);
/* Consumes received bytes. Returns BUS_REFUSALS if there was no error, also when a callback
 * stopped the reading. Any other value means that the link must be closed, and *why_out gets a
 * static text. */
enum bus_refusal bus_reader_feed(struct bus_reader *r, struct bytes in,
                                 const struct bus_reader_events *events, const char **why_out);

#endif
