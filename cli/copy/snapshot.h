/* cli/copy/snapshot.h: the data of a Redis, Valkey or Moon, read as a replica reads it: PSYNC, then an RDB file from the socket.
 * Values stay encoded, so every type passes. Failures stick to the connection. One thread uses a snapshot. */
#ifndef MOON_CLI_COPY_SNAPSHOT_H
#define MOON_CLI_COPY_SNAPSHOT_H

#include "cli/peer.h"
#include "cli/tag_rules.h"
#include "shard/rdb/rdb.h"

#define SNAPSHOT_ID_BYTES 40u

struct stream_place {
    char id[SNAPSHOT_ID_BYTES + 1]; /* It is empty if there is none. */
    uint64_t offset;
    uint32_t db;
};
struct snapshot {
    struct peer *peer;
    struct stream_place place;
    bool is_full; /* If it is false, the stream continues at `place`, and there is no file. */
    /* After RDB_KEY, until the next call; the key, its database and expiry are in `file`. */
    struct rdb_file file;
    struct bytes value;
    uint8_t type;    /* The type, as in the file. */
    char module[10]; /* The name of its type if it is a module's value, or else empty. */

    struct rdb_in in;
    char mark[SNAPSHOT_ID_BYTES];
    bool follows, is_past_head;
    struct tag_rules
        tag_rules; /* They become the source's (cli/tag_rules.h) with the first data. */
    double spoke_s;
};
/* `from` NULL asks for the file alone. Otherwise the commands follow it, or follow `from` if the server still has that. */
MUST_CHECK bool snapshot_open(struct snapshot *s, struct peer *p, const struct stream_place *from);
MUST_CHECK enum rdb_what snapshot_next(struct snapshot *s);
/* Asks a Moon for a file with the keys of these slots alone. */
MUST_CHECK bool snapshot_open_slots(struct snapshot *s, struct peer *p, struct bytes bitmap);
void snapshot_close(struct snapshot *s);
/* Replaces *out by what RESTORE takes for the last value. */
void snapshot_payload(const struct snapshot *s, struct buf *out);
/* Tells the server, at most once a second, that its replica is still at work. */
void snapshot_keep_alive(struct snapshot *s);

/* A record of Moon's WAL that is no command: a definition, an entry of history, or an effect on a value of an engine. */
struct wal_record {
    uint8_t engine, db;
    uint32_t kind, slot; /* A slot of UINT16_MAX means all slots. */
    const struct bytes *args;
    uint32_t argc;
};
#define RECORD_FIELD "moon-engine" /* This names an RDB_ABOUT field that holds a record. */
/* The arguments point into `field`, and their list is in `args`. Returns false if it is
 * malformed. */
MUST_CHECK bool record_of_field(struct bytes field, struct buf *args, struct wal_record *out);
MUST_CHECK bool wal_record_of(struct bytes record, struct buf *args, struct wal_record *out);

#endif
