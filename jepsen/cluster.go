package main

import (
	"fmt"
	"strings"
	"time"
)

// The groups that a node can be in.
const (
	spare int32 = iota
	trio        // three nodes, of which two must be in sync
	pair        // two nodes; the primary may go on alone
	extra       // two nodes that come and go
)

const adminTimeout = 6 * time.Second

var lastingGroups = []int32{trio, pair}

func (r *round) members() []*node {
	return filter(r.nodes, func(n *node) bool { return n.group.Load() != spare })
}

func (r *round) group(g int32) []*node {
	return filter(r.nodes, func(n *node) bool { return n.group.Load() == g })
}

// onPrimary calls do with a node that takes itself for the group's primary.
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
		id                int32
		size, first, last int
	}{{trio, 3, 0, 8191}, {pair, 2, 8192, 16383}} {
		if err := r.addGroup(g.id, g.size); err != nil {
			return err
		}
		err := until("assigning slots", func() error {
			return r.onPrimary(g.id, func(n *node) error {
				_ = n.do("CLUSTER", "ADDSLOTSRANGE", g.first, g.last) // an earlier try may have worked
				return n.expect(fmt.Sprintf(" %d-%d", g.first, g.last), "CLUSTER", "NODES")
			})
		})
		if err != nil {
			return err
		}
	}
	return until("forming the cluster", r.healthy)
}

func (r *round) addGroup(g int32, size int) error {
	for i := 0; i < size; i++ {
		if err := r.addNode(g); err != nil {
			return err
		}
	}
	mode := []any{"CLUSTER", "GROUP", "MODE", "sync", "MIN-IN-SYNC", size - 1}
	if (r.seed+int64(g))%3 == 0 {
		mode[3] = "sync-fsync"
	}
	r.note("%v: %v", r.group(g), mode)
	return until("setting the mode", func() error {
		return r.onPrimary(g, func(n *node) error { return n.do(mode...) })
	})
}

// addNode starts a spare node: as a replica, if the group has members.
func (r *round) addNode(g int32) error {
	n, members, mates := r.group(spare)[0], r.members(), r.group(g)
	r.note("%s joins %v", n, mates)
	defer n.joined.Store(true)
	n.mendDisk()
	n.group.Store(g)
	n.start()
	if len(members) == 0 {
		return until("the first start", func() error { return n.do("PING") })
	}
	err := until("joining", func() error {
		_ = n.do("CLUSTER", "MEET", members[0].ip(), 6379) // its OK does not say that they have met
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

// healthy: every group has a primary that serves, and all its members are in sync.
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
