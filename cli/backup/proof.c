#include "cli/backup/proof.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>

#include "cli/backup/chore.h"
#include "cli/backup/owners.h"
#include "cli/backup/stage.h"
#include "cli/copy/sink.h"
#include "cli/moon.h"

#define FIRST_S 60.0   /* The delay before the first trial restore after startup. */
#define RETRY_S 3600.0 /* A trial restore that could not be run is retried after this long. */
#define OVERDUE_S_MIN 3600.0

struct sample { /* The digest of one part, as its primary computes it. */
    size_t part;
    char base[BACKUP_NAME_BYTES];
    int64_t stamp_us; /* 0 until the node has begun. */
    bool is_done;
    uint64_t keys, sum, memory_bytes;
    struct buf large; /* Each struct large_value is followed by its key. */
};
struct large_value { /* The sum lacks this value's checksum, multiplied by the weight. */
    int64_t db, weight;
    size_t key_bytes;
};

static void forget_samples(struct proof *p)
{
    EACH_IN (struct sample, s, &p->samples) {
        buf_free(&s->large);
    }
    p->samples.len = 0;
}

static void put_off(struct proof *p, double seconds)
{
    p->due_s = cli_now_s() + (seconds < p->every_s ? seconds : p->every_s);
}

void proof_init(struct proof *p, double every_s, const char *work_dir)
{
    *p = (struct proof){.every_s = every_s, .work_dir = work_dir, .samples.tag = MEM_CONN};
    put_off(p, FIRST_S);
}

void proof_free(struct proof *p)
{
    forget_samples(p);
    buf_free(&p->samples);
}

/* ---- Sampling the source */

/* Starts or polls a node's digest. Returns the node's error reply unless it is TRYAGAIN, and
 * otherwise NULL. */
static const struct resp_value *advance(struct peer *node, struct sample *s, const char *how)
{
    char stamp[24];
    snprintf(stamp, sizeof stamp, "%lld", (long long)s->stamp_us);
    const struct resp_value *reply = s->stamp_us == 0
                                         ? PEER_TRY(node, "BACKUP.DIGEST", "START", how)
                                         : PEER_TRY(node, "BACKUP.DIGEST", "GET", stamp);
    struct bytes error = reply->text;
    if (reply->type == RESP_ERROR) return fields_skip(&error, "TRYAGAIN") ? NULL : reply;
    if (reply->type == RESP_INTEGER) s->stamp_us = reply->integer;
    if (reply->type != RESP_ARRAY || reply->count < 2) return NULL;
    s->is_done = true;
    s->keys = (uint64_t)reply->items[0].integer;
    s->sum = (uint64_t)reply->items[1].integer;
    for (const struct resp_value *k = reply->items + 2; k + 3 <= reply->items + reply->count;
         k += 3) {
        buf_add(&s->large, &(struct large_value){k[0].integer, k[2].integer, k[1].text.len},
                sizeof(struct large_value));
        buf_add_bytes(&s->large, k[1].text);
    }
    return NULL;
}

/* A backup whose trial restore cannot run is as unproven as one whose trial fails, so both raise
 * the alert. */
static void report_untried(struct proof *p, struct sources *sources)
{
    fprintf(stderr, "THE BACKUP IS UNPROVEN: its trial restore could not be made\n");
    sources_note_event(sources, "DISPROVEN");
    p->owed_s = 0;
}

/* True if a trial restore is due. The node remembers the last one, so restarting `backup run` does
 * not reset the schedule. */
static bool is_due(struct proof *p, struct peer *node)
{
    if (p->every_s <= 0 || p->child != 0 || cli_now_s() < p->due_s) return false;
    if (p->has_asked) return true;
    p->has_asked = true;
    double age_s =
        fields_number(PEER_TRY(node, "INFO", "persistence")->text, "backup_proven_age_seconds");
    put_off(p, age_s < 0 ? 0 : p->every_s - age_s);
    return cli_now_s() >= p->due_s;
}

static struct member *primary_of(struct sources *sources, const struct group_copy *part)
{
    if (part->is_closed || part->replaced_us != 0) return NULL;
    EACH_MEMBER (m, &sources->members) {
        if (m->slots > 0 && m->primary_id[0] == 0 && strcmp(m->id, part->node) == 0) return m;
    }
    return NULL;
}

static void begin_samples(struct proof *p, struct sources *sources, const struct archive *a)
{
    snprintf(p->backup, sizeof p->backup, "%s", a->name);
    if (p->owed_s == 0) p->owed_s = cli_now_s();
    p->parts = COUNT_IN(struct group_copy, &a->tips.parts);
    for (size_t i = 0; i < p->parts; i++) {
        struct member *m = primary_of(sources, manifest_part(&a->tips, i));
        if (m == NULL) continue;
        struct bytes info = PEER_TRY(member_peer(m), "INFO", "memory")->text;
        struct sample s = {.part = i,
                           .memory_bytes = (uint64_t)fields_number(info, "used_memory"),
                           .large.tag = MEM_CONN};
        memcpy(s.base, manifest_part(&a->tips, i)->base, sizeof s.base);
        buf_add(&p->samples, &s, sizeof s);
    }
}

