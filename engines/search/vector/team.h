/* engines/search/vector/team.h: one graph for the vectors of several shards. Each shard has a
 * struct vectors, which is a member of the graph and keeps that shard's codes, unlinked nodes and
 * documents. All members link and search at the same time, on their own threads.
 *
 * A search of all members has two steps. Any one member makes a plan, and traverses the graph for
 * it. Then each member searches its own vectors with that plan (vector_query.plan). A member that
 * is given no plan scans its codes. */
#ifndef MOON_SEARCH_VECTOR_TEAM_H
#define MOON_SEARCH_VECTOR_TEAM_H

#include "engines/search/vector/vector.h"

/* Joins the graph of that name as member number `seat` of `seats`, or creates it if no such graph
 * has that seat free. All members must give the same options and `seats`. */
struct vectors *vectors_join(const struct vector_opts *opts, struct bytes name, uint32_t seat,
                             uint32_t seats);
/* Closes the graph: no more linking or traversal, and the other members are woken. Their searches
 * still find all their vectors, by scanning. The memory of all members is freed with the last one.
 * vectors_free() implies this call. */
void vectors_leave(struct vectors *v);
/* Returns the bytes of a member that is about to be freed, which the caller charges to `payer`. Once its
 * memory really is free, `refund` gets them on the thread of the last member. */
typedef void vector_refund(void *payer, uint64_t bytes);
uint64_t vectors_refund_when_freed(struct vectors *v, vector_refund *refund, void *payer);
bool vectors_team_is_closed(const struct vectors *v);
/* True if all members have joined and none has left. */
bool vectors_team_is_whole(const struct vectors *v);
uint32_t vectors_seat(const struct vectors *v);
uint32_t vectors_seats(const struct vectors *v);
uint64_t vectors_team_id(const struct vectors *v);
uint64_t vectors_team_count(const struct vectors *v);

/* The documents of one member that pass a filter, as in a vector_query. If `only` is NULL, `count`
 * is the number of all its documents. */
struct vector_filter {
    const uint64_t *only;
    uint32_t docs_max;
    uint64_t count;
};

/* Creates a plan from the query, which must have no filter if members are to share the plan.
 * Returns RC_INVALID for a blob that vectors_put() would refuse, or RC_NOMEM. */
MUST_CHECK enum rc vector_plan_new(struct vectors *v, const struct vector_query *q,
                                   struct vector_plan **out);
/* True if the graph would be searched instead of scanned, assuming that the filter passes the same
 * share of every member's vectors as of this one's. */
bool vector_plan_would_walk(const struct vectors *v, const struct vector_query *q);
/* Call this before the traversal to let it guess the k-th nearest distance, so that the members
 * compute fewer exact distances. */
void vector_plan_guess(struct vector_plan *plan);
/* Begins a graph traversal, unless scanning costs less. `filters` is NULL, or has one filter per
 * member and must stay valid until the traversal ends. */
void vector_plan_walk(struct vectors *v, struct vector_plan *plan, const struct vector_query *q,
                      const struct vector_filter *filters);
bool vector_plan_step(struct vectors *v, struct vector_plan *plan,
                      uint32_t budget_us); /* Returns true to be called again. */
/* Abandons the traversal if it has not ended. The member must not be freed while a traversal is
 * running. */
void vector_plan_stop(struct vectors *v, struct vector_plan *plan);
/* Lets another thread continue the traversal while the member does other work. The member must not
 * be freed until the traversal has ended or is abandoned. Returns false if none is running. */
bool vector_plan_detach(const struct vectors *v, struct vector_plan *plan);
bool vector_plan_step_detached(struct vector_plan *plan, uint32_t budget_us);
void vector_plan_stop_detached(struct vector_plan *plan);
/* Call this after all members' searches. Returns true if their hits may lack some of the nearest,
 * because too many candidates were deleted or filtered out, or because the guessed k-th distance
 * was too low. */
bool vector_plan_failed(const struct vector_plan *plan);
void vector_plan_free(struct vector_plan *plan); /* Any thread may call it. */

#endif
