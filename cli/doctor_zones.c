/* The check of `moonctl doctor` that says which zones the cluster could not do without. It judges
 * by the members that answer, so a zone can become essential while another node is down. */
#include "cli/doctor.h"
#include "cli/members.h"
#include "shard/resp/problems.h"

struct cluster {
    const struct members *members;
    const struct bytes *infos;
};

static struct bytes zone_of(const struct cluster *c, size_t i)
{
    return fields_text(c->infos[i], "availability_zone");
}

static bool outlives(const struct cluster *c, size_t i, struct bytes zone)
{
    return c->infos[i].len > 0 && !bytes_equal(zone_of(c, i), zone);
}

static uint32_t voters_left(const struct cluster *c, struct bytes zone)
{
    uint32_t count = 0;
    for (size_t i = 0; i < c->members->count; i++)
        count += outlives(c, i, zone) && problems_has_vote(c->infos[i]);
    return count;
}

/* What the loss of a zone would do to the groups that have a copy there, in slots. */
struct harm {
    uint32_t lost;       /* No current copy is elsewhere. */
    uint32_t leaderless; /* The copies elsewhere may not be promoted. */
    uint32_t read_only;  /* Fewer than MIN-IN-SYNC copies are elsewhere. */
};

static double min_in_sync(struct member *primary)
{
    const struct resp_value *info = PEER_TRY(member_peer(primary), "CLUSTER", "GROUP", "INFO");
    return fields_number(info->text, "min_in_sync");
}

static struct harm harm_of(const struct cluster *c, struct bytes zone)
{
    struct member *all = c->members->all;
    struct harm harm = {0};
    for (size_t first = 0, i = 0; first < c->members->count; first = i) {
        bool is_there = false, has_heir = false;
        uint32_t copies = 0;
        do {
            bool stays = outlives(c, i, zone) &&
                         !bytes_is(fields_text(c->infos[i], "master_link_status"), "down");
            is_there |= bytes_equal(zone_of(c, i), zone);
            has_heir |= stays && (i == first || !all[i].no_failover);
            copies += stays;
        } while (++i < c->members->count && members_primary_of(c->members, &all[i]) == &all[first]);
        if (!is_there || all[first].slots == 0) continue;
        if (copies == 0)
            harm.lost += all[first].slots;
        else if (!has_heir)
            harm.leaderless += all[first].slots;
        else if (copies < min_in_sync(&all[first]))
            harm.read_only += all[first].slots;
    }
    return harm;
}

static void report_slots(struct bytes zone, uint32_t slots, const char *fate, const char *advice)
{
    if (slots > 0)
        doctor_report("zones", VERDICT_WARNING, advice,
                      "the cluster would not survive the loss of zone %.*s: %u slots %s",
                      BYTES_ARG(zone), slots, fate);
}

/* Returns true if the cluster would survive the loss of the zone. */
static bool check_zone(const struct cluster *c, struct bytes zone)
{
    double voters =
        fields_number(c->infos[c->members->self - c->members->all], "cluster_raft_members");
    uint32_t left = voters_left(c, zone);
    struct harm harm = harm_of(c, zone);
    if (2 * left <= voters)
        doctor_report(
            "zones", VERDICT_WARNING,
            "Nothing could fail over. Use three zones; a witness is enough for the third.",
            "the cluster would not survive the loss of zone %.*s: %u of %.0f Raft voters "
            "would be left",
            BYTES_ARG(zone), left, voters);
    report_slots(zone, harm.lost, "have no copy elsewhere",
                 "Give each primary a replica in another zone: see `moonctl cluster plan`.");
    report_slots(zone, harm.leaderless, "have no copy elsewhere that may be promoted",
                 "Set cluster-replica-no-failover to no on a replica in another zone.");
    report_slots(zone, harm.read_only, "would have too few copies to take writes",
                 "Add a replica in another zone, or lower MIN-IN-SYNC.");
    return 2 * left > voters && harm.lost + harm.leaderless + harm.read_only == 0;
}

void doctor_check_zones(const struct members *members, const struct bytes *infos)
{
    const struct cluster c = {members, infos};
    uint32_t zones = 0, survived = 0, unnamed = 0;
    for (size_t i = 0; i < members->count; i++) {
        size_t first = 0;
        while (!bytes_equal(zone_of(&c, first), zone_of(&c, i)))
            first++;
        unnamed += infos[i].len > 0 && zone_of(&c, i).len == 0;
        if (first < i || zone_of(&c, i).len == 0) continue;
        zones++;
        survived += check_zone(&c, zone_of(&c, i));
    }
    if (zones > 0 && unnamed > 0)
        doctor_report("zones", VERDICT_WARNING, "Set availability-zone on all nodes.",
                      "%u nodes name no zone, and may share one with the others", unnamed);
    else if (zones > 0 && survived == zones)
        doctor_report("zones", VERDICT_OK, "",
                      "the cluster would survive the loss of any one of its %u zones", zones);
}
