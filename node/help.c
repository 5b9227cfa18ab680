#include "node/help.h"

#include <stdio.h>

#include "node/commands.h"
#include "shard/resp/reply.h"

void commands_run_help(struct call *c)
{
    const struct cmd_spec *container = commands_find(c->argv[0]);
    char line[256];
    reply_array(c->reply, 1 + 2 * container->subs_count);
    (void)snprintf(line, sizeof line,
                   "%s <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", container->name);
    reply_status(c->reply, line);
    for (const struct cmd_spec *sub = container->subs;
         sub < container->subs + container->subs_count; sub++) {
        (void)snprintf(line, sizeof line, "%s%s%s", sub->name, sub->syntax[0] != 0 ? " " : "",
                       sub->syntax);
        reply_status(c->reply, line);
        (void)snprintf(line, sizeof line, "    %s", sub->summary);
        reply_status(c->reply, line);
    }
}
