/* node/operator/agent/cmd.c: CLUSTER AGENT, VITALS, EVENTS and RECOVER. A command is parsed on the
 * connection's worker and travels through worker 0 to the control thread, which answers with OK,
 * an error or a table. */
#include "node/core/commands.h"
#include "node/operator/agent/agent.h"
#include "shard/resp/fields.h"

#define COLUMNS_MAX 24u

struct agent_command {
    struct loop_post post;
    struct cluster_answer answer;
    struct everywhere *ask;
    struct ctl_call call;
    /* Exactly one of `report` and `change` is set. `change` must make sure that finish() is
     * called. */
    void (*report)(struct loop *l, struct buf *out);
    void (*change)(struct agent_command *a, struct loop *l);
    bool one_row; /* The reply is a single map, not an array of maps. */
    struct shape_change shape;
    struct topo_id node;
    struct topo_cluster_id cluster;
    struct buf error, table;
};

/* ---- Running a command on the control thread. */

static void finish(struct agent_command *a, const char *error)
{
    if (error != NULL)
        buf_addf(&a->error, "%s %s", strcmp(error, CTL_NO_QUORUM) == 0 ? "NOQUORUM" : "ERR", error);
    cluster_answer(&a->answer);
}

static void decided(struct ctl_call *call, const struct ctl_result *result)
{
    finish(container_of(call, struct agent_command, call),
           result->outcome == CTL_APPLIED ? NULL : result->text);
}

static void declare(struct agent_command *a, struct loop *l)
{
    struct agent_shape shape;
    const char *why = agent_change_shape(&a->shape, l, &shape);
    if (why != NULL || !agent_put_shape(l, &a->call, &shape, &why)) finish(a, why);
}

static void show_plan(struct agent_command *a, struct loop *l)
{
    struct agent_shape shape;
    const char *why = a->shape.any ? agent_change_shape(&a->shape, l, &shape) : NULL;
    if (why == NULL) agent_report_plan(l, a->shape.any ? &shape : NULL, &a->table);
    finish(a, why);
}

static void set_paused(struct agent_command *a, struct loop *l, bool paused)
{
    struct agent_shape shape;
    const char *why = NULL;
    if (!agent_shape_of(agent_topology(l), &shape)) {
        finish(a, paused ? "The cluster has no shape, so there are no steps to pause. To keep the "
                           "agent from adding tag rules: CONFIG SET cluster-tag-rules-agent no"
                         : NULL);
        return;
    }
    bool changes = shape.paused != paused;
    shape.paused = paused;
    if (!changes || !agent_put_shape(l, &a->call, &shape, &why)) finish(a, changes ? why : NULL);
}

static void pause_agent(struct agent_command *a, struct loop *l)
{
    set_paused(a, l, true);
}

static void resume_agent(struct agent_command *a, struct loop *l)
{
    set_paused(a, l, false);
}

static void retire(struct agent_command *a, struct loop *l)
{
    const struct topology *t = agent_topology(l);
    struct agent_shape shape;
    const char *why = NULL;
    if (topology_node_find(t, a->node) == NULL)
        finish(a,
               topology_forgot(t, a->node) ? NULL : "Unknown node: CLUSTER VITALS shows the ids");
    else if (!agent_shape_of(t, &shape) || shape.primaries == 0)
        finish(a, "The agent moves data only in a cluster with a declared shape: see `moonctl "
                  "cluster set`");
    else if (!agent_put(l, &a->call, agent_leave_name(a->node).text, BYTES_LIT(""), &why))
        finish(a, why);
}

static void keep(struct agent_command *a, struct loop *l)
{
    struct agent_name name = agent_leave_name(a->node);
    const char *why = NULL;
    if (agent_item(agent_topology(l), name.text) == NULL)
        finish(a, NULL);
    else if (!agent_drop(l, &a->call, bytes_of(name.text), &why))
        finish(a, why);
}

static void found_anew(struct agent_command *a, struct loop *l)
{
    char why[512] = "";
    finish(a, membership_found_anew(l, why, sizeof why) ? NULL : why);
}

static void follow_anew(struct agent_command *a, struct loop *l)
{
    char why[512] = "";
    finish(a, membership_follow_anew(l, a->cluster, why, sizeof why) ? NULL : why);
}

