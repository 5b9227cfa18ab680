/* node/operator/admin/server_info.c: the INFO fields about the process, its threads and its clients. The
 * calling thread reads the figures of all workers in place. */
#include <stdio.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "node/core/cluster_hooks.h"
#include "node/core/secure.h"
#include "node/core/text.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/config.h"
#include "shard/exec/engines.h"
#include "version.h"

static void add_zone(struct info_writer *w)
{
    char zone[256];
    config_lock();
    config_text("availability-zone", zone);
    config_unlock();
    zone[strcspn(zone, "\r\n")] = '\0';
    info_str(w, "availability_zone", zone);
}

void server_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    struct utsname os;
    (void)uname(&os);
    int64_t now_us = clock_wall_us(&clock_real), up_s = (now_us - node.start_wall_us) / 1000000;
    info_str(w, "redis_version", REDIS_VERSION_SPOKEN);
    info_str(w, "moon_version", MOON_VERSION);
#ifdef MOON_COMMIT
    info_str(w, "redis_git_sha1", MOON_COMMIT);
#else
    info_str(w, "redis_git_sha1", "00000000");
#endif
    info_str(w, "redis_git_dirty", "0");
    info_str(w, "redis_mode",
             sentinel_port.mode_for(worker_self() != NULL ? worker_self()->running : NULL));
    info_fmt(w, "os", "%s %s %s", os.sysname, os.release, os.machine);
    info_i64(w, "arch_bits", 64);
    info_str(w, "multiplexing_api", node.io_name);
    info_str(w, "monotonic_clock", "POSIX clock_gettime");
    info_str(w, "gcc_version", __VERSION__);
    info_i64(w, "process_id", getpid());
    info_str(w, "process_supervised", config_supervisor() != NULL ? config_supervisor() : "no");
    info_str(w, "run_id", node.run_id);
    info_u64(w, "tcp_port", config.port != 0 ? config.port : config.tls_port);
    info_i64(w, "server_time_usec", now_us);
    info_i64(w, "uptime_in_seconds", up_s);
    info_i64(w, "uptime_in_days", up_s / 86400);
    info_u64(w, "hz", config.hz);
    info_u64(w, "configured_hz", config.hz);
    info_i64(w, "lru_clock", now_us / 1000000 & 0xFFFFFF);
    info_str(w, "executable", node.executable);
    info_str(w, "config_file", node.config_file);
    add_zone(w);
    info_u64(w, "shards", node.shards);
    info_u64(w, "shard_threads_active", atomic_load(&node.active));
}

void cpu_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    struct rusage u;
    (void)getrusage(RUSAGE_SELF, &u);
    info_fmt(w, "used_cpu_sys", "%lld.%06lld", (long long)u.ru_stime.tv_sec,
             (long long)u.ru_stime.tv_usec);
    info_fmt(w, "used_cpu_user", "%lld.%06lld", (long long)u.ru_utime.tv_sec,
             (long long)u.ru_utime.tv_usec);
    info_str(w, "used_cpu_sys_children", "0.000000");
    info_str(w, "used_cpu_user_children", "0.000000");
}

void engines_info(struct info_writer *w, const struct info_sums *t)
{
    const struct shard *shards[SHARDS_MAX];
    (void)t;
    for (uint32_t i = 0; i < node.shards; i++)
        shards[i] = &node.workers[i]->shard;
    engines_write_info(shards, node.shards, w);
}

static unsigned long long count_of(const uint64_t *counter)
{
    return stat_get(counter);
}

static unsigned long long usec_of(const uint64_t *ticks)
{
    return clock_ticks_to_ns(stat_get(ticks)) / 1000;
}

