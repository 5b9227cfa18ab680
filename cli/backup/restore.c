/* moonctl restore: chooses the backup, shows the plan, and downloads and checks all of it before
 * the target is touched. If it deletes keys, it also checks that the data fits (room.h). Then temporary scratch nodes (stage.h) replay the parts, a few at a time,
 * and the data is written into the target (load.h). An existing key is kept, so after a failover or
 * a kill the data is simply sent again. */
#include <errno.h>
#include <stdlib.h>

#include "cli/backup/choice.h"
#include "cli/backup/doubts.h"
#include "cli/backup/load.h"
#include "cli/backup/owners.h"
#include "cli/backup/room.h"
#include "cli/backup/sealed.h"
#include "cli/backup/stage.h"
#include "cli/backup/target.h"
#include "cli/backup/whole.h"
#include "cli/copy/dead_letters.h"
#include "cli/copy/site.h"
#include "cli/moon.h"
#include "cli/output.h"
#include "shard/base/cpu.h"
#include "shard/base/scope.h"
#include "shard/base/time_text.h"
#include "shard/base/xxh3.h"

#define USAGE "moonctl restore URL… [OPTION…]"
#define NEXT_USAGE "`moonctl restore --help` shows the form."
#define JOBS_MAX 16u
/* The assumed upper bound on a scratch node's memory, per byte of WAL that it replays. */
#define MEMORY_PER_WAL_BYTE 4u
#define URLS_MAX 256u

static const char epilogue[] = "URL is one backup, or the folder or s3://bucket/prefix that holds "
                               "them: then the newest moment is taken,\n"
                               "or the one of --at. The target runs and is empty; it may be one "
                               "node or a cluster of any size.\n"
                               "Some keys or one workspace can be restored beside other data. This "
                               "machine needs disk for the backup and\n"
                               "memory for its largest group. Several URLs are the backups that "
                               "older versions made of each primary.\n"
                               "\nexamples:\n"
                               "  moonctl restore s3://acme/moon -h new-cluster\n"
                               "  moonctl restore /backup --at 2026-12-24T21:45:10Z --yes\n"
                               "  moonctl restore /backup --match 'cart:*' --merge --dry-run\n";

struct restore {
    struct peer node;
    const char *urls[URLS_MAX], *at, *prefix, *workspace, *work_dir;
    bool replaces, merges, approximates, data_only, skips_room, dry_run, checks, yes;
    size_t count; /* The number of URLs. */
    struct repository *repositories;
    struct choice choice;  /* The chosen backups in the first repository. */
    struct backup *backup; /* `backup` and at_us are copied from `choice`. */
    int64_t at_us;
    struct buf parts; /* Array of struct staged. */
    uint32_t jobs;
    uint64_t archive_bytes;
    struct restore_target target;
    struct store work;
    struct scope scope;
    char workspace_id[SCOPE_ID_TEXT + 1];
    struct selection selection;
    struct load load;
    uint64_t live; /* The number of existing keys in the target that conflict with the restore. */
    bool has_begun, resumes, drops_definitions;
    struct buf committed; /* The ids of the transactions across nodes that must be finished. */
};

static size_t parts_of(const struct restore *r)
{
    return r->backup->kind == BACKUP_WHOLE ? COUNT_IN(struct group_copy, &r->backup->manifest.parts)
                                           : r->count;
}

/* True if keys are chosen by their names, and so come without definitions and users. */
static bool takes_named_keys(const struct restore *r)
{
    return r->prefix != NULL || selection_is_some(&r->selection);
}

static bool takes_all(const struct restore *r)
{
    return !takes_named_keys(r) && r->workspace == NULL;
}

/* The keys of a workspace are counted only once the backup has told its id. */
static bool deletes_keys(const struct restore *r)
{
    return r->replaces && (r->live > 0 || r->workspace != NULL);
}

static bool checks_room(const struct restore *r)
{
    return (r->dry_run ? r->checks : deletes_keys(r)) && !r->skips_room;
}

/* Only the backup's keys show what is in conflict. */
static bool names_conflicts(const struct restore *r)
{
    return r->dry_run && (selection_is_some(&r->selection) || (r->merges && r->checks));
}

/* ---- Choosing the backup. */

static struct backup *newest_of(const struct repository *repository)
{
    return (struct backup *)(void *)(repository->backups.data + repository->backups.len) - 1;
}

static enum cli_exit open_all(struct restore *r)
{
    r->repositories = mem_zalloc(MEM_CONN, r->count * sizeof *r->repositories);
    for (size_t i = 0; i < r->count; i++) {
        struct repository *repository = &r->repositories[i];
        enum cli_exit code = repository_open(repository, "restore", r->urls[i]);
        if (code != CLI_OK) return code;
        if (r->count == 1) break;
        if (repository->backups.len == 0)
            return cli_fail(CLI_NOT_FOUND, NULL, "restore: there is no backup in %s", r->urls[i]);
        if (repository_newest(repository) != NULL || newest_of(repository)->kind == BACKUP_WHOLE)
            return cli_fail(CLI_USAGE, "Give only that URL.",
                            "restore: %s has a backup of a whole node or cluster, which cannot be "
                            "combined with others",
                            r->urls[i]);
        if (newest_of(repository)->kind == BACKUP_DAMAGED)
            return cli_fail(CLI_UNHEALTHY, "Name an earlier one.",
                            "restore: the newest backup in %s is damaged", r->urls[i]);
    }
    enum cli_exit code = choice_make(r->repositories, r->at_us, &r->choice);
    r->backup = r->choice.backup;
    r->at_us = r->choice.at_us;
    return code;
}