static void arrives(struct loop_post *post, struct loop *l)
{
    struct agent_command *a = container_of(post, struct agent_command, post);
    if (loop_bus(l) == NULL) {
        finish(a, "the node stops");
    } else if (a->change != NULL) {
        a->change(a, l);
    } else {
        a->report(l, &a->table);
        finish(a, NULL);
    }
}

/* ---- Carrying a command to the control thread, and its answer back. */

static void answered(struct cluster_answer *answer, struct worker *w)
{
    worker_answer(w, container_of(answer, struct agent_command, answer)->ask);
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct agent_command *a = arg;
    a->ask = ask;
    if (cluster_post(&a->post)) return;
    buf_addf(&a->error, "ERR the node stops");
    worker_answer(w, ask);
}

static struct bytes next_cell(struct bytes *rest, char end)
{
    const uint8_t *at = rest->len > 0 ? memchr(rest->data, end, rest->len) : NULL;
    struct bytes cell = bytes_view(rest->data, at != NULL ? (size_t)(at - rest->data) : rest->len);
    *rest = bytes_view(rest->data + cell.len + (at != NULL), rest->len - cell.len - (at != NULL));
    return cell;
}

static void reply_row(struct reply *r, const struct bytes *columns, uint32_t count,
                      struct bytes row)
{
    reply_map(r, count);
    for (uint32_t i = 0; i < count; i++) {
        struct bytes name = columns[i], cell = next_cell(&row, '\t');
        int64_t number;
        bool numeric = fields_skip(&name, "#");
        reply_bulk(r, name);
        if (numeric && num_parse_i64(cell, &number))
            reply_i64(r, number);
        else
            reply_bulk(r, cell);
    }
}

static void reply_table(struct reply *r, struct bytes table, bool one_row)
{
    struct bytes head = next_cell(&table, '\n'), columns[COLUMNS_MAX];
    uint32_t count = 0, rows = 0;
    while (head.len > 0) {
        assert(count < COLUMNS_MAX);
        columns[count++] = next_cell(&head, '\t');
    }
    for (struct bytes rest = table; rest.len > 0; rows++)
        (void)next_cell(&rest, '\n');
    assert(!one_row || rows == 1);
    if (!one_row) reply_array(r, rows);
    while (table.len > 0)
        reply_row(r, columns, count, next_cell(&table, '\n'));
}

static void reply(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct agent_command *a = arg;
    (void)parts, (void)count;
    if (a->error.len > 0)
        reply_errorf(c->reply, "%.*s", (int)a->error.len, (const char *)a->error.data);
    else if (a->table.len > 0)
        reply_table(c->reply, buf_bytes(&a->table), a->one_row);
    else
        reply_ok(c->reply);
    buf_free(&a->error);
    buf_free(&a->table);
    mem_free(MEM_CLUSTER, a, sizeof *a);
}

static void send_to_ctl(struct call *c, struct agent_command command)
{
    if (!cluster_is_on(c)) return;
    struct agent_command *a = mem_alloc(MEM_CLUSTER, sizeof *a);
    *a = command;
    a->post.run = arrives;
    a->answer.run = answered;
    a->call.done = decided;
    buf_init(&a->error, MEM_CLUSTER);
    buf_init(&a->table, MEM_CLUSTER);
    worker_ask(c, 0, begin, reply, a);
}

/* ---- Parsing the arguments, on the connection's worker. */

/* Parses CLUSTER AGENT. Returns NULL or the error. */
static const char *parse_agent(const struct call *c, struct agent_command *a)
{
    static const char usage[] = "ERR Try CLUSTER AGENT SHAPE, PLAN, JOBS, PROBLEMS, PAUSE, RESUME, "
                                "RETIRE node-id or KEEP node-id";
    struct bytes word = c->argv[2];
    if (bytes_is(word, "shape") && c->argc == 3) {
        *a = (struct agent_command){.report = agent_report_shape, .one_row = true};
    } else if (bytes_is(word, "shape") || bytes_is(word, "plan")) {
        a->change = bytes_is(word, "plan") ? show_plan : declare;
        return agent_parse_shape(c->argv + 3, c->argc - 3, &a->shape);
    } else if (c->argc == 4 && (bytes_is(word, "retire") || bytes_is(word, "keep"))) {
        a->change = bytes_is(word, "keep") ? keep : retire;
        if (!topo_id_parse(c->argv[3], &a->node))
            return "ERR A node id has 40 hex digits: CLUSTER VITALS shows them";
    } else if (c->argc == 3) {
        a->report = bytes_is(word, "jobs")       ? agent_report_jobs
                    : bytes_is(word, "problems") ? agent_report_problems
                                                 : NULL;
        a->change = bytes_is(word, "pause")    ? pause_agent
                    : bytes_is(word, "resume") ? resume_agent
                                               : NULL;
    }
    return a->report != NULL || a->change != NULL ? NULL : usage;
}

