#include "shard/snapshot/dump.h"

#define PIECE_BYTES (16u << 10)

/* Writes what precedes a key's value. As in Redis, that includes its idle time or access frequency
 * if the eviction policy tracks it. */
static void save_head(const struct snap_dump *d, struct buf *out, int32_t *last_db, uint8_t db,
                      const struct record *r)
{
    struct rdb_use use = {.idle_s = -1, .frequency = -1};
    if (db_stamps.mode == DB_STAMP_LRU || db_stamps.mode == DB_STAMP_LRM)
        use.idle_s = (int64_t)(db_idle_ms(r, d->now_ms) / 1000);
    if (db_stamps.mode == DB_STAMP_LFU) use.frequency = db_frequency(r, d->now_ms);
    rdb_save_key(out, last_db, db, r, use);
}

static bool save_piece(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k)
{
    if (!k->at.rdb.begun)
        save_head(container_of(to, struct snap_dump, out), out, db, k->db, k->record);
    return rdb_save_piece(out, k->record, &k->at.rdb, PIECE_BYTES);
}

static void begin(struct snap_out *to, struct buf *out, const struct record *r, uint8_t db)
{
    int32_t none = -1;
    save_head(container_of(to, struct snap_dump, out), out, &none, db, r);
    rdb_save_elements_head(out, r);
}

void snap_dump_init(struct snap_dump *d, int64_t now_ms)
{
    *d = (struct snap_dump){
        .out = {.piece = save_piece, .begin = begin, .elements = rdb_save_elements},
        .now_ms = now_ms};
}