/* ---- Preparing the target. */

static bool always(void *ctx, uint32_t db, struct bytes key)
{
    (void)ctx, (void)db, (void)key;
    return true;
}

static uint64_t count_target(struct restore *r)
{
    return takes_all(r) ? sink_count_keys(r->load.sink)
                        : selection_scan(&r->selection, r->load.sink, r->load.prefix, NULL, NULL);
}

static enum cli_exit check_target(struct restore *r)
{
    struct sink *s = r->load.sink;
    struct bytes role = fields_text(
        SINK_CALL(s, s->lanes, 0, BYTES_LIT("INFO"), BYTES_LIT("replication"))->text, "role");
    if (bytes_is(role, "slave"))
        return cli_fail(CLI_REFUSED, "Restore into its primary.", "restore: %s is a replica",
                        s->entry.address);
    r->live = r->workspace != NULL && r->scope.len == 0 ? 0 : count_target(r);
    if (!sink_is_ok(s) || r->live == 0 || r->replaces || r->merges || r->resumes || r->load.is_dry)
        return peer_check(&s->entry);
    return cli_fail(
        CLI_REFUSED,
        "--replace deletes them first; --merge keeps them, and adds the keys that are missing.",
        "restore: the target has %s%s", keys_text(r->live).text,
        selection_is_some(&r->selection) ? " of those; --dry-run names the conflicts"
        : r->load.prefix.len > 0         ? " of that prefix or workspace"
                                         : "");
}

static void take_workspace(struct restore *r, struct bytes id)
{
    if (!scope_from_id(id, &r->scope) || r->scope.len == 0) return;
    r->load.prefix = scope_bytes(&r->scope);
    (void)scope_id(r->load.prefix, r->workspace_id);
}

static enum cli_exit find_workspace(struct restore *r, struct peer *scratch)
{
    const struct resp_value *all = PEER_CALL(scratch, "WS", "LIST");
    uint32_t found = 0;
    bool by_id = r->scope.len > 0;
    for (uint32_t i = 0; i < all->count; i++) {
        const struct resp_value *w = &all->items[i], *words = w->items;
        struct bytes id = w->type == RESP_MAP ? fields_get(w, "id")->text : words[0].text;
        struct bytes name = w->type == RESP_MAP ? fields_get(w, "name")->text : words[1].text;
        if (by_id ? !bytes_is(id, r->workspace_id) : !bytes_equal(name, bytes_of(r->workspace)))
            continue;
        take_workspace(r, id);
        found++;
    }
    if (found == 1) return check_target(r);
    return cli_fail(found == 0 ? CLI_NOT_FOUND : CLI_REFUSED, found == 0 ? NULL : "Give its id.",
                    "restore: at that moment the backup has %u workspaces \"%s\"", found,
                    r->workspace);
}

static bool note_database(void *other_out, uint32_t db, struct bytes key)
{
    (void)key;
    *(bool *)other_out |= db != 0;
    return false;
}

/* Counts the wanted keys on a scratch node. */
static uint64_t count_wanted(struct restore *r, struct peer *scratch, bool *other_databases_out)
{
    struct sink *part = sink_open(scratch);
    uint64_t count =
        selection_scan(&r->selection, part, r->load.prefix, note_database, other_databases_out);
    sink_close(part);
    return count;
}

/* Deletes the target's keys for --replace. Keys that are chosen by name are deleted only if the
 * backup has some of them. */
static void clear_target(struct restore *r, struct peer *scratch)
{
    if (!r->replaces || r->live == 0 || r->load.is_dry ||
        (takes_named_keys(r) && count_wanted(r, scratch, &(bool){false}) == 0))
        return;
    (void)selection_scan(&r->selection, r->load.sink, r->load.prefix, always, NULL);
    room_await(&r->load);
    if (sink_is_ok(r->load.sink)) r->live = 0;
}

/* Runs the last checks, once the first part is replayed. After this the target is changed. */
static enum cli_exit begin(struct restore *r, struct peer *scratch)
{
    struct sink *s = r->load.sink;
    uint64_t databases[4];
    databases_of(PEER_CALL(scratch, "INFO", "keyspace")->text, databases);
    enum cli_exit code = r->workspace != NULL ? find_workspace(r, scratch) : check_target(r);
    if (code != CLI_OK) return code;
    bool other_databases =
        !s->has_databases && (databases[0] >> 1 | databases[1] | databases[2] | databases[3]) != 0;
    if (other_databases && !takes_all(r)) {
        other_databases = false;
        (void)count_wanted(r, scratch, &other_databases);
    }
    if (other_databases)
        return cli_fail(
            CLI_REFUSED, "Run `moonctl cluster upgrade finish`, or restore into a single node.",
            "restore: the backup has keys outside database 0, the only one of this cluster");
    /* What an interrupted restore has written is no conflict. */
    if (r->live > 0 && !r->resumes && (r->merges || selection_is_some(&r->selection)))
        selection_note_target(&r->selection, s, r->load.prefix);
    r->has_begun = true;
    if (!r->load.is_dry) restore_target_mark(&r->target);
    load_begin(&r->load);
    return peer_check(&s->entry);
}

/* ---- Showing the plan. */

