/* cluster/control/meta_wire.c: the tables that map the messages of meta.proto to the structs of
 * meta.h. They are constant, so any thread may use them. */
#include "cluster/control/meta.h"

#include "cluster/control/meta.pb-c.h"
#include "cluster/wire_tables.h"

#define TABLE(struct_, message, ...) WIRE_TABLE(meta__, struct_, message, __VA_ARGS__)

// clang-format off
TABLE(meta_propose, propose,
      U64(meta_propose, incarnation),
      U64(meta_propose, counter),
      U64(meta_propose, done_below),
      BYTES(meta_propose, entry));
TABLE(meta_result, result,
      U64(meta_result, incarnation),
      U64(meta_result, counter),
      U32(meta_result, outcome),
      U64(meta_result, index),
      U32(meta_result, verdict),
      U64(meta_result, value),
      BYTES(meta_result, text));
TABLE(ctl_delta, delta, U64(ctl_delta, after), U64(ctl_delta, index), BYTES(ctl_delta, entry), U64(ctl_delta, era));
TABLE(meta_deltas, deltas, MANY(meta_deltas, deltas, ctl_delta, META_DELTAS_MAX));
TABLE(meta_pull, pull, U64(meta_pull, offset), U64(meta_pull, version), U64(meta_pull, era));
TABLE(meta_piece, piece, U64(meta_piece, offset), U64(meta_piece, total), BYTES(meta_piece, data));
TABLE(meta_offer, offer, U32(meta_offer, nodes), BOOL(meta_offer, has_keys), U32(meta_offer, seeds));
TABLE(meta_name, name, FIXED(meta_name, node));
TABLE(meta_status, status,
      U64(meta_status, raft_id),
      U64(meta_status, version),
      U64(meta_status, offset),
      MANY(meta_status, suspects, meta_name, META_SUSPECTS_MAX),
      U64(meta_status, term),
      MANY(meta_status, voters, meta_name, RAFT_MEMBERS_MAX),
      BOOL(meta_status, settled),
      BOOL(meta_status, log_failed),
      U64(meta_status, stamp_us),
      U64(meta_status, echo_us),
      U64(meta_status, held_us),
      U32(meta_status, reach),
      MANY(meta_status, cut, meta_name, META_CUT_MAX),
      BOOL(meta_status, wants_leader),
      FIXED(meta_status, leader),
      BOOL(meta_status, watches_all),
      U64(meta_status, era),
      U32(meta_status, digest),
      BOOL(meta_status, parted));
TABLE(meta_relayed, relayed,
      FIXED(meta_relayed, origin),
      FIXED(meta_relayed, target),
      U8(meta_relayed, type),
      BYTES(meta_relayed, body));
// clang-format on
