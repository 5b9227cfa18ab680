package main

import (
	"fmt"
	"math/rand"
	"strings"
	"time"
)

// The nemesis decides which fault strikes when, and for how long. faults.go has the faults themselves.

const (
	// A lasting fault is longer than the lease, the lag limits, cluster-node-timeout and cluster-voter-timeout.
	lastingLength = 20 * time.Second
	// During a lasting fault, clients must be served within this time, even on a busy machine.
	progressLimit = time.Minute
)

// A scene is the context of one fault: the round and the victim, which is usually a primary.
type scene struct {
	*round
	rng    *rand.Rand
	victim *node
	hold   func() // This returns when the fault must end.
}

// A span is the time during which a fault was active, in nanoseconds since the round began.
type span struct{ from, to int64 }

// runFaults injects at least one fault, and checks after each that clients make progress again.
func (r *round) runFaults(rng *rand.Rand) {
	defer r.faultsOver.Store(true)
	for began := time.Now(); ; {
		for _, name := range shuffled(rng, r.faults) {
			from := r.now()
			r.episode(name, rng)
			// Without this wait, the next fault hits replicas that are still catching up.
			if faults[name].is(forgets) || rng.Intn(3) > 0 {
				r.trouble(until("recovery from "+name, r.healthy))
			}
			over := r.failed() || r.trouble(r.awaitProgress(patience))
			r.note("recovered after %s", time.Duration(r.now()-from).Round(time.Millisecond))
			if over || time.Since(began) > r.length && len(r.faultsDone) > 0 {
				return
			}
		}
	}
}

// needsCalm reports whether Moon promises to survive a fault only in a healthy cluster. Data that one node loses must exist on
// another. Also, a primary that is alone with a bad disk serves reads of data that it could not store (docs/operating/node.md).
func (r *round) needsCalm(f fault) bool {
	return f.is(forgets|timed) || f.is(onDisk) && r.minInSync() == 1
}

// admits reports whether a second fault may hit another victim while the first is active. A node may refuse to restart on a bad
// disk, and the nodes that still have the data that another has lost must keep running.
func (r *round) admits(first, second fault) bool {
	restartsVictim := second.is(kills) && !second.is(survivable)
	return !r.needsCalm(second) && !(first.is(forgets) && second.is(kills)) && !(first.is(onDisk) && restartsVictim)
}

// episode runs one fault, and sometimes a second one while the first is active.
func (r *round) episode(name string, rng *rand.Rand) {
	f := faults[name]
	lasts := f.is(survivable) && rng.Float64() < r.lasting
	if lasts || r.needsCalm(f) {
		// Wait for the operator's current change to finish, and allow no new one during this fault.
		r.operator.Lock()
		defer r.operator.Unlock()
		if r.trouble(until("the calm before "+name, r.healthy)) {
			return
		}
	}
	if lasts {
		r.strikeLasting(name, rng)
		return
	}
	r.strike(name, r.members(), rng, func(victim *node) {
		began := time.Now()
		seconds := filter(r.faults, func(second string) bool { return r.admits(f, faults[second]) })
		if len(seconds) > 0 && rng.Intn(3) == 0 {
			time.Sleep(upTo(rng, 2*time.Second))
			r.strike(pick(rng, seconds), without(r.members(), victim), rng, func(*node) { time.Sleep(briefly(rng)) })
		}
		time.Sleep(briefly(rng) - time.Since(began))
	})
}

// briefly returns the length of a short fault. Some end before a lease expires, most well after a failover.
func briefly(rng *rand.Rand) time.Duration { return 500*time.Millisecond + upTo(rng, 4*time.Second) }

// strikeLasting runs a long fault and checks that clients make progress during it: at its beginning, and again when every
// timeout has passed. If there are five Raft voters, the other group can lose a node too.
func (r *round) strikeLasting(name string, rng *rand.Rand) {
	seconds := filter(r.faults, func(second string) bool {
		return faults[second].is(survivable) && r.admits(faults[name], faults[second])
	})
	twice := len(seconds) > 0 && rng.Intn(2) == 0 && r.voters() >= 5
	r.strike(name, r.members(), rng, func(victim *node) {
		end := time.Now().Add(lastingLength)
		outlast := func() {
			time.Sleep(time.Until(end))
			r.demandProgress(name)
		}
		r.tally["lasting"]++
		if !r.demandProgress(name) {
			return
		}
		others := filter(r.members(), func(n *node) bool { return n.group.Load() != victim.group.Load() })
		if !twice || !r.strike(pick(rng, seconds), others, rng, func(*node) { outlast() }) {
			outlast()
		}
	})
}

func (r *round) demandProgress(during string) bool {
	began := time.Now()
	err := r.awaitProgress(progressLimit)
	r.note("progress after %s: %v", time.Since(began).Round(time.Millisecond), err)
	if err != nil {
		r.anomalies = append(r.anomalies, fmt.Errorf("during %s: %w", during, err))
	}
	return err == nil
}

func (r *round) voters() int { return len(filter(r.members(), (*node).votes)) }

func (r *round) chooseVictim(f fault, candidates []*node, rng *rand.Rand) *node {
	if f.is(onDisk) {
		candidates = filter(candidates, func(n *node) bool { return n.group.Load() == firstGroup && n.do("PING") == nil })
	}
	if primaries := filter(candidates, (*node).isPrimary); rng.Intn(4) > 0 && len(primaries) > 0 {
		candidates = primaries
	}
	if len(candidates) == 0 {
		return nil
	}
	return pick(rng, candidates)
}

// strike injects a fault and returns when it is over. It returns false if no candidate node suits the fault.
func (r *round) strike(name string, candidates []*node, rng *rand.Rand, hold func(victim *node)) bool {
	f := faults[name]
	victim := r.chooseVictim(f, candidates, rng)
	if victim == nil {
		return false
	}
	r.struckAt.Store(r.now())
	select {
	case <-r.invitation:
	case <-time.After(time.Second):
		r.burst()
	}
	time.Sleep(upTo(rng, burstLength))
	if f.is(onDisk) && !(victim.joined() && victim.group.Load() == firstGroup) {
		return false // A new node may rightly refuse to start on a bad disk.
	}
	fmt.Printf("  %3.0f s, %5d operations: %s%s\n", time.Since(r.began).Seconds(), r.history.size(), strings.Repeat("+ ", r.holding), name)
	r.note("fault: %s, victim %s", name, victim)
	r.faultsDone[name]++
	if r.changing.Load() {
		r.tally["during a change"]++
	}
	if r.holding > 0 {
		r.tally["during another fault"]++
	}
	from := r.now()
	r.struckAt.Store(from)
	r.holding++
	f.strike(scene{r, rand.New(rand.NewSource(rng.Int63())), victim, func() { hold(victim) }})
	r.holding--
	r.spans = append(r.spans, span{from, r.now()})
	r.note("fault over: %s", name)
	return true
}