static void show_plan(struct restore *r)
{
    const struct backup *b = r->backup;
    const struct sink *s = r->load.sink;
    FILE *to = output_format == OUTPUT_TABLE ? stdout : stderr;
    int64_t us = r->at_us == AT_THE_END ? b->archived_us : r->at_us != 0 ? r->at_us : b->until_us;
    fprintf(to, "from   %s/%s: %zu part%s, %.1f MB", r->repositories->store.root, b->name,
            parts_of(r), parts_of(r) == 1 ? "" : "s", (double)b->bytes / 1e6);
    if (b->kind == BACKUP_WHOLE) fprintf(to, ", %s", keys_text(manifest_keys(&b->manifest)).text);
    fprintf(to, "%s\n",
            r->at_us > b->until_us && b->kind == BACKUP_WHOLE ? ", and its archive" : "");
    for (size_t i = 1; i < r->count; i++)
        fprintf(to, "and    %s/%s\n", r->repositories[i].store.root,
                newest_of(&r->repositories[i])->name);
    if (b->kind == BACKUP_DIRECTORY)
        fprintf(
            to,
            "       A data directory holds one node: of a cluster, give that of each primary.\n");
    if (r->count > 1)
        fprintf(to, "       Transactions across nodes are whole only if all were made in one pause "
                    "of the writes.\n");
    if (b->manifest.is_partial)
        fprintf(to, "       It is PARTIAL: a primary was down, so it lacks its slots or perhaps "
                    "its last writes.\n");
    if (store_has(&r->repositories->store, b->name, DISPROVEN_FILE) == CLI_OK)
        fprintf(to, "       Its trial restore has FAILED, so it may differ from its source.\n");
    fprintf(to, "as of  %s\n", us != 0 ? time_text_of(us).text : "its end");
    if (r->at_us == AT_THE_END && backup_ends_unevenly(b))
        fprintf(to, "       Some slots were archived further, and get their later writes too. "
                    "Pass that time to --at for one moment.\n");
    if (r->at_us == AT_THE_END && backup_ends_unevenly(b) && doubts_are_at_end(r->repositories, b))
        fprintf(
            to,
            "       WARNING: moonctl 0.2.0 wrote this archive, so keys that were moving key by key "
            "may be missing. With --at they are not.\n");
    fprintf(to, "into   %s, %s %zu primar%s\n", s->entry.address,
            s->members.cluster ? "a cluster of" : "alone:", s->count, s->count == 1 ? "y" : "ies");
    if (selection_is_some(&r->selection))
        fprintf(to, "only   the keys %s %s\n", r->selection.pattern != NULL ? "that match" : "in",
                r->selection.pattern != NULL ? r->selection.pattern : r->selection.list_file);
    else if (!takes_all(r))
        fprintf(to, "only   the %s %s\n", r->prefix != NULL ? "keys that begin with" : "workspace",
                r->prefix != NULL ? r->prefix : r->workspace);
    else
        fprintf(to, "with   functions, indexes, workspaces and history%s\n",
                r->data_only ? ""
                : r->merges  ? "; users; each only if the target lacks it"
                : b->manifest.settings.len > 0
                    ? "; users that the target lacks; settings of the cluster"
                    : "; users that the target lacks");
    if (r->replaces && takes_all(r))
        fprintf(to, "       They replace the indexes and functions of the target.\n");
    if (r->resumes && !r->replaces)
        fprintf(to, "       This restore was begun before, and goes on.\n");
    if (r->live > 0)
        fprintf(to, "%s %s of the target\n",
                r->replaces               ? "DELETES"
                : r->merges || r->resumes ? "keeps "
                                          : "meets ",
                keys_text(r->live).text);
    (void)fflush(to);
}

/* ---- Running the restore. */

struct work_path {
    char text[STORE_PATH_BYTES];
};
static struct work_path folder_of(const struct restore *r, size_t number)
{
    struct work_path p;
    snprintf(p.text, sizeof p.text, "%s/%zu", r->work.root, number);
    return p;
}

/* Downloads a backup that is a plain data directory. It does not record its earliest restorable
 * time; `moon` works that out. */
static enum cli_exit download_directory(struct restore *r, size_t i)
{
    const struct backup *b = i == 0 ? r->backup : newest_of(&r->repositories[i]);
    struct work_path folder = folder_of(r, i);
    char from[32];
    enum cli_exit code = stage_part(&r->repositories[i], b, 0, &r->work, store_path("%zu", i).text);
    if (code != CLI_OK) return code;
    if (moon_ask((const char *const[]){"--log-repair", "no", "--check-log", folder.text, NULL},
                 from, sizeof from) == CLI_UNHEALTHY)
        return cli_fail(CLI_UNHEALTHY, "`moonctl backup verify` names the place.",
                        "restore: %s is damaged", r->urls[i]);
    if (r->at_us != 0 &&
        (moon_ask((const char *const[]){"--copy-log", folder.text, "", "0", "", "", NULL}, from,
                  sizeof from) != CLI_OK ||
         strtoll(from, NULL, 10) > r->at_us))
        return cli_fail(CLI_REFUSED, NULL, "restore: %s does not reach back to that moment",
                        r->urls[i]);
    buf_add(&r->parts,
            &(struct staged){.folder = i,
                             .backup = b,
                             .from_us = r->at_us != 0 ? strtoll(from, NULL, 10) : 0,
                             .until_us = r->at_us,
                             .bytes = b->bytes,
                             .slots = slot_set_all()},
            sizeof(struct staged));
    return CLI_OK;
}

static struct backup *archived_of(const struct restore *r)
{
    return *(struct backup **)(void *)r->choice.all.data;
}

/* Assigns each slot to a part of the chosen backups, and returns a slot that none has, or -1. That
 * can fail at the end of an archive, if slots have moved to a group that the archive lacks. */