void shards_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct worker *s = node.workers[i];
        const struct reactor *r = &s->shard.reactor;
        struct stat_histogram iteration_cpu = {.count = 0};
        char name[32];
        uint64_t keys = 0;
        stat_merge(&iteration_cpu, &r->iteration_cpu);
        for (uint32_t db = 0; db < config.databases; db++)
            keys += db_count(s->shard.ks, (uint8_t)db);
        (void)snprintf(name, sizeof name, "shard%u", i);
        info_fmt(
            w, name,
            "keys=%llu,clients=%u,commands=%llu,turns=%llu,sleeps=%llu,wakes=%llu,spin_usec=%llu,"
            "lends=%llu,refused=0,optimistic_reads=0,optimistic_retries=0,"
            "pass_p99_usec=%.1f,pass_max_usec=%.1f,pass_p999_usec=%.1f,passes_measured=%llu,"
            "holds=%llu,hold_extra_usec=%llu,hold_wait_usec=%llu,barriers=%llu,roam_usec=%llu,"
            "script_restarts=%llu,clients_moved=%llu",
            (unsigned long long)keys, stat_get32(&s->conns_count),
            (unsigned long long)stat_get(&s->shard.stats.commands),
            (unsigned long long)stat_get(&r->turns), (unsigned long long)stat_get(&r->sleeps),
            (unsigned long long)stat_get(&r->wakes_sent),
            (unsigned long long)stat_get(&r->spin_ns) / 1000,
            (unsigned long long)stat_get(&s->borrows),
            (double)stat_percentile(&iteration_cpu, 99) / 1000, (double)iteration_cpu.max_ns / 1000,
            (double)stat_percentile(&iteration_cpu, 99.9) / 1000,
            (unsigned long long)iteration_cpu.count, count_of(&s->hold.commands),
            usec_of(&s->hold.extra_ticks), usec_of(&s->hold.waited_ticks),
            count_of(&s->hold.barriers), usec_of(&s->script.right_ticks),
            count_of(&s->script.restarts), count_of(&s->moved));
    }
}

/* ---- The fields about clients */

void clients_info(struct info_writer *w, const struct info_sums *t)
{
    info_u64(w, "connected_clients", t->connections);
    info_u64(w, "maxclients", config.maxclients);
    int32_t blocked = atomic_load_explicit(&node.blocked, memory_order_relaxed);
    /* Several threads update the counter, so it can briefly be negative. */
    info_i64(w, "blocked_clients", blocked > 0 ? blocked : 0);
}

void timeouts_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    int32_t timed = atomic_load_explicit(&node.blocked_timed, memory_order_relaxed);
    info_i64(w, "clients_in_timeout_table", timed > 0 ? timed : 0);
    uint64_t keys = 0, keys_any = 0;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct waiters *ws = &node.workers[i]->shard.waiters;
        keys += stat_get32(&ws->keys);
        keys_any += stat_get32(&ws->keys_any);
    }
    info_u64(w, "total_blocking_keys", keys);
    info_u64(w, "total_blocking_keys_on_nokey", keys_any);
}

void traffic_info(struct info_writer *w, const struct info_sums *t)
{
    info_u64(w, "total_connections_received", t->s.connections_received);
    info_u64(w, "total_commands_processed", t->s.commands);
    info_u64(w, "instantaneous_ops_per_sec", t->ops);
    info_u64(w, "total_net_input_bytes", t->s.net_in_bytes);
    info_u64(w, "total_net_output_bytes", t->s.net_out_bytes);
    info_f2(w, "instantaneous_input_kbps", (double)t->in_per_s / 1024);
    info_f2(w, "instantaneous_output_kbps", (double)t->out_per_s / 1024);
    info_u64(w, "rejected_connections", t->s.connections_rejected);
}

void certificate_info(struct info_writer *w, const struct info_sums *t)
{
    int64_t left_s;
    (void)t;
    if (secure_seconds_left(&left_s)) info_i64(w, "tls_certificate_expires_in_seconds", left_s);
    if (secure_ca_seconds_left(&left_s)) info_i64(w, "tls_ca_expires_in_seconds", left_s);
}

/* Redis forks to save; Moon does not. */
void forks_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_i64(w, "latest_fork_usec", 0);
    info_i64(w, "total_forks", 0);
}

void errors_info(struct info_writer *w, const struct info_sums *t)
{
    info_u64(w, "total_error_replies", t->s.error_replies);
}
