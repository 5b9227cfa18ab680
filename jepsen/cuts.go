package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// The fault "cuts" checks liveness. It keeps a core of nodes connected: a majority of the voters, and enough in-sync members of each
// group. Any other link may be cut, in one direction or both, or lose packets, or be slow.

const (
	serveLimit   = 5 * time.Second // After this long, every group must take writes at a node of the core.
	requestLimit = 6 * time.Second // No request at the one address of any node may take longer.
	cutsLength   = 18 * time.Second
	// A replica takes over from an isolated primary only after five seconds without trouble, and longer if it has given up that role.
	calmBeforeCuts = 6 * time.Second
)

var probeKeys = []string{"{b}probe", "{a}probe"} // Their slots begin in the first and the second group.

func cutAroundCore(s scene) {
	time.Sleep(calmBeforeCuts)
	members, core := s.members(), s.chooseCore()
	percent := 30 + s.rng.Intn(71)
	cut, flaws := map[*node][]*node{}, map[link]flaw{}
	for i, a := range members {
		for _, b := range members[:i] {
			if contains(core, a) && contains(core, b) || s.rng.Intn(100) >= percent {
				continue
			}
			if s.rng.Intn(3) == 0 {
				f := randomFlaw(s.rng)
				flaws[link{a, b}], flaws[link{b, a}] = f, f
				s.note("the link between %v and %v %v", a, b, f)
				continue
			}
			ends := shuffled(s.rng, []*node{a, b})
			cut[ends[0]] = append(cut[ends[0]], ends[1])
			if s.rng.Intn(3) > 0 {
				cut[ends[1]] = append(cut[ends[1]], ends[0])
			}
		}
	}
	heals := []func(){impair(flaws)}
	for source, targets := range cut {
		s.note("%v cannot send to %v", source, targets)
		heals = append(heals, drop([]*node{source}, targets))
	}
	s.note("the core is %v", core)
	s.probeAll(members, core)
	for _, heal := range heals {
		heal()
	}
}

func (s scene) chooseCore() (core []*node) {
	voters := shuffled(s.rng, filter(s.members(), (*node).votes))
	if len(voters) > 0 {
		core = append(core, voters[:len(voters)/2+1]...)
	}
	for _, g := range []int32{firstGroup, secondGroup, extraGroup} {
		others := shuffled(s.rng, filter(s.group(g), func(n *node) bool { return !contains(core, n) }))
		for len(others) > 0 && len(s.group(g))-len(others) < s.minInSync() {
			core, others = append(core, others[0]), others[1:]
		}
	}
	return core
}

func (n *node) votes() bool {
	info, _ := n.text("CLUSTER", "INFO")
	return strings.Contains(info, "raft_role:follower") || strings.Contains(info, "raft_role:leader")
}

// probeAll writes to each group through each node for as long as the cuts last.
func (s scene) probeAll(members, core []*node) {
	var probes sync.WaitGroup
	began := time.Now()
	for _, n := range members {
		for _, key := range probeKeys {
			probes.Add(1)
			go func(n *node, key string) {
				defer probes.Done()
				s.trouble(probe(n, key, began, contains(core, n)))
			}(n, key)
		}
	}
	probes.Wait()
}

// probe fails if a request takes too long, or if a node of the core goes without a successful write for too long. A request that
// was sent in time may take its own limit to succeed.
func probe(n *node, key string, began time.Time, inCore bool) error {
	ctx, pool := context.Background(), dial(n.addr(), 2*requestLimit)
	defer pool.Close()
	// A primary that loses its role closes the connections that await a commit, so each write may need a new one.
	write := func() error {
		_, err := pool.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Do(ctx, "CLIENT", "CAPA", "proxy")
			p.Do(ctx, "SET", key, 1, "PX", 1000)
			return nil
		})
		return err
	}
	for served := began; time.Since(began) < cutsLength; time.Sleep(200 * time.Millisecond) {
		sent := time.Now()
		err := write()
		switch took := time.Since(sent); {
		case took > requestLimit:
			return fmt.Errorf("%s: a write of %s took %s: %v", n, key, took.Round(time.Millisecond), err)
		case err == nil:
			served = time.Now()
		case inCore && sent.Sub(served) > serveLimit:
			return fmt.Errorf("%s: %s is not served for %s: %w", n, key, sent.Sub(served).Round(time.Millisecond), err)
		}
	}
	return nil
}