static int32_t assign_slots(struct restore *r, struct buf *candidates)
{
    candidates->len = 0;
    EACH_IN (struct backup *const, b, &r->choice.all) {
        owners_add(candidates, &(*b)->manifest);
    }
    int32_t missing = owners_resolve(candidates, r->at_us != 0 ? r->at_us : AT_THE_END);
    if (missing >= 0 && r->at_us == AT_THE_END) {
        missing = owners_resolve(candidates, r->at_us = r->backup->archived_us);
        fprintf(stderr,
                "the ends of the groups do not fit together, so all are restored as of %s\n",
                time_text_of(r->at_us).text);
    }
    return r->at_us == 0 ? -1 : missing;
}

/* Downloads the chosen archive in place of `staged`, which may be NULL. */
static enum cli_exit restage(struct restore *r, const struct backup *staged)
{
    size_t count = staged != NULL ? COUNT_IN(struct group_copy, &staged->manifest.parts) : 0;
    for (size_t i = 0; i < count; i++)
        if (store_remove_all(&r->work, store_path("%zu", i).text, NULL, NULL) != CLI_OK)
            return store_fail(&r->work, CLI_FAILED, "restore");
    return stage_archive(r->repositories, archived_of(r), r->at_us, &r->work, 0);
}

/* Downloads the archive and assigns the slots. If the moment is in a gap of that archive, other
 * backups are tried. No archive can be staged twice, since that changes its backup's manifest. */
static enum cli_exit download_archive(struct restore *r, struct buf *candidates)
{
    for (const struct backup *staged = NULL;; r->backup = r->choice.backup) {
        enum cli_exit code = staged != archived_of(r) ? restage(r, staged) : CLI_OK;
        if (code != CLI_OK) return code;
        staged = archived_of(r);
        int32_t missing = assign_slots(r, candidates);
        if (missing < 0) return CLI_OK;
        if (!choice_pass_gap(r->repositories, &r->choice) ||
            (archived_of(r) != staged && archived_of(r)->lacks_moment))
            return cli_fail(CLI_REFUSED, NEXT_LIST, "restore: no backup reaches %s for slot %d",
                            time_text_of(r->at_us).text, missing);
    }
}

static enum cli_exit check_exact(struct restore *r, const struct group_copy *p,
                                 const struct staged *s)
{
    bool may_lack = false;
    enum cli_exit code =
        stage_may_lack(&r->work, store_path("%zu", s->folder).text, p, s->until_us, &may_lack);
    if (code != CLI_OK || !may_lack) return code;
    struct store_path why = store_path(
        "%u slots have that moment only from the async replica %s, and may lack the writes of the "
        "%d ms before it",
        slot_set_count(&s->slots), p->address, ASYNC_LAG_US / 1000);
    if (!r->approximates)
        return cli_fail(CLI_REFUSED,
                        "If the primary still has that moment, make another backup at once, with "
                        "--from-primaries. --approximate restores what had reached the replica.",
                        "restore: %s", why.text);
    fprintf(stderr, "%s\n", why.text);
    return CLI_OK;
}

static enum cli_exit download_part(struct restore *r, const struct backup *b, size_t index,
                                   const struct candidate *c, size_t folder)
{
    struct staged s = {.folder = folder,
                       .backup = b,
                       .part = c->part,
                       .from_us = c->part->from_us,
                       .slots = c->slots};
    if (r->at_us != 0)
        s.until_us = r->at_us == AT_THE_END ? c->part->until_us : part_stamp_of(c->part, r->at_us);
    EACH_IN (const struct segment, segment, &c->part->segments) {
        s.bytes += segment->bytes;
    }
    buf_add(&r->parts, &s, sizeof s);
    if (takes_all(r)) r->load.expected += c->part->keys;
    enum cli_exit code =
        stage_part(r->repositories, b, index, &r->work, store_path("%zu", folder).text);
    return code == CLI_OK && r->at != NULL ? check_exact(r, c->part, &s) : code;
}

static enum cli_exit download(struct restore *r)
{
    struct buf candidates = {.tag = MEM_CONN};
    enum cli_exit code = CLI_OK;
    size_t folder = 0;
    for (size_t i = 0; r->backup->kind != BACKUP_WHOLE && i < r->count && code == CLI_OK; i++)
        code = download_directory(r, i);
    if (r->backup->kind != BACKUP_WHOLE) return code;
    code = download_archive(r, &candidates);
    EACH_IN (const struct store_name, piece, &archived_of(r)->pieces) {
        r->archive_bytes += piece->bytes;
    }
    if (code == CLI_OK) doubts_report(&candidates, r->at_us);
    const struct candidate *all = (const void *)candidates.data;
    EACH_IN (struct backup *const, b, &r->choice.all) {
        for (size_t i = 0; i < COUNT_IN(struct group_copy, &(*b)->manifest.parts) && code == CLI_OK;
             i++, folder++) {
            /* Download at least one part, even without slots, because the definitions come from
             * it. */
            bool is_last_chance =
                r->parts.len == 0 && folder + 1 == COUNT_IN(struct candidate, &candidates);
            if (slot_set_count(&all[folder].slots) > 0 || is_last_chance)
                code = download_part(r, *b, i, &all[folder], folder);
        }
    }
    buf_free(&candidates);
    return code;
}

/* Returns how many parts from `first` on are replayed in parallel: one per CPU, as long as they
 * surely fit in memory. */