/* True for an error that ends by itself. If it lasts, the trial is reported once it is overdue. */
static bool is_passing(struct bytes error)
{
    struct bytes code = fields_cut(&error, ' ');
    return bytes_is(code, "LOADING") || bytes_is(code, "BUSY") || bytes_is(code, "MASTERDOWN");
}

/* Returns false if the sample must be taken anew. */
static bool follow_sample(struct proof *p, struct sources *sources, struct member *m,
                          struct sample *s)
{
    const struct resp_value *error = advance(member_peer(m), s, NULL);
    if (error == NULL) return true;
    fprintf(stderr, "trial restore: %s gives no digest: %.*s\n", m->address,
            BYTES_ARG(error->text));
    bool is_refused = s->stamp_us == 0 && !is_passing(error->text);
    put_off(p, is_refused ? RETRY_S : FIRST_S);
    if (is_refused) report_untried(p, sources);
    return false;
}

bool proof_sample(struct proof *p, struct sources *sources, const struct archive *a)
{
    bool are_done = true, are_valid = strcmp(p->backup, a->name) == 0 &&
                                      p->parts == COUNT_IN(struct group_copy, &a->tips.parts);
    if (!is_due(p, sources->node)) return false;
    if (!are_valid) forget_samples(p);
    if (p->samples.len == 0) begin_samples(p, sources, a);
    are_valid = p->samples.len > 0;
    EACH_IN (struct sample, s, &p->samples) {
        struct member *m = primary_of(sources, manifest_part(&a->tips, s->part));
        are_valid = are_valid && (s->is_done || (m != NULL && follow_sample(p, sources, m, s)));
        are_done &= s->is_done;
    }
    if (!are_valid) forget_samples(p);
    return are_valid && are_done;
}

/* ---- The child process of a trial restore. */

/* Takes the values that were too large for the source out of the scratch node's sum. */
static uint64_t sum_without_large(struct peer *scratch, uint64_t sum, const struct buf *large)
{
    struct large_value v;
    (void)PEER_CALL(scratch, "CLIENT", "IMPORT-SOURCE", "ON"); /* This shows expired keys, too. */
    for (size_t at = 0; at < large->len && scratch->failure == CLI_OK;
         at += sizeof v + v.key_bytes) {
        memcpy(&v, large->data + at, sizeof v);
        peer_forget(scratch);
        PEER_SEND(scratch, BYTES_LIT("SELECT"), NUMBER(v.db));
        PEER_SEND(scratch, BYTES_LIT("SITE"), BYTES_LIT("DIGEST"),
                  bytes_view(large->data + at + sizeof v, v.key_bytes));
        (void)peer_expect(scratch, peer_read(scratch));
        sum -= (uint64_t)v.weight * (uint64_t)peer_expect(scratch, peer_read(scratch))->integer;
    }
    return sum;
}

static enum cli_exit compare(struct peer *scratch, const struct sample *s)
{
    struct sample restored = {.large.tag = MEM_CONN};
    for (; !restored.is_done && scratch->failure == CLI_OK; cli_sleep(0.005)) {
        if (cli_interrupted) return CLI_FAILED;
        peer_forget(scratch);
        const struct resp_value *error = advance(scratch, &restored, "WHOLE");
        if (error != NULL) (void)peer_expect(scratch, error);
    }
    uint64_t sum = sum_without_large(scratch, restored.sum, &s->large);
    if (scratch->failure != CLI_OK) return peer_check(scratch);
    if (restored.keys != s->keys)
        return cli_fail(CLI_UNHEALTHY, NULL,
                        "trial restore: part %zu has %s, and its node had %llu", s->part,
                        keys_text(restored.keys).text, (unsigned long long)s->keys);
    return sum == s->sum
               ? CLI_OK
               : cli_fail(CLI_UNHEALTHY, NULL,
                          "trial restore: the data of part %zu differs from its node's", s->part);
}

static enum cli_exit prove_part(struct repository *r, const struct backup *b, struct store *work,
                                const struct sample *s)
{
    char folder[STORE_PATH_BYTES];
    struct scratch scratch;
    size_t part = s->base[0] != 0 ? manifest_find_base(&b->manifest, s->base) : s->part;
    if (part >= COUNT_IN(struct group_copy, &b->manifest.parts))
        return cli_fail(CLI_UNHEALTHY, NULL, "trial restore: the archive lacks part %zu", s->part);
    enum cli_exit code = stage_part(r, b, part, work, store_path("%zu", part).text);
    if (code != CLI_OK) return code;
    snprintf(folder, sizeof folder, "%s/%zu", work->root, part);
    code = scratch_start(&scratch, folder, s->stamp_us, true);
    if (code == CLI_OK) code = scratch_await(&scratch, NULL, NULL);
    if (code == CLI_OK) code = compare(&scratch.peer, s);
    scratch_stop(&scratch);
    (void)store_remove_all(work, store_path("%zu", part).text, NULL, NULL);
    return code;
}

