/* cli/jobs.h: declares the jobs that a cluster runs by itself (node/operator/jobs), and shows them. */
#ifndef MOON_CLI_JOBS_H
#define MOON_CLI_JOBS_H

#include "cli/members.h"

struct job_options { /* Each is as it was typed, or NULL. */
    const char *backup, *keep, *keep_last, *every, *interval, *prove_every, *max_rate, *adopt;
    const char *s3_endpoint, *s3_region;
    const char *follow, *source_password_file, *source_cacert, *source_cert, *source_key;
    bool replaces_live;
};
// clang-format off
#define JOB_TEXT(name_, field, value_, help_) {.name = name_, .kind = ARGS_TEXT, .target = &(field), .value = value_, .help = help_}
#define JOB_OPTIONS(o) \
    JOB_TEXT("backup", (o)->backup, "URL", "back up continuously into s3://bucket/prefix or a folder; off ends that"), \
    JOB_TEXT("keep", (o)->keep, "TIME", "backup: remove what is not needed to go back so far, such as 7d"), \
    JOB_TEXT("keep-last", (o)->keep_last, "N", "backup: remove all but so many backups"), \
    JOB_TEXT("every", (o)->every, "TIME", "backup: time between backups (1d)"), \
    JOB_TEXT("interval", (o)->interval, "TIME", "backup: time between pieces of the archive (5s)"), \
    JOB_TEXT("prove-every", (o)->prove_every, "TIME", "backup: time between trial restores (1d); 0 makes none"), \
    JOB_TEXT("max-rate", (o)->max_rate, "BYTES", "backup: read at most so much a second"), \
    JOB_TEXT("adopt", (o)->adopt, "BACKUP", "backup: take over the URL of another cluster, whose newest backup this is"), \
    JOB_TEXT("s3-endpoint", (o)->s3_endpoint, "URL", "backup: an S3 server other than Amazon's (AWS_ENDPOINT_URL)"), \
    JOB_TEXT("s3-region", (o)->s3_region, "NAME", "backup: of the bucket (AWS_REGION)"), \
    JOB_TEXT("follow", (o)->follow, "URL", "be the standby of redis[s]://[user@]host[:port]; off ends that"), \
    {.name = "replace-live", .kind = ARGS_FLAG, .target = &(o)->replaces_live, .help = "follow: replace keys of its own, after setting its files aside"}, \
    JOB_TEXT("source-password-file", (o)->source_password_file, "FILE", "follow: has the source's password (MOONCTL_SOURCE_AUTH)"), \
    JOB_TEXT("source-cacert", (o)->source_cacert, "FILE", "follow: who signed the source's certificate; each node needs the file"), \
    JOB_TEXT("source-cert", (o)->source_cert, "FILE", "follow: client certificate for the source; the same"), \
    JOB_TEXT("source-key", (o)->source_key, "FILE", "follow: its private key; the same")
// clang-format on

/* Refuses options that belong to no job that is given. This and the next function print any error. */
enum cli_exit jobs_check(const struct job_options *o);
/* Declares or ends the given jobs, and waits until they work, for wait_s if that is not 0. */
enum cli_exit jobs_declare(const struct job_options *o, struct peer *node, bool yes, bool dry_run,
                           double wait_s);
/* Adds a table of the declared jobs to the output. `infos` has the INFO of each member. */
void jobs_show(const struct members *members, const struct bytes *infos);

#endif