static size_t batch_size(const struct restore *r, size_t first)
{
    const struct staged *parts = (const struct staged *)(const void *)r->parts.data + first;
    size_t left = COUNT_IN(struct staged, &r->parts) - first, count = 1;
    cpu_set_t cpus;
    uint64_t room = r->jobs != 0 ? UINT64_MAX : stage_free_bytes() / MEMORY_PER_WAL_BYTE,
             bytes = parts[0].bytes + r->archive_bytes;
    uint32_t jobs = r->jobs != 0 ? r->jobs : cpu_usable(&cpus);
    while (count < left && count < jobs && count < JOBS_MAX && (bytes += parts[count].bytes) < room)
        count++;
    return count;
}

static enum cli_exit prepare_target(struct restore *r, struct scratch *scratches, size_t count)
{
    enum cli_exit code = r->has_begun ? CLI_OK : begin(r, &scratches[0].peer);
    if (code == CLI_OK && r->drops_definitions) load_drop_definitions(r->load.sink);
    r->drops_definitions &= code != CLI_OK || !sink_is_ok(r->load.sink);
    for (size_t i = 0; i < count && code == CLI_OK; i++)
        clear_target(r, &scratches[i].peer);
    return code;
}

static struct scratch scratch_nodes[JOBS_MAX]; /* Static because it is too large for the stack. */

static void stop_batch(size_t count)
{
    for (size_t i = 0; i < count; i++)
        scratch_stop(&scratch_nodes[i]);
}

/* Has a scratch node apply its prepared parts of the committed transactions. */
static enum cli_exit finish_transactions(struct restore *r, struct peer *scratch)
{
    PEER_SEND(scratch, BYTES_LIT("BACKUP.FINISH"), buf_bytes(&r->committed));
    (void)peer_expect(scratch, peer_read(scratch));
    return peer_check(scratch);
}

/* Starts a scratch node for each of `count` parts. After a failure none of them is left running. */
static enum cli_exit replay_batch(struct restore *r, size_t first, size_t count, bool is_scanned)
{
    const struct staged *staged = (const struct staged *)(const void *)r->parts.data + first;
    enum cli_exit code = CLI_OK;
    size_t started = 0;
    /* Finishing a transaction may change any key. */
    for (; started < count && code == CLI_OK; started++)
        code = scratch_start(&scratch_nodes[started], folder_of(r, staged[started].folder).text,
                             staged[started].until_us, is_scanned || staged[started].must_finish);
    for (size_t i = 0; i < count && code == CLI_OK; i++)
        code = scratch_await(&scratch_nodes[i], restore_target_renew, &r->target);
    for (size_t i = 0; i < count && code == CLI_OK; i++)
        if (staged[i].must_finish) code = finish_transactions(r, &scratch_nodes[i].peer);
    if (code != CLI_OK) cli_progress_end();
    if (code != CLI_OK) stop_batch(started);
    return code;
}

/* Replays `count` parts and writes them to the target. A failure of the target is stored in the
 * sink. */
static enum cli_exit load_batch(struct restore *r, size_t first, size_t count)
{
    static struct load_part parts[JOBS_MAX];
    const struct staged *staged = (const struct staged *)(const void *)r->parts.data + first;
    /* clear_target() scans the scratch node's keys. */
    bool is_scanned = (r->replaces && r->prefix != NULL) || selection_is_some(&r->selection);
    enum cli_exit code = replay_batch(r, first, count, is_scanned);
    if (code != CLI_OK) return code;
    for (size_t i = 0; i < count; i++)
        parts[i] = (struct load_part){.scratch = &scratch_nodes[i].peer, .slots = &staged[i].slots};
    code = prepare_target(r, scratch_nodes, count);
    if (code == CLI_OK && sink_is_ok(r->load.sink)) load_parts(&r->load, parts, count);
    cli_progress_end();
    for (size_t i = 0; i < count && code == CLI_OK && sink_is_ok(r->load.sink); i++)
        code = peer_check(&scratch_nodes[i].peer);
    stop_batch(count);
    return code;
}

static bool goes_on(struct restore *r)
{
    if (!restore_target_reopen(&r->target)) return false;
    r->load.sink = r->target.sink;
    r->load.repeats = true;
    return true;
}

static enum cli_exit load_keys(struct restore *r)
{
    for (size_t first = 0; first < COUNT_IN(struct staged, &r->parts);) {
        size_t count = batch_size(r, first);
        enum cli_exit code = load_batch(r, first, count);
        if (code != CLI_OK) return code;
        if (sink_is_ok(r->load.sink)) {
            first += count;
            if (first < COUNT_IN(struct staged, &r->parts)) r->target.failures = 0;
        } else if (!goes_on(r)) {
            return peer_check(&r->load.sink->entry);
        }
    }
    return CLI_OK;
}

static enum cli_exit weigh_batch(struct restore *r, struct room *room, size_t first, size_t count)
{
    const struct staged *staged = (const struct staged *)(const void *)r->parts.data + first;
    enum cli_exit code = replay_batch(r, first, count, true);
    if (code != CLI_OK) return code;
    if (first == 0 && r->workspace != NULL) code = find_workspace(r, &scratch_nodes[0].peer);
    if (first == 0 && code == CLI_OK && !r->replaces)
        selection_note_target(&r->selection, r->load.sink, r->load.prefix);
    for (size_t i = 0; i < count && code == CLI_OK; i++)
        code = room_weigh(room, &scratch_nodes[i].peer, &staged[i].slots);
    stop_batch(count);
    return code;
}

