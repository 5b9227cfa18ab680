/* Chooses the backups for a point in time. Time increases only within an era of the repository, so
 * each era is searched separately. If several eras contain the moment, the operator must choose. */
#include "cli/backup/choice.h"

#include <stdio.h>

#include "cli/backup/owners.h"
#include "shard/base/time_text.h"

/* At most this many backups before the wanted moment are searched for an archive. */
#define ARCHIVES_MAX 8u

enum fit {
    FITS_NOT,
    /* An archive ends before the wanted moment, but some groups' WALs may reach further, or a later
     * backup may reach back. */
    FITS_PERHAPS,
    /* A later backup's WAL reaches back to the wanted moment, judged by the clock at the time of
     * that backup. */
    FITS_BY_REACH,
    FITS_EXACTLY,
};
struct finding {
    enum fit fit;
    struct backup *archived, *later;
};

static bool may_give(const struct repository *r, const struct backup *b, uint64_t era)
{
    return b->kind == BACKUP_WHOLE && b->manifest.era == era &&
           (r->named || !b->manifest.is_partial);
}

static enum cli_exit search_era(struct repository *r, uint64_t era, int64_t at_us,
                                struct finding *out)
{
    struct backup *all = (void *)r->backups.data;
    uint32_t searched = 0;
    bool has_later = false;
    *out = (struct finding){.fit = FITS_NOT};
    for (struct backup *b = all + COUNT_IN(struct backup, &r->backups);
         b-- > all && searched < ARCHIVES_MAX;) {
        if (!may_give(r, b, era)) continue;
        has_later |= at_us <= b->until_us;
        if (at_us <= b->until_us && at_us >= manifest_from_us(&b->manifest)) out->later = b;
        if (at_us <= b->until_us) continue;
        enum cli_exit code = backup_list_archive(r, b);
        if (code != CLI_OK) return code;
        searched++;
        if (at_us <= b->archived_us && !b->lacks_moment) {
            *out = (struct finding){.fit = FITS_EXACTLY, .archived = b};
            return CLI_OK;
        }
        if (b->pieces.len > 0 && out->archived == NULL) out->archived = b;
    }
    if (out->later != NULL)
        out->fit = out->later->manifest.step_us != 0 && at_us >= out->later->manifest.step_us
                       ? FITS_EXACTLY
                       : FITS_BY_REACH;
    else if (has_later && out->archived != NULL)
        out->fit = FITS_PERHAPS;
    return CLI_OK;
}

static struct backup *lead_of(const struct finding *f)
{
    return f->later != NULL ? f->later : f->archived;
}

static enum cli_exit refuse_ambiguous(const struct repository *r, int64_t at_us,
                                      const struct buf *findings, enum fit fit)
{
    struct buf choices = {.tag = MEM_CONN};
    buf_addf(&choices,
             "Name the backup that you mean, with the same --at. The oldest comes first:");
    EACH_IN (const struct finding, f, findings) {
        if (f->fit == fit) buf_addf(&choices, "\n  %s/%s", r->store.root, lead_of(f)->name);
    }
    buf_add_byte(&choices, 0);
    enum cli_exit code = cli_fail(
        CLI_REFUSED, (const char *)choices.data,
        "restore: %s is ambiguous, because the clock was set back or another cluster took over",
        time_text_of(at_us).text);
    buf_free(&choices);
    return code;
}

static enum cli_exit refuse_before_step(const struct repository *r, const struct backup *b,
                                        int64_t at_us)
{
    const struct manifest *m = &b->manifest;
    return cli_fail(CLI_REFUSED,
                    store_path("Name the backup %s/%s: with this --at if you mean the clock as it "
                               "is now, or with --at %s if you mean what it showed then.",
                               r->store.root, b->name, time_text_of(at_us + m->step_by_us).text)
                        .text,
                    "restore: %s is ambiguous, because the clock was set by %.0f s at %s",
                    time_text_of(at_us).text, (double)m->step_by_us / 1e6,
                    time_text_of(m->step_us).text);
}

static enum cli_exit refuse_unreached(const struct repository *r, const struct backup *newest,
                                      int64_t at_us)
{
    int64_t next_us = INT64_MAX;
    EACH_IN (const struct backup, b, &r->backups) {
        if (!may_give(r, b, b->manifest.era)) continue;
        int64_t from_us = manifest_from_us(&b->manifest);
        if (from_us > at_us && from_us < next_us) next_us = from_us;
    }
    if (next_us == INT64_MAX)
        return cli_fail(CLI_REFUSED, NEXT_LIST,
                        "restore: no backup reaches %s; the newest moment is %s",
                        time_text_of(at_us).text, time_text_of(newest->archived_us).text);
    /* The text has whole milliseconds. Round up, so that it is not too early itself. */
    return cli_fail(CLI_REFUSED, NEXT_LIST,
                    "restore: no backup reaches %s; the earliest moment after it is %s",
                    time_text_of(at_us).text, time_text_of(next_us + 999).text);
}