/* Checks for enough free memory and disk. A trial restore must not exhaust a machine on which a
 * node may run. */
static enum cli_exit check_means(const struct proof *p, const struct backup *b,
                                 const struct store *work)
{
    struct statvfs disk;
    uint64_t bytes = b->bytes;
    EACH_IN (const struct store_name, piece, &b->pieces) {
        bytes += piece->bytes;
    }
    if (manifest_is_encrypted(&b->manifest) &&
        (moon_key_file == NULL || (moon_key_file = realpath(moon_key_file, NULL)) == NULL))
        return cli_fail(CLI_REFUSED,
                        "Give the file with its key by --key-file, or run with --prove-every 0.",
                        "trial restore: the backup is encrypted");
    if (statvfs(work->root, &disk) == 0 && bytes > (uint64_t)disk.f_bavail * disk.f_frsize / 2)
        return cli_fail(
            CLI_REFUSED, "--work-dir chooses another disk.",
            "trial restore: its %.0f MB would take more than half of the free space of %s",
            (double)bytes / 1e6, work->root);
    EACH_IN (const struct sample, s, &p->samples) {
        if (s->memory_bytes > stage_free_bytes() / 4 * 3)
            return cli_fail(CLI_REFUSED,
                            "Give this machine more memory, or run with --prove-every 0.",
                            "trial restore: part %zu needs %.0f MB of memory, which are not free",
                            s->part, (double)s->memory_bytes / 1e6);
    }
    return CLI_OK;
}

static enum cli_exit prove(const struct proof *p, const char *url)
{
    struct repository r;
    struct store work;
    char place[STORE_PATH_BYTES];
    snprintf(place, sizeof place, "%s/%s", url, p->backup);
    enum cli_exit code = repository_open(&r, "trial restore", place);
    struct backup *b = (void *)r.backups.data;
    if (code == CLI_OK && !r.named)
        code = cli_fail(CLI_NOT_FOUND, NULL, "trial restore: %s is gone", p->backup);
    if (code == CLI_OK) code = backup_list_archive(&r, b);
    if (code == CLI_OK) code = backup_count_bases(&r, b);
    if (code == CLI_OK) code = stage_open(&work, p->work_dir, r.verb);
    if (code != CLI_OK) return code;
    code = check_means(p, b, &work);
    if (code == CLI_OK) code = stage_archive(&r, b, AT_THE_END, &work, 0);
    EACH_IN (const struct sample, s, &p->samples) {
        if (code == CLI_OK) code = prove_part(&r, b, &work, s);
    }
    (void)store_remove_all(&work, "", NULL, NULL);
    return code;
}

struct trial {
    const struct proof *proof;
    const char *url;
};

static enum cli_exit run_trial(void *trial)
{
    const struct trial *t = trial;
    /* Make the OOM killer pick the trial's scratch node rather than a real node on this machine. */
    FILE *f = fopen("/proc/self/oom_score_adj", "we");
    if (f != NULL) (void)fputs("1000", f);
    if (f != NULL) (void)fclose(f);
    return prove(t->proof, t->url);
}

void proof_start(struct proof *p, const char *url)
{
    p->child = chore_start("the trial restore", run_trial, &(struct trial){p, url});
    forget_samples(p);
    put_off(p, FIRST_S);
}

bool proof_collect(struct proof *p, struct sources *sources, struct store *store)
{
    enum cli_exit code;
    double patience_s = p->every_s > OVERDUE_S_MIN ? p->every_s : OVERDUE_S_MIN;
    if (p->owed_s != 0 && cli_now_s() > p->owed_s + patience_s) report_untried(p, sources);
    if (!chore_has_ended(&p->child, &code)) return false;
    put_off(p, code == CLI_OK || (code == CLI_UNHEALTHY && p->has_failed) ? p->every_s : RETRY_S);
    p->has_failed = code == CLI_UNHEALTHY;
    if (code == CLI_OK) printf("proven: a trial restore of %s is equal to its source\n", p->backup);
    (void)fflush(stdout);
    if (code != CLI_OK && code != CLI_UNHEALTHY) {
        report_untried(p, sources);
        return false;
    }
    p->owed_s = 0;
    sources_note_event(sources, code == CLI_OK ? "PROVEN" : "DISPROVEN");
    if (code == CLI_OK) return false;
    fprintf(stderr, "THE TRIAL RESTORE OF %s HAS FAILED: a full backup follows\n", p->backup);
    enum cli_exit marked = store_put(store, store_path("%s/" DISPROVEN_FILE, p->backup).text,
                                     BYTES_LIT("A trial restore has failed.\n"));
    if (marked != CLI_OK) (void)store_fail(store, marked, "backup run");
    return true;
}

void proof_stop(struct proof *p)
{
    if (p->child == 0) return;
    chore_stop(&p->child);
    p->due_s = 0;
}