/* Refuses a restore that does not fit the target. This replays the backup one more time. */
static enum cli_exit check_room(struct restore *r)
{
    struct room room;
    enum cli_exit code = CLI_OK;
    for (room_open(&room, &r->load); !sink_is_ok(r->load.sink); room_open(&room, &r->load)) {
        room_close(&room);
        if (!goes_on(r)) return peer_check(&r->load.sink->entry);
    }
    for (size_t first = 0, count; first < COUNT_IN(struct staged, &r->parts) && code == CLI_OK;
         first += count) {
        count = batch_size(r, first);
        code = weigh_batch(r, &room, first, count);
    }
    r->selection.existing.len = 0; /* begin() decides what counts as a conflict. */
    while (code == CLI_OK && (code = room_check(&room)) == CLI_OK && !sink_is_ok(r->load.sink))
        if (!goes_on(r)) code = peer_check(&r->load.sink->entry);
    room_close(&room);
    return code;
}

static enum cli_exit unseal(struct restore *r)
{
    struct manifest *m = &r->backup->manifest;
    if (r->data_only ||
        (sealed_open(&m->users, moon_key_file) && sealed_open(&m->settings, moon_key_file)))
        return CLI_OK;
    return cli_fail(CLI_REFUSED, "Give the file with its key by --key-file.",
                    "restore: the backup is encrypted with another key");
}

struct outcome {
    uint64_t restored, found, may_lack;
    uint32_t users, settings;
    bool lacks_letters;
};

static bool rename_dead_letters(struct sink *s)
{
    struct buf said = {.tag = MEM_CONN};
    bool ok = dead_letters_rename(s, &said);
    fprintf(stderr, "%.*s", BYTES_ARG(buf_bytes(&said)));
    buf_free(&said);
    return ok;
}

/* Restores what follows the keys: definitions, history and users. A failure of the target is stored
 * in the sink. */
static void load_rest(struct restore *r, struct outcome *o)
{
    const struct manifest *m = &r->backup->manifest;
    struct load *l = &r->load;
    bool makes_rules = !l->kept_history && !r->merges;
    if (makes_rules) r->target.mark |= MARK_HAS_RULES;
    if (makes_rules) restore_target_mark(&r->target);
    load_finish(l);
    l->owns_rules = makes_rules;
    /* A repeated attempt finds the keys of the earlier one, which must not be counted as the
     * target's own. */
    if (l->repeats && (!r->merges || l->sink->kept > l->sent))
        l->sink->kept = r->merges ? l->sent : 0;
    o->restored = l->sent - l->sink->kept;
    o->found = count_target(r);
    o->may_lack = load_count_volatile(l);
    /* This follows the count, because the new names may lack the prefix. */
    o->lacks_letters = l->has_misnamed_letters && !rename_dead_letters(l->sink);
    if (!r->data_only && !takes_named_keys(r))
        o->users += load_users(l->sink, buf_bytes(&m->users),
                               r->workspace != NULL ? r->workspace_id : NULL);
    if (!r->data_only && !r->merges && takes_all(r))
        o->settings = load_settings(l->sink, buf_bytes(&m->settings));
}

/* Loads everything, and starts over if the target failed over in async mode or restarted, since
 * that may lose acknowledged keys. */
static enum cli_exit load_all(struct restore *r, struct outcome *o)
{
    for (;;) {
        uint32_t reopened = r->target.reopened;
        enum cli_exit code = load_keys(r);
        if (code != CLI_OK) return code;
        bool finds_none = selection_is_some(&r->selection) && r->load.sent == 0;
        r->has_begun = !r->load.is_dry && !finds_none && (!r->replaces || r->live == 0);
        if (r->load.is_dry && !finds_none) return CLI_OK;
        if (!r->has_begun)
            return cli_fail(CLI_NOT_FOUND, NULL, "restore: at that moment the backup has %s",
                            r->prefix != NULL ? "no key with that prefix" : "none of those keys");
        bool may_lack =
            reopened != r->target.reopened &&
            (r->merges || count_target(r) + load_count_volatile(&r->load) < r->load.sent);
        if (!may_lack) load_rest(r, o);
        if (!may_lack && sink_is_ok(r->load.sink)) return CLI_OK;
        if (!sink_is_ok(r->load.sink) && !goes_on(r)) return peer_check(&r->load.sink->entry);
        r->load.sink->kept = 0;
        r->selection.existing.len = 0; /* The conflicts were named. */
        load_start_over(&r->load);
    }
}

static enum cli_exit report(const struct load *l, const struct outcome *o)
{
    if (l->kept_history)
        fprintf(
            stderr,
            "the target has retention rules for these keys, so it keeps its own history of them\n");
    if (l->merges && l->sink->kept > 0)
        fprintf(stderr,
                "WARNING: the target had %s of the backup already, and keeps them as they are. One "
                "that was written anew after a flush lacks its earlier contents. --merge --check "
                "names them\n",
                keys_text(l->sink->kept).text);
    output_begin("restore");
    output_fact("keys_in_backup", AS_NUMBER(l->sent));
    output_fact("keys_restored", AS_NUMBER(o->restored));
    output_fact("keys_kept", AS_NUMBER(l->sink->kept));
    output_fact("keys_in_target", AS_NUMBER(o->found));
    output_fact("history_entries", AS_NUMBER(l->entries));
    output_fact("definitions", AS_NUMBER(l->definitions));
    output_fact("users", AS_NUMBER(o->users));
    output_fact("settings", AS_NUMBER(o->settings));
    output_end();
    if (o->found + o->may_lack >= o->restored) return CLI_OK;
    return cli_fail(CLI_UNHEALTHY, "Does it evict keys (maxmemory), or has it had a failover?",
                    "restore: the target lacks at least %llu of the restored keys",
                    (unsigned long long)(o->restored - o->found - o->may_lack));
}

