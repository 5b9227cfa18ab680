/* The check of `moonctl doctor` that says which zones the cluster could not do without. It judges
 * by the members that answer, so a zone can become essential while another node is down. */
#include "cli/doctor.h"
#include "cli/members.h"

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
    for (size_t i = 0; i < c->members->count; i++) {
        struct bytes role = fields_text(c->infos[i], "cluster_raft_role");
        count += outlives(c, i, zone) && (bytes_is(role, "leader") || bytes_is(role, "follower") ||
                                          bytes_is(role, "candidate"));
    }
    return count;
}

/* Returns how many slots have a copy in the zone, and none that is current outside it. */
static uint32_t slots_lost(const struct cluster *c, struct bytes zone)
{
    const struct member *all = c->members->all;
    uint32_t slots = 0;
    for (size_t first = 0, i = 0; first < c->members->count; first = i) {
        bool is_there = false, is_elsewhere = false;
        do {
            is_there |= bytes_equal(zone_of(c, i), zone);
            is_elsewhere |= outlives(c, i, zone) &&
                            !bytes_is(fields_text(c->infos[i], "master_link_status"), "down");
        } while (++i < c->members->count && members_primary_of(c->members, &all[i]) == &all[first]);
        if (is_there && !is_elsewhere) slots += all[first].slots;
    }
    return slots;
}

/* Returns true if the cluster would survive the loss of the zone. */
static bool check_zone(const struct cluster *c, struct bytes zone)
{
    double voters =
        fields_number(c->infos[c->members->self - c->members->all], "cluster_raft_members");
    uint32_t left = voters_left(c, zone), slots = slots_lost(c, zone);
    if (2 * left <= voters)
        doctor_report(
            "zones", VERDICT_WARNING,
            "Nothing could fail over. Use three zones; a witness is enough for the third.",
            "the cluster would not survive the loss of zone %.*s: %u of %.0f Raft voters "
            "would be left",
            BYTES_ARG(zone), left, voters);
    if (slots > 0)
        doctor_report("zones", VERDICT_WARNING,
                      "Give each primary a replica in another zone: see `moonctl cluster plan`.",
                      "the cluster would not survive the loss of zone %.*s: %u slots have no copy "
                      "elsewhere",
                      BYTES_ARG(zone), slots);
    return 2 * left > voters && slots == 0;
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
