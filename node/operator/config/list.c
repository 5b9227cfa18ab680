/* node/operator/config/list.c: `moon --list-settings`, from which the manual is generated. Each line has
 * a setting's subject, name, mode, default, values and alias, separated by tabs. */
#include "node/operator/config/config_priv.h"

#include <stdio.h>

static const char *mode_of(const struct directive *d)
{
    if (d->mode == MODE_LIVE || d->mode == MODE_START)
        return d->mode == MODE_START || d->immutable ? "start" : "live";
    return d->mode == MODE_REFUSED ? "refused" : "ignored";
}

static void print_values(const struct directive *d)
{
    bool is_number = d->type == CONFIG_U32 || d->type == CONFIG_I64;
    for (const struct config_name *n = d->names; n != NULL && n->name != NULL; n++)
        (void)printf("%s%s", n == d->names ? "" : ", ", n->name);
    if (d->type == CONFIG_BOOL)
        (void)printf("yes, no");
    else if (d->type == CONFIG_SIZE)
        (void)printf("size");
    else if (is_number && d->max < INT32_MAX)
        (void)printf("%lld to %lld", (long long)d->min, (long long)d->max);
    else if (is_number)
        (void)printf("number");
}

static void list_subject(const char *name, const struct config_subject *subject)
{
    for (const struct directive *d = subject->rows; d < subject->rows + subject->count; d++) {
        if (d->hidden) continue;
        (void)printf("%s\t%s\t%s\t%s\t", name, d->name, mode_of(d), d->preset);
        print_values(d);
        (void)printf("\t%s\n", d->alias != NULL ? d->alias : "");
    }
}

void config__list(void)
{
#define X(subject) list_subject(#subject, &config__##subject);
#include "node/operator/config/subjects.def"
#undef X
}
