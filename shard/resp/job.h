/* shard/resp/job.h: what a node and moonctl both know of declared jobs (node/operator/jobs). A
 * declaration is text with a line "name:value" for its URL, and for each option and secret. */
#ifndef MOON_RESP_JOB_H
#define MOON_RESP_JOB_H

#define JOB_USER "@job"            /* The login of a job. No ACL user is behind it. */
#define JOB_VARIABLE "MOONCTL_JOB" /* It is set in the environment of a job. */
#define JOB_IS_WELL "it works"     /* The line with which a job takes its last error back. */
/* A backup job with this line came from the site that a standby follows, and may adopt its backups. */
#define JOB_INHERITED "inherited"

#endif
