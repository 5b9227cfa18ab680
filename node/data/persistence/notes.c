/* node/data/persistence/notes.c: reads and writes the `notes` file, which has one "name microseconds"
 * line per note. A missing or unreadable line means "never". Each change starts a short-lived
 * thread that rewrites the file. */
#include "node/data/persistence/notes.h"

#include <stdio.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/operator/config/config.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"
#include "shard/base/thread.h"
#include "shard/resp/fields.h"

#define PATH_BYTES 1100u
#define FLUSH_MS 5000u

static const char *const names[NOTES] = {"copied",      "backup",    "archived",   "unlogged",
                                         "proven",      "disproven", "gap",        "restoring",
                                         "copied-tick", "lead",      "lead-since", "doubt-from",
                                         "doubt-until", "promoted",  "demoted"};
static _Atomic int64_t notes[NOTES];
static _Atomic uint32_t saves_running;

void notes_load(const char *dir)
{
    char path[PATH_BYTES];
    struct buf text = {.tag = MEM_NODE};
    (void)snprintf(path, sizeof path, "%s/notes", dir);
    if (!text_file_read(path, BLOCK_BYTES, &text)) return;
    for (struct bytes rest = buf_bytes(&text); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), name = fields_cut(&line, ' ');
        int64_t us;
        for (uint32_t i = 0; i < NOTES; i++)
            if (bytes_is(name, names[i]) && num_parse_i64(line, &us)) notes[i] = us;
    }
    text_file_free(&text);
}

int64_t note_get(enum note which)
{
    return notes[which];
}

static void *save(void *unused)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    char path[PATH_BYTES];
    struct buf text = {.tag = MEM_NODE};
    (void)snprintf(path, sizeof path, "%s/notes", node.dir);
    (void)pthread_mutex_lock(&lock);
    for (uint32_t i = 0; i < NOTES; i++)
        buf_addf(&text, "%s %lld\n", names[i], (long long)notes[i]);
    if (!durable_replace(path, buf_bytes(&text), false))
        log_verbose("notes", "%s{path} cannot be written", path);
    (void)pthread_mutex_unlock(&lock);
    buf_free(&text);
    saves_running--;
    return unused;
}

void note_set(enum note which, int64_t us)
{
    if (atomic_exchange(&notes[which], us) == us) return;
    saves_running++;
    if (thread_start("notes", save, NULL, NULL) == 0) return;
    saves_running--;
    log_verbose("notes", "the notes are not written: their thread did not start");
}

void notes_flush(void)
{
    for (uint64_t begin_ms = clock_now_ms(); saves_running > 0; (void)usleep(1000)) {
        if (clock_now_ms() - begin_ms < FLUSH_MS) continue;
        log_warning("notes", "stopping without the last change of `notes`, because the disk does "
                             "not answer. Check the disk");
        return;
    }
}

bool note_unlogged(bool has_data)
{
    if (!config.appendonly && notes[NOTE_UNLOGGED] == 0)
        note_set(NOTE_UNLOGGED, clock_wall_us(&clock_real));
    if (config.appendonly && has_data) note_set(NOTE_UNLOGGED, 0);
    return notes[NOTE_UNLOGGED] != 0;
}