static void report_dry_run(const struct restore *r)
{
    if (r->load.is_dry) {
        output_begin("restore.dry-run");
        output_fact("keys_in_backup", AS_NUMBER(r->load.sent));
        output_fact("keys_in_conflict", AS_NUMBER(r->selection.conflicts));
        output_end();
    }
    fputs("Dry run: nothing was changed.\n", stderr);
}

static void report_state_of_target(const struct restore *r)
{
    if (!r->has_begun || r->load.is_dry)
        fputs("The target is unchanged.\n", stderr);
    else /* After a merge, --replace would delete the keys that the merge was to keep. */
        fprintf(stderr, "The target may hold a part of the data now. Run it again%s.\n",
                r->merges ? " with --merge" : ", and it goes on");
}

/* A complete backup ends in a pause, with no transaction under way. */
static bool may_halve_transactions(const struct restore *r)
{
    return COUNT_IN(struct staged, &r->parts) > 1 &&
           (r->at_us != 0 || r->backup->kind != BACKUP_WHOLE || r->backup->manifest.is_partial);
}

static int64_t end_of(const struct staged *s)
{
    return s->part != NULL && s->until_us != 0 ? part_time_of(s->part, s->until_us) : 0;
}

/* The definitions come from the first part, and must fit the newest keys. */
static void put_furthest_first(struct buf *parts)
{
    struct staged *first = (void *)parts->data;
    EACH_IN (struct staged, s, parts) {
        if (end_of(s) <= end_of(first)) continue;
        const struct staged earlier = *first;
        *first = *s;
        *s = earlier;
    }
}

static enum cli_exit work(struct restore *r)
{
    char spool[sizeof r->work.root + 16];
    struct outcome outcome = {.users = 0};
    enum cli_exit code = stage_open(&r->work, r->work_dir, "restore");
    if (code != CLI_OK) return code;
    snprintf(spool, sizeof spool, "%s/history", r->work.root);
    cli_catch_stop();
    r->load.spool = fopen(spool, "w+e");
    if (r->load.spool == NULL)
        code = cli_fail(CLI_FAILED, NULL, "restore: cannot create %s: %s", spool, strerror(errno));
    if (code == CLI_OK) code = download(r);
    /* Decrypt again: an archive piece may have brought a newer list of users. */
    if (code == CLI_OK) code = unseal(r);
    if (code == CLI_OK && may_halve_transactions(r))
        code = whole_cut(&r->work, &r->parts, r->approximates, &r->committed);
    if (code == CLI_OK) put_furthest_first(&r->parts);
    if (code == CLI_OK && checks_room(r)) code = check_room(r);
    if (code == CLI_OK && (!r->dry_run || r->load.is_dry)) code = load_all(r, &outcome);
    if (code == CLI_OK) selection_report(&r->selection, r->load.is_dry);
    if (code == CLI_OK && r->dry_run) report_dry_run(r);
    if (code == CLI_OK && !r->dry_run) code = report(&r->load, &outcome);
    if (r->target.marked_s != 0 && (code == CLI_OK || !r->has_begun))
        restore_target_unmark(&r->target);
    if (code != CLI_OK) report_state_of_target(r);
    if (code == CLI_OK && outcome.lacks_letters)
        code = cli_fail(CLI_UNHEALTHY, "Move the entries of the streams that are named above.",
                        "restore: all keys are restored, but a queue lacks its dead letters");
    if (r->load.spool != NULL) (void)fclose(r->load.spool);
    (void)store_remove_all(&r->work, "", NULL, NULL);
    return code;
}

static uint64_t mark_of(const struct restore *r)
{
    const struct selection *s = &r->selection;
    uint64_t some = s->pattern != NULL     ? xxh3(bytes_of(s->pattern))
                    : s->list_file != NULL ? xxh3(buf_bytes(&s->text))
                                           : 0;
    return some ^
           xxh3(bytes_of(store_path("%s %lld %zu %zu %s/%s", r->backup->name, (long long)r->at_us,
                                    r->at_us == AT_THE_END ? r->backup->pieces.len : 0, r->count,
                                    r->workspace != NULL ? r->workspace : "",
                                    r->prefix != NULL ? r->prefix : "")
                             .text));
}

static enum cli_exit run(struct restore *r)
{
    enum cli_exit code = selection_open(&r->selection);
    if (code == CLI_OK) code = open_all(r);
    if (code == CLI_OK) code = target_resolve(&r->node.target);
    if (code != CLI_OK) return code;
    r->resumes = restore_target_open(&r->target, &r->node, mark_of(r));
    r->drops_definitions = r->replaces && takes_all(r);
    r->load = (struct load){.sink = r->target.sink,
                            .selection = &r->selection,
                            .is_dry = names_conflicts(r),
                            .replaces = r->replaces,
                            .repeats = r->resumes,
                            .owns_rules = (r->target.mark & MARK_HAS_RULES) != 0,
                            .tick = restore_target_renew,
                            .tick_ctx = &r->target,
                            .prefix = bytes_of(r->prefix != NULL ? r->prefix : ""),
                            .of_workspace = r->workspace != NULL,
                            .merges = r->merges};
    if (r->workspace != NULL) take_workspace(r, bytes_of(r->workspace));
    const struct site site = site_of(&r->load.sink->entry);
    if (site.is_standby || site.is_closed)
        return cli_fail(CLI_REFUSED, "Restore into the site that is in charge.",
                        "restore: %s takes no writes: it is %s", r->load.sink->entry.address,
                        site.is_standby ? "a standby" : "closed by a cutover");
    code = check_target(r);
    if (code != CLI_OK) return code;
    struct manifest *m = &r->backup->manifest;
    if ((manifest_is_encrypted(m) || sealed_is(&m->users)) && moon_key_file == NULL) {
        struct bytes path =
            fields_get(PEER_TRY(&r->load.sink->entry, "CONFIG", "GET", "encryption-key-file"),
                       "encryption-key-file")
                ->text;
        moon_key_file = cli_keep(path);
        if (cli_read_file(moon_key_file) == NULL)
            return cli_fail(CLI_REFUSED, "Give the file with its key by --key-file.",
                            "restore: the backup is encrypted");
    }
    code = unseal(r);
    if (code != CLI_OK) return code;
    show_plan(r);
    if (r->dry_run && !r->load.is_dry && !checks_room(r)) return CLI_OK;
    bool asks = deletes_keys(r) && !r->dry_run && !r->yes;
    return !asks || cli_confirm("Delete those keys and restore?") ? work(r) : CLI_REFUSED;
}

