/* This target gives its input to the two readers of bulk data for graphs: to LOAD CSV as a file,
 * and to GRAPH.BULK as a blob. The first byte chooses among their forms. Both run in the shortest
 * slices. They must succeed or leave an error, and the graph must be consistent afterwards. */
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "engines/graph/commands.h"
#include "engines/graph/plan/query.h"
#include "shard/base/assert.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum form { CSV_LISTS, CSV_MAPS, BULK_NODES, BULK_EDGES, FORMS };

struct input {
    enum form form;
    struct bytes bytes;
};

static char csv_path[sizeof graph_settings.import_folder + sizeof "/f.csv"];

static void remove_files(void)
{
    (void)unlink(csv_path);
    (void)rmdir(graph_settings.import_folder);
}

static void write_csv(struct bytes bytes)
{
    if (csv_path[0] == 0) {
        (void)snprintf(graph_settings.import_folder, sizeof graph_settings.import_folder,
                       "/tmp/moon-fuzz-XXXXXX");
        bool ready = mkdtemp(graph_settings.import_folder) != NULL && atexit(remove_files) == 0;
        assert(ready);
        (void)snprintf(csv_path, sizeof csv_path, "%s/f.csv", graph_settings.import_folder);
    }
    FILE *file = fopen(csv_path, "wbe");
    assert(file != NULL);
    bool written = fwrite(bytes.data, 1, bytes.len, file) == bytes.len && fclose(file) == 0;
    assert(written);
}

/* Hashing reads all of a value, so the sanitizer sees one that was freed too early. */
static bool read_row(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count)
{
    (void)arg;
    for (uint32_t i = 0; i < count; i++)
        (void)gv_hash(c, values[i]);
    return true;
}

static bool add_blob(void *arg, struct gctx *c)
{
    const struct input *in = arg;
    return graph__add_bulk_blob(c, in->bytes, in->form == BULK_EDGES);
}

/* Runs the statement, or adds the blob if there is one. */
static void run(struct gquery_cache *cache, struct graph *g, const char *text, struct input *blob)
{
    struct gquery_options options = {.memory_bytes_max = 8 << 20,
                                     .may_read_files = true,
                                     .row = read_row,
                                     .no_statement = blob != NULL,
                                     .finish = blob != NULL ? add_blob : NULL,
                                     .arg = blob};
    struct gquery *q = gquery_new(cache, bytes_of(text), &options);
    struct graph_txn *txn = gquery_context(q)->txn = graph_begin(g, true);
    enum gquery_state state = GQUERY_SUSPENDED;
    while (state < GQUERY_DONE)
        state = gquery_step(q, 1);
    assert(state == GQUERY_DONE || gquery_context(q)->error[0] != '\0');
    if (state == GQUERY_DONE) graph_commit(txn);
    gquery_free(q);
    graph_end(txn);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size == 0) return 0;
    struct input in = {(enum form)(data[0] % FORMS), bytes_view(data + 1, size - 1)};
    struct gquery_cache *cache = gquery_cache_new();
    struct graph *g = graph_new();
    if (in.form >= BULK_NODES) {
        run(cache, g, "CREATE (:A {name: 'a'}), (:A {name: 'b'})", NULL);
        run(cache, g, "", &in);
    } else {
        write_csv(in.bytes);
        run(cache, g,
            in.form == CSV_LISTS
                ? "LOAD CSV FROM 'file://f.csv' AS row RETURN collect(row)"
                : "LOAD CSV WITH HEADERS FROM 'file://f.csv' AS row CREATE (n) SET n = row",
            NULL);
    }
    assert(graph_check(g));
    while (!graph_release(g, UINT32_MAX)) {
    }
    gquery_cache_free(cache);
    return 0;
}
