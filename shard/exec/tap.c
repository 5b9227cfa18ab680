/* The list of a shard's taps (tap.h), and the atomic groups that they share with the WAL. It
 * runs on the thread that holds the shard. */
#include "shard/exec/tap.h"

#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"

void shard_tap_add(struct shard *s, struct shard_tap *t)
{
    struct shard_tap **link = &s->taps.first;
    assert(!s->tx.open || t->precede != NULL);
    /* A tap that has a `precede` callback stays at the head of the list. */
    if (*link != NULL && (*link)->precede != NULL) link = &(*link)->next;
    t->next = *link;
    *link = t;
}

void shard_tap_remove(struct shard *s, struct shard_tap *t)
{
    struct shard_tap **link = &s->taps.first;
    assert(!s->tx.open);
    while (*link != t)
        link = &(*link)->next;
    *link = t->next;
}

void shard__notify_taps(struct shard *s, const struct journal_head *head, const struct bytes *args,
                        uint32_t argc)
{
    for (struct shard_tap *t = s->taps.first; t != NULL; t = t->next)
        if (t->record != NULL) t->record(t, head, s->taps.joins, args, argc);
    s->taps.joins = s->taps.in_group;
    s->taps.records++;
}

static void report_group(const struct shard *s, bool begins)
{
    for (const struct shard_tap *t = s->taps.first; t != NULL; t = t->next)
        if (t->group != NULL) t->group(begins);
}

void shard__group_begin(struct shard *s)
{
    report_group(s, true);
    s->taps.in_group = true;
    if (s->journal != NULL) journal_group_begin(s->journal);
}

void shard__group_end(struct shard *s)
{
    report_group(s, false);
    s->taps.in_group = s->taps.joins = false;
    if (s->journal != NULL) journal_group_end(s->journal);
}

void shard_tap_group(struct shard *s, struct shard_tap *t)
{
    if (s->taps.in_group) return;
    shard__group_begin(s);
    t->has_group = true;
}

void shard_tap_group_end(struct shard *s, struct shard_tap *t)
{
    if (t->has_group) shard__group_end(s);
    t->has_group = false;
}
