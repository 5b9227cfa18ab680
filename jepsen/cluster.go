package main

import (
	"fmt"
	"strings"
	"time"
)

// The groups that a node can be in.
const (
	spare int32 = iota
	firstGroup
	secondGroup
	extraGroup // This group joins and leaves during a round.
)

const adminTimeout = 6 * time.Second

var lastingGroups = []int32{firstGroup, secondGroup}

// minInSync returns the MIN-IN-SYNC of all groups in this round, since slots move only between groups with the same value. With
// 1, a primary may accept writes without a replica.
func (r *round) minInSync() int {
	if r.mode == "async" || r.seed%3 == 0 {
		return 1
	}
	return 2
}

func (r *round) groupSize(g int32) int {
	if g == firstGroup {
		return 3
	}
	return r.minInSync() + 1
}

func (r *round) members() []*node {
	return filter(r.nodes, func(n *node) bool { return n.group.Load() != spare })
}

func (r *round) group(g int32) []*node {
	return filter(r.nodes, func(n *node) bool { return n.group.Load() == g })
}

func (r *round) nodeAt(addr string) *node {
	return filter(r.nodes, func(n *node) bool { return n.addr() == addr })[0]
}

// onPrimary calls do with a node that believes it is the group's primary.
func (r *round) onPrimary(g int32, do func(*node) error) error {
	for _, n := range r.group(g) {
		if n.isPrimary() {
			return do(n)
		}
	}
	return fmt.Errorf("none of %v is primary", r.group(g))
}

func (n *node) isPrimary() bool {
	view, err := n.text("CLUSTER", "NODES")
	return err == nil && strings.Contains(view, "myself,master")
}

func (r *round) formCluster() error {
	for _, g := range []struct {
		id          int32
		first, last int
	}{{firstGroup, 0, 8191}, {secondGroup, 8192, 16383}} {
		if err := r.addGroup(g.id); err != nil {
			return err
		}
		err := until("assigning slots", func() error {
			return r.onPrimary(g.id, func(n *node) error {
				_ = n.do("CLUSTER", "ADDSLOTSRANGE", g.first, g.last) // An earlier attempt may have succeeded.
				return n.expect(fmt.Sprintf(" %d-%d", g.first, g.last), "CLUSTER", "NODES")
			})
		})
		if err != nil {
			return err
		}
	}
	return until("forming the cluster", r.healthy)
}

func (r *round) addGroup(g int32) error {
	for i := 0; i < r.groupSize(g); i++ {
		if err := r.addNode(g); err != nil {
			return err
		}
	}
	return r.setMode(g, r.minInSync())
}

func (r *round) setMode(g int32, minInSync int) error {
	mode := []any{"CLUSTER", "GROUP", "MODE", r.mode, "MIN-IN-SYNC", minInSync}
	r.note("%v: %v", r.group(g), mode)
	return until("setting the mode", func() error {
		return r.onPrimary(g, func(n *node) error { return n.do(mode...) })
	})
}

func (r *round) addNode(g int32) error { return r.join(r.group(spare)[0], g) }

// join starts an empty node and adds it to a group, as a replica if the group has other members.
func (r *round) join(n *node, g int32) error {
	members, mates := without(r.members(), n), without(r.group(g), n)
	r.note("%s joins %v", n, mates)
	defer func() { n.joinedAt.Store(r.now()) }()
	n.mendDisk()
	n.group.Store(g)
	n.start()
	if len(members) == 0 {
		return until("the first start", func() error { return n.do("PING") })
	}
	err := until("joining", func() error {
		_ = n.do("CLUSTER", "MEET", members[0].ip(), 6379) // An OK does not prove that the nodes have met.
		return n.expect(members[0].addr(), "CLUSTER", "NODES")
	})
	if err != nil || len(mates) == 0 {
		return err
	}
	return until("becoming a replica", func() error {
		for _, primary := range filter(mates, (*node).isPrimary) {
			if id, err := primary.text("CLUSTER", "MYID"); err == nil {
				r.note("%s is to follow %s: %v", n, primary, n.do("CLUSTER", "REPLICATE", id))
			}
		}
		return n.expect("ip="+mates[0].ip(), "CLUSTER", "GROUP", "INFO")
	})
}

// healthy checks that every group has a primary that serves, and that all its members are in sync.
func (r *round) healthy() error {
	for _, n := range r.members() {
		info, err := n.text("CLUSTER", "GROUP", "INFO")
		if err != nil {
			return err
		}
		calm := strings.Contains(info, "state:serving") || strings.Contains(info, "state:following")
		if !calm || strings.Count(info, "standing=") != strings.Count(info, "standing=in-sync") {
			return fmt.Errorf("%s: %q", n, info)
		}
	}
	return nil
}

func (r *round) replicasEqual() error {
	digests := map[int32]string{}
	for _, n := range r.members() {
		digest, err := n.text("DEBUG", "DIGEST")
		if err != nil {
			return err
		}
		g := n.group.Load()
		if other, found := digests[g]; found && other != digest {
			return fmt.Errorf("the data of %v differs", r.group(g))
		}
		digests[g] = digest
	}
	return nil
}