static void run_agent(struct call *c)
{
    struct agent_command a = {0};
    const char *error = parse_agent(c, &a);
    if (error != NULL)
        reply_error(c->reply, error);
    else
        send_to_ctl(c, a);
}

static void run_vitals(struct call *c)
{
    send_to_ctl(c, (struct agent_command){.report = agent_report_vitals});
}

static void run_events(struct call *c)
{
    send_to_ctl(c, (struct agent_command){.report = agent_report_events});
}

/* Parses a cluster id, which is written like a node id but has only 32 hex digits. */
static bool parse_cluster_id(struct bytes text, struct topo_cluster_id *out)
{
    char padded[2 * TOPO_ID_BYTES];
    struct topo_id id;
    if (text.len != 2 * sizeof out->bytes) return false;
    memset(padded, '0', sizeof padded);
    memcpy(padded, text.data, text.len);
    if (!topo_id_parse(bytes_view(padded, sizeof padded), &id)) return false;
    memcpy(out->bytes, id.bytes, sizeof out->bytes);
    return true;
}

static void run_recover(struct call *c)
{
    struct agent_command follow = {.change = follow_anew};
    if (c->argc == 3 && bytes_is(c->argv[2], "status"))
        send_to_ctl(c, (struct agent_command){.report = agent_report_log, .one_row = true});
    else if (c->argc == 3 && bytes_is(c->argv[2], "found"))
        send_to_ctl(c, (struct agent_command){.change = found_anew});
    else if (c->argc == 4 && bytes_is(c->argv[2], "follow") &&
             parse_cluster_id(c->argv[3], &follow.cluster))
        send_to_ctl(c, follow);
    else
        reply_error(c->reply, "ERR Try CLUSTER RECOVER STATUS, FOUND or FOLLOW cluster-id; "
                              "`moonctl cluster recover` sends them in the right order");
}

// clang-format off
#define ADMIN .flags = CMD_ADMIN | CMD_STALE | CMD_NOSCRIPT, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "8.0.0", .tips = "nondeterministic_output", .preset = PRESET_ADMIN
static const struct cmd_spec subs[] = {
    {.name = "AGENT", .run_conn = run_agent, .arity = -3, ADMIN, .complexity = "O(N), N the number of nodes",
     .summary = "Shows or declares the shape that the cluster keeps, with the plan, jobs and problems of its agent.",
     .syntax = "<<SHAPE | PLAN> [PRIMARIES count] [REPLICAS count] [MODE mode] [MIN-IN-SYNC count] [REPLACE-AFTER seconds] | JOBS | PROBLEMS | PAUSE | RESUME | RETIRE node-id | KEEP node-id>"},
    {.name = "EVENTS", .run_conn = run_events, .arity = 2, ADMIN, .complexity = "O(N), N the number of events",
     .summary = "Lists what has happened in the cluster, oldest first.", .syntax = ""},
    {.name = "RECOVER", .run_conn = run_recover, .arity = -3, ADMIN, .complexity = "O(N), N the size of the topology",
     .summary = "Begins a new Raft log after most of its voters were lost for good.", .syntax = "<STATUS | FOUND | FOLLOW cluster-id>"},
    {.name = "VITALS", .run_conn = run_vitals, .arity = 2, ADMIN, .complexity = "O(N), N the number of nodes",
     .summary = "Lists the role, place, load, memory and condition of every node.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table agent_cmds = {.rows = rows, .count = COUNT_OF(rows)};