static const char *fault_of(struct restore *r)
{
    while (r->count < URLS_MAX && r->urls[r->count] != NULL)
        r->count++;
    r->at_us = r->at != NULL ? time_text_parse(r->at) : 0;
    if (r->count == 0) return "the URL of a backup is missing";
    if (r->at != NULL && r->at_us <= 0)
        return "--at takes a time such as 2026-12-24T21:45:10Z or 2026-12-24T22:45:10.250+01:00";
    if (r->prefix != NULL && (r->workspace != NULL || r->prefix[0] == 0))
        return "give a prefix that is not empty, or a workspace";
    if ((r->prefix != NULL || r->workspace != NULL) + (r->selection.pattern != NULL) +
            (r->selection.list_file != NULL) >
        1)
        return "give only one of --match, --keys, --prefix and --workspace";
    if (r->checks && r->skips_room) return "--check and --no-size-check exclude each other";
    return r->replaces && r->merges ? "--replace and --merge exclude each other" : NULL;
}

enum cli_exit cli_restore(int argc, char **argv)
{
    static struct restore r; /* Static because it is too large for the stack. */
    r.node = PEER("restore");
    r.parts.tag = r.committed.tag = MEM_CONN;
    // clang-format off
    const struct args_option options[] = {
        {.name = "at", .kind = ARGS_TEXT, .target = &r.at, .value = "TIME", .help = "the moment, such as 2026-12-24T21:45:10Z"},
        {.name = "approximate", .kind = ARGS_FLAG, .target = &r.approximates, .help = "accept a moment that may lack its last 300 ms, or that halves a transaction"},
        {.name = "prefix", .kind = ARGS_TEXT, .target = &r.prefix, .help = "only keys that begin so"},
        {.name = "match", .kind = ARGS_TEXT, .target = &r.selection.pattern, .value = "PATTERN", .help = "only keys that match, as in SCAN"},
        {.name = "keys", .kind = ARGS_TEXT, .target = &r.selection.list_file, .value = "FILE", .help = "only these keys, one on each line"},
        {.name = "workspace", .kind = ARGS_TEXT, .target = &r.workspace, .value = "ID", .help = "only this workspace, by id or name"},
        {.name = "replace", .kind = ARGS_FLAG, .target = &r.replaces, .help = "first delete the target's keys, indexes and functions, or only the chosen keys"},
        {.name = "merge", .kind = ARGS_FLAG, .target = &r.merges, .help = "keep them, and add the keys that are missing"},
        {.name = "no-users", .kind = ARGS_FLAG, .target = &r.data_only, .help = "restore no users and no settings"},
        {.name = "check", .kind = ARGS_FLAG, .target = &r.checks, .help = "a dry run that also reads the backup, and checks that it fits the target"},
        {.name = "no-size-check", .kind = ARGS_FLAG, .target = &r.skips_room, .help = "with --replace, do not check that the data fits the target"},
        {.name = "key-file", .kind = ARGS_TEXT, .target = &moon_key_file, .value = "FILE", .help = "keys of an encrypted backup (those of the target)"},
        {.name = "work-dir", .kind = ARGS_TEXT, .target = &r.work_dir, .value = "DIR", .help = "where the backup is unpacked (TMPDIR)"},
        {.name = "jobs", .kind = ARGS_U32, .target = &r.jobs, .min = 1, .max = JOBS_MAX, .help = "groups that are restored side by side (by CPUs and free memory)"},
        CONSENT_OPTIONS(&r), S3_OPTIONS, PEER_OPTIONS(&r.node), OUTPUT_OPTIONS,
    };
    // clang-format on
    struct args args = ARGS(USAGE, options, epilogue);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, r.urls, URLS_MAX, &code)) return code;
    r.dry_run |= r.checks;
    const char *fault = fault_of(&r);
    if (fault != NULL) return cli_fail(CLI_USAGE, NEXT_USAGE, "restore: %s", fault);
    char *key_file = moon_key_file != NULL ? realpath(moon_key_file, NULL) : NULL;
    if (moon_key_file != NULL && key_file == NULL)
        return cli_fail(CLI_NOT_FOUND, NULL, "restore: cannot read %s: %s", moon_key_file,
                        strerror(errno));
    moon_key_file = key_file;
    code = run(&r);
    for (size_t i = 0; i < r.count; i++)
        repository_close(&r.repositories[i]);
    load_free(&r.load);
    selection_free(&r.selection);
    restore_target_close(&r.target);
    buf_free(&r.choice.all);
    buf_free(&r.parts);
    buf_free(&r.committed);
    return code;
}
