/* cli/copy/snapshot.h: reads the data of a Redis, Valkey or Moon as a replica does: PSYNC, then an
 * RDB file from the socket. Values stay encoded, so every type is supported. Failures are stored in
 * the connection. One thread uses a snapshot. */
#ifndef MOON_CLI_COPY_SNAPSHOT_H
#define MOON_CLI_COPY_SNAPSHOT_H

#include "cli/peer.h"
#include "cli/tag_rules.h"
#include "shard/rdb/rdb.h"

#define SNAPSHOT_ID_BYTES 40u

struct stream_place {
    char id[SNAPSHOT_ID_BYTES + 1]; /* The replication id, or empty if there is none. */
    uint64_t offset;
    uint32_t db;
};
struct snapshot {
    struct peer *peer;
    struct stream_place place;
    /* False after a partial resync: the stream continues at `place`, and there is no RDB file. */
    bool is_full;
    /* After RDB_KEY, the next fields describe the key until the next call. Its name, database and
     * expiry are in `file`. */
    struct rdb_file file;
    struct bytes value;
    uint8_t type;    /* The value's RDB type. */
    char module[10]; /* The type's name for a module value, or else empty. */

    struct rdb_in in;
    char mark[SNAPSHOT_ID_BYTES];
    bool follows, is_past_head;
    struct tag_rules tag_rules; /* The source's. They are known before the first key. */
    double spoke_s;
};
/* If `from` is NULL, asks for only the RDB file. Otherwise the command stream follows the file, or
 * resumes at `from` without a file if the server still has that position. */
MUST_CHECK bool snapshot_open(struct snapshot *s, struct peer *p, const struct stream_place *from);
MUST_CHECK enum rdb_what snapshot_next(struct snapshot *s);
/* Asks a Moon node for an RDB file with only the keys of these slots, and with a note. */
MUST_CHECK bool snapshot_open_for_standby(struct snapshot *s, struct peer *p, struct bytes bitmap);
void snapshot_close(struct snapshot *s);
/* Replaces *out by the RESTORE payload of the current value. */
void snapshot_payload(const struct snapshot *s, struct buf *out);
/* Tells the server, at most once a second, that this replica is still alive. */
void snapshot_keep_alive(struct snapshot *s);

/* A record of Moon's WAL that is not a command: a definition, a history entry, or an effect on an
 * engine's value. */
struct wal_record {
    uint8_t engine, db;
    uint32_t kind, slot; /* A slot of UINT16_MAX means all slots. */
    const struct bytes *args;
    uint32_t argc;
};
/* The name of the RDB auxiliary field (RDB_ABOUT) that holds a WAL record. */
#define RECORD_FIELD "moon-engine"
/* Decodes a WAL record from an RDB field. Its arguments point into `field`, and their array is
 * stored in `args`. Returns false if it is malformed. */
MUST_CHECK bool record_of_field(struct bytes field, struct buf *args, struct wal_record *out);
MUST_CHECK bool wal_record_of(struct bytes record, struct buf *args, struct wal_record *out);

#endif
