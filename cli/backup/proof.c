#include "cli/backup/proof.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/statvfs.h>

#include <sys/wait.h>
#include <unistd.h>

#include "cli/backup/claims.h"
#include "cli/backup/stage.h"
#include "cli/copy/sink.h"
#include "cli/moon.h"
#include "cli/output.h"
#include "shard/base/num.h"

#define FIRST_S 60.0   /* A run that has just started waits so long. */
#define RETRY_S 3600.0 /* A proof that could not be made is tried again after so long. */
#define TRIES 5u

struct sample {
    size_t part;
    int64_t stamp_us;
    uint64_t keys, memory_bytes;
    struct buf digests; /* Each struct digest is followed by its key. */
};
struct digest {
    int64_t db, sum;
    size_t key_bytes;
};

static void forget_samples(struct proof *p)
{
    EACH_IN (struct sample, s, &p->samples) {
        buf_free(&s->digests);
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

/* ---- the source's side */

static bool have_same_ends(const struct resp_value *a, const struct resp_value *b)
{
    const struct resp_value *ours = fields_get(a, "ends"), *theirs = fields_get(b, "ends");
    bool same = ours->count > 0 && ours->count == theirs->count &&
                fields_get(a, "keys")->integer == fields_get(b, "keys")->integer;
    for (uint32_t i = 0; same && i < ours->count; i++)
        same = ours->items[i].integer == theirs->items[i].integer;
    return same;
}

/* The commands leave together, so writes wait only for a few milliseconds. Returns false if something was written all the same. */
static bool take_sample(struct peer *node, struct sample *s)
{
    const struct bytes state[] = {BYTES_LIT("BACKUP.STATE"), BYTES_LIT(SINCE_NOW)};
    peer_forget(node);
    s->memory_bytes =
        (uint64_t)fields_number(PEER_TRY(node, "INFO", "memory")->text, "used_memory");
    link_add(&node->link, state, 2);
    bool pauses = fields_get(peer_read(node), "paused")->integer ==
                  0; /* Somebody else's pause is not ended. */
    if (pauses)
        PEER_SEND(node, BYTES_LIT("CLIENT"), BYTES_LIT("PAUSE"), BYTES_LIT("1000"),
                  BYTES_LIT("WRITE"));
    link_add(&node->link, state, 2);
    PEER_SEND(node, BYTES_LIT("BACKUP.DIGEST"));
    link_add(&node->link, state, 2);
    if (pauses) PEER_SEND(node, BYTES_LIT("CLIENT"), BYTES_LIT("UNPAUSE"));
    if (pauses) (void)peer_read(node);
    const struct resp_value *before = peer_read(node), *keys = peer_read(node),
                            *after = peer_read(node);
    if (pauses) (void)peer_read(node);
    if (keys->count == 0 || !have_same_ends(before, after)) return false;
    s->stamp_us = keys->items[0].integer;
    s->keys = (uint64_t)fields_get(after, "keys")->integer;
    for (const struct resp_value *k = keys->items + 1; k + 3 <= keys->items + keys->count; k += 3) {
        buf_add(&s->digests, &(struct digest){k[0].integer, k[2].integer, k[1].text.len},
                sizeof(struct digest));
        buf_add_bytes(&s->digests, k[1].text);
    }
    return true;
}

/* A run that is started again and again keeps to the schedule of those before it. */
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

bool proof_sample(struct proof *p, struct sources *sources, const struct manifest *tips)
{
    if (!is_due(p, sources->node)) return false;
    forget_samples(p);
    put_off(p, FIRST_S);
    for (size_t i = 0; i < COUNT_IN(struct part, &tips->parts); i++)
        EACH_MEMBER (m, &sources->members) {
            if (m->slots == 0 || m->primary_id[0] != 0 ||
                strcmp(m->id, manifest_part(tips, i)->node) != 0)
                continue;
            struct sample s = {.part = i, .digests.tag = MEM_CONN};
            uint32_t tries = 0;
            while (tries < TRIES && !take_sample(member_peer(m), &s))
                tries++;
            if (tries == TRIES) {
                fprintf(stderr, "the trial restore is put off: %s gives no digest\n", m->address);
                return false;
            }
            buf_add(&p->samples, &s, sizeof s);
        }
    return p->samples.len > 0;
}

/* ---- The child process of a trial restore. */

static enum cli_exit compare(struct peer *scratch, const struct sample *s)
{
    uint64_t keys = (uint64_t)fields_keys(PEER_CALL(scratch, "INFO", "keyspace")->text);
    struct digest d;
    (void)PEER_CALL(scratch, "CLIENT", "IMPORT-SOURCE",
                    "ON"); /* Keys may have expired since the sample. */
    if (scratch->failure == CLI_OK && keys != s->keys)
        return cli_fail(CLI_UNHEALTHY, NULL,
                        "trial restore: part %zu has %s, and its node had %llu", s->part,
                        keys_text(keys).text, (unsigned long long)s->keys);
    for (size_t at = 0; at < s->digests.len && scratch->failure == CLI_OK;
         at += sizeof d + d.key_bytes) {
        memcpy(&d, s->digests.data + at, sizeof d);
        struct bytes key = bytes_view(s->digests.data + at + sizeof d, d.key_bytes);
        peer_forget(scratch);
        PEER_SEND(scratch, BYTES_LIT("SELECT"), NUMBER(d.db));
        PEER_SEND(scratch, BYTES_LIT("SITE"), BYTES_LIT("DIGEST"), key);
        (void)peer_expect(scratch, peer_read(scratch));
        if (peer_expect(scratch, peer_read(scratch))->integer != d.sum &&
            scratch->failure == CLI_OK)
            return cli_fail(CLI_UNHEALTHY, NULL,
                            "trial restore: the key %s differs from what its node had",
                            output_name(key).text);
    }
    return peer_check(scratch);
}

static enum cli_exit prove_part(struct repository *r, const struct backup *b, struct store *work,
                                const struct sample *s)
{
    char folder[STORE_PATH_BYTES];
    struct scratch scratch;

    enum cli_exit code = stage_part(r, b, s->part, work, store_path("%zu", s->part).text);
    if (code != CLI_OK) return code;
    snprintf(folder, sizeof folder, "%s/%zu", work->root, s->part);
    code = scratch_start(&scratch, folder, s->stamp_us, true);
    if (code == CLI_OK) code = scratch_await(&scratch, NULL, NULL);
    if (code == CLI_OK) code = compare(&scratch.peer, s);
    scratch_stop(&scratch);
    (void)store_remove_all(work, store_path("%zu", s->part).text, NULL, NULL);
    return code;
}

/* A trial must not take the last memory or disk of a machine on which a node may run. */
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

/* If memory runs out, the kernel is to end the scratch node and not a node beside it. */
static void give_way(void)
{
    FILE *f = fopen("/proc/self/oom_score_adj", "we");
    if (f != NULL) (void)fputs("1000", f);
    if (f != NULL) (void)fclose(f);

    (void)prctl(PR_SET_PDEATHSIG, SIGTERM);
}

void proof_start(struct proof *p, const char *url, const char *backup)
{
    snprintf(p->backup, sizeof p->backup, "%s", backup);
    (void)fflush(stdout);
    pid_t child = fork();
    if (child < 0) fprintf(stderr, "the trial restore cannot start: %s\n", strerror(errno));
    if (child > 0) p->child = child;
    if (child != 0) return;
    give_way();
    _exit((int)prove(p, url)); /* The connections are the parent's, so nothing is closed. */
}

bool proof_collect(struct proof *p, struct sources *sources, struct store *store)
{
    int status = 0;
    if (p->child == 0 || waitpid(p->child, &status, WNOHANG) == 0) return false;
    int code = WIFEXITED(status) ? WEXITSTATUS(status) : CLI_FAILED;
    p->child = 0;
    put_off(p, code == CLI_OK || (code == CLI_UNHEALTHY && p->has_failed) ? p->every_s : RETRY_S);
    p->has_failed = code == CLI_UNHEALTHY;
    if (code == CLI_OK) printf("proven: a trial restore of %s is equal to its source\n", p->backup);
    (void)fflush(stdout);
    if (code != CLI_OK && code != CLI_UNHEALTHY) return false;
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
    (void)kill(p->child, SIGTERM);
    while (waitpid(p->child, NULL, 0) < 0 && errno == EINTR) {
    }
    p->child = 0;
    p->due_s = 0;
}
