/* node/data/persistence/lives.c: keeps the ancestry of this node's WAL (see lives.h). */
#include "node/data/persistence/lives.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/core/worker.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"
#include "shard/base/text_file.h"
#include "shard/journal/ship.h"

#define FILE_NAME "ancestry"
#define PATH_BYTES 1100u
#define FILE_BYTES_MAX (64u * ANCESTRY_ERAS_MAX)
#define ERAS_TOLD 64u /* Replies name only so many eras. */

static struct ancestry lives; /* It does not change once has_begun is set. */
static atomic_bool has_begun;
static _Atomic int64_t newest_us[SHARDS_MAX];

static void load(uint64_t position)
{
    char path[PATH_BYTES];
    struct buf text = {.tag = MEM_NODE};
    (void)snprintf(path, sizeof path, "%s/" FILE_NAME, node.dir);
    if (text_file_read(path, FILE_BYTES_MAX, &text)) ancestry_parse(buf_bytes(&text), &lives);
    text_file_free(&text);
    if (position == 0) position = lives.position; /* See lives_save(). */
    /* A WAL that was cut or replaced may end before eras that the file names. */
    for (uint32_t i = 0; i < lives.count; i++)
        if (lives.eras[i].position > position) lives.eras[i].position = position;
    lives.position = position;
}

static bool save(struct buf *text)
{
    char path[PATH_BYTES];
    (void)snprintf(path, sizeof path, "%s/" FILE_NAME, node.dir);
    bool ok = durable_replace(path, buf_bytes(text), false);
    if (!ok) log_warning("ancestry", "%s{path} cannot be saved: %s{error}", path, strerror(errno));
    buf_free(text);
    return ok;
}

void lives_begin(int64_t recovered_us)
{
    struct buf text = {.tag = MEM_NODE};
    struct ancestry_mark start = {.position = 0};
    assert(!has_begun);
    load((uint64_t)recovered_us);
    rng_secret(&start.era, sizeof start.era);
    start.era |= 1;
    ancestry_advance(&lives, start);
    ancestry_format(&lives, ANCESTRY_ERAS_MAX, &text);
    has_begun = save(&text);
}

struct ancestry_mark lives_mark(int64_t stamp_us)
{
    return (struct ancestry_mark){has_begun ? ancestry_head(&lives).era : 0, (uint64_t)stamp_us};
}

static void describe(int64_t stamp_us, uint32_t eras_max, struct buf *out)
{
    struct ancestry now = lives;
    ancestry_advance(&now, lives_mark(stamp_us));
    for (uint32_t i = 0; i < node.shards && stamp_us == 0; i++)
        ancestry_advance(&now, lives_mark(newest_us[i]));
    ancestry_format(&now, eras_max, out);
}

void lives_describe(int64_t stamp_us, struct buf *out)
{
    if (has_begun) describe(stamp_us, ERAS_TOLD, out);
}

void lives_save(void)
{
    struct buf text = {.tag = MEM_NODE};
    if (!has_begun) return;
    describe(0, ANCESTRY_ERAS_MAX, &text);
    (void)save(&text);
}

bool lives_had_wal(void)
{
    return access(FILE_NAME, F_OK) == 0;
}

void lives_note_wal(void)
{
    if (!lives_had_wal()) (void)save(&(struct buf){.tag = MEM_NODE});
}

enum ancestry_answer lives_contained(struct ancestry_mark seen)
{
    return has_begun ? ancestry_contains(&lives, seen) : ANCESTRY_UNKNOWN;
}

static void cron(struct worker *w, int64_t wall_ms)
{
    (void)wall_ms;
    if (w->shard.journal != NULL) newest_us[w->index] = journal_newest_us(w->shard.journal);
}

static void note_checkpoint(struct worker *w, struct journal *checkpoint)
{
    (void)checkpoint;
    cron(w, 0);
}

const struct worker_module lives_module = {.cron = cron, .checkpoint = note_checkpoint};