static void take_finding(struct repository *r, const struct finding *f, struct choice *c)
{
    c->backup = lead_of(f);
    if (f->archived != NULL) buf_add(&c->all, &f->archived, sizeof(struct backup *));
    EACH_IN (struct backup, b, &r->backups) {
        bool is_wanted =
            f->archived == NULL || c->at_us > f->archived->archived_us || f->archived->lacks_moment;
        if (is_wanted && may_give(r, b, c->backup->manifest.era) && c->at_us <= b->until_us)
            buf_add(&c->all, &b, sizeof(struct backup *));
    }
}

static enum cli_exit find_moment(struct repository *r, const struct backup *newest,
                                 struct choice *c)
{
    struct buf findings = {.tag = MEM_CONN};
    struct finding best = {.fit = FITS_NOT}, f;
    enum cli_exit code = CLI_OK;
    uint64_t next_era = 0, equals = 0;
    EACH_IN (const struct backup, b, &r->backups) {
        if (code != CLI_OK || b->kind != BACKUP_WHOLE || b->manifest.era < next_era) continue;
        next_era = b->manifest.era + 1;
        code = search_era(r, b->manifest.era, c->at_us, &f);
        buf_add(&findings, &f, sizeof f);
        equals = f.fit > best.fit ? 1 : equals + (f.fit == best.fit);
        if (f.fit > best.fit) best = f;
    }
    if (code == CLI_OK && best.fit == FITS_NOT) code = refuse_unreached(r, newest, c->at_us);
    if (code == CLI_OK && equals > 1) code = refuse_ambiguous(r, c->at_us, &findings, best.fit);
    if (code == CLI_OK && !r->named && best.later != NULL && best.archived == NULL &&
        c->at_us < best.later->manifest.step_us)
        code = refuse_before_step(r, best.later, c->at_us);
    if (code == CLI_OK) take_finding(r, &best, c);
    buf_free(&findings);
    return code;
}

bool choice_pass_gap(struct repository *r, struct choice *c)
{
    struct backup *b = *(struct backup **)(void *)c->all.data;
    struct finding f;
    if (b->lacks_moment || c->at_us <= b->until_us || c->at_us > b->archived_us) return false;
    b->lacks_moment = true;
    if (search_era(r, b->manifest.era, c->at_us, &f) != CLI_OK || f.fit == FITS_NOT ||
        (f.later != NULL && c->at_us < f.later->manifest.step_us))
        return false;
    c->all.len = 0;
    take_finding(r, &f, c);
    return true;
}

enum cli_exit choice_find_furthest(struct repository *r, struct backup **newest)
{
    struct backup *all = (void *)r->backups.data, *b = *newest;
    enum cli_exit code = backup_list_archive(r, b);
    if (code != CLI_OK || b->kind != BACKUP_WHOLE) return code;
    while (b-- > all) {
        if (!may_give(r, b, (*newest)->manifest.era)) continue;
        code = backup_list_archive(r, b);
        if (b->pieces.len > 0 && b->archived_us > (*newest)->archived_us &&
            store_has(&r->store, b->name, DISPROVEN_FILE) == CLI_NOT_FOUND)
            *newest = b;
        break;
    }
    return code;
}

enum cli_exit choice_make(struct repository *r, int64_t at_us, struct choice *c)
{
    struct backup *all = (void *)r->backups.data;
    *c = (struct choice){.at_us = at_us, .all.tag = MEM_CONN};
    if (r->backups.len == 0) return repository_none(r);
    struct backup *newest = all + COUNT_IN(struct backup, &r->backups) - 1;
    while (backup_is_partial(r, newest) && !r->named) {
        if (newest-- == all)
            return cli_fail(CLI_NOT_FOUND, "Name one to restore what it has.",
                            "restore: all backups in %s are partial", r->store.root);
    }
    if (at_us != 0 && (newest->kind != BACKUP_DIRECTORY || repository_newest(r) != NULL))
        return find_moment(r, newest, c);
    if (newest->kind == BACKUP_DAMAGED)
        return cli_fail(CLI_UNHEALTHY, "Name an earlier one, or a moment.",
                        "restore: the newest backup, %s, is damaged", newest->name);
    if (at_us > newest->until_us && newest->until_us > 0)
        return cli_fail(CLI_REFUSED, NEXT_LIST, "restore: %s ends at %s", newest->name,
                        time_text_of(newest->until_us).text);
    enum cli_exit code = at_us != 0 || r->named ? CLI_OK : choice_find_furthest(r, &newest);
    c->backup = newest;
    buf_add(&c->all, &newest, sizeof(struct backup *));
    if (newest->pieces.len > 0) c->at_us = AT_THE_END;
    return code;
}
