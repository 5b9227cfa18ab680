/* engines/search/vector/team.h: one graph for the vectors of several shards. Each shard has a struct vectors, which is a member of
 * the graph and keeps that shard's codes, tail and documents. All members link and walk at the same time, on their own threads.
 *
 * A search of all members has two steps. Any one member makes a plan, and walks the graph for it. Then each member searches its
 * own vectors with that plan (vector_query.plan). A member that is given no plan scans its codes. */
#ifndef MOON_SEARCH_VECTOR_TEAM_H
#define MOON_SEARCH_VECTOR_TEAM_H

#include "engines/search/vector/vector.h"

/* Takes a seat in the graph of that name that waits for members, or in a new one. All must give the same options and `seats`. */
struct vectors *vectors_join(const struct vector_opts *opts, struct bytes name, uint32_t seat,
                             uint32_t seats);
/* Closes the graph: nothing is linked or walked any more, and the other members are woken. Their searches still find all their
 * vectors, by scanning. The memory of all members is freed with the last one. vectors_free() implies this call. */
void vectors_leave(struct vectors *v);
bool vectors_team_is_closed(const struct vectors *v);
bool vectors_team_is_whole(const struct vectors *v); /* All seats are taken, and nobody has left. */
uint32_t vectors_seat(const struct vectors *v);
uint32_t vectors_seats(const struct vectors *v);
uint64_t vectors_team_id(const struct vectors *v);
uint64_t vectors_team_count(const struct vectors *v);

/* The documents of one member that may be found, as in a vector_query. Without `only`, `count` is the number of all. */
struct vector_filter {
    const uint64_t *only;
    uint32_t docs_max;
    uint64_t count;
};

/* Reads the query, but for its filter. Returns RC_INVALID for a blob that vectors_put() would refuse, or RC_NOMEM. */
MUST_CHECK enum rc vector_plan_new(struct vectors *v, const struct vector_query *q,
                                   struct vector_plan **out);
/* Would the graph be walked if the query's filter let through as large a share of every member's vectors as of this one's? */
bool vector_plan_would_walk(const struct vectors *v, const struct vector_query *q);
/* Before the walk: lets it guess how far the k-th nearest is, so that the members measure fewer candidates. */
void vector_plan_guess(struct vector_plan *plan);
/* Begins a walk, unless scanning costs less. `filters` is NULL, or has one for each seat and is borrowed until the walk ends. */
void vector_plan_walk(struct vectors *v, struct vector_plan *plan, const struct vector_query *q,
                      const struct vector_filter *filters);
bool vector_plan_step(struct vectors *v, struct vector_plan *plan,
                      uint32_t budget_us); /* Returns true to be called again. */
/* Gives up the walk if it has not ended. Until it ends or is given up, the member must not be freed. */
void vector_plan_stop(struct vectors *v, struct vector_plan *plan);
/* Lets any one thread go on with the walk while the member works on. The member must not be freed until the walk has ended or is
 * given up. Returns false if no walk is running. */
bool vector_plan_detach(const struct vectors *v, struct vector_plan *plan);
bool vector_plan_step_detached(struct vector_plan *plan, uint32_t budget_us);
void vector_plan_stop_detached(struct vector_plan *plan);
/* Call it after all members' searches. Returns true if their hits may lack some of the nearest,
 * because too many candidates were gone or filtered out, or because the guess was too low. */
bool vector_plan_failed(const struct vector_plan *plan);
void vector_plan_free(struct vector_plan *plan); /* Any thread may call it. */

#endif
