package main

import (
	"fmt"
	"math/rand"
	"os"
	"strings"
	"syscall"
	"time"
)

// A scene is what a fault works on. Its victim is mostly a primary.
type scene struct {
	*round
	rng    *rand.Rand
	victim *node
}

// A fault strikes, holds for a while, and is undone.
var faults = map[string]func(scene){
	"kill":       func(s scene) { s.killFor(s.alone()) },
	"kill-group": func(s scene) { s.killFor(s.group(s.victim.group.Load())) },
	"kill-all":   func(s scene) { s.killFor(s.members()) },
	"restart":    func(s scene) { s.victim.kill(); s.victim.start() },
	"pause":      pause,
	"isolate":    func(s scene) { s.holdThen(partition(s.alone(), s.others())) },
	"one-way":    oneWay,
	"halves":     func(s scene) { s.split(0) },
	"bridge":     func(s scene) { s.split(1) },
	"clock-jump": clockJump,
	"disk-full":  diskFull,
	"disk-hang":  func(s scene) { s.orderDisk("hang", s.victim.data()); s.holdThen(s.victim.mendDisk) },
	"disk-error": diskError,
}

const longestJump = time.Hour

// runFaults strikes at least once, and demands progress after each fault.
func (r *round) runFaults(rng *rand.Rand) {
	defer r.faultsOver.Store(true)
	for began := time.Now(); ; {
		for _, name := range shuffled(rng, r.faults) {
			r.strike(name, rng)
			if rng.Intn(3) > 0 { // else the next fault meets replicas that are still catching up
				r.trouble(until("recovery from "+name, r.healthy))
			}
			if r.troubled() || r.trouble(r.awaitProgress()) || time.Since(began) > r.length && len(r.faultsDone) > 0 {
				return
			}
		}
	}
}

func (r *round) strike(name string, rng *rand.Rand) {
	candidates, onDisk := r.members(), strings.HasPrefix(name, "disk")
	if onDisk {
		// A primary that is alone with a bad disk serves reads of what it could not store: docs/operating/node.md.
		candidates = filter(r.group(trio), func(n *node) bool { return n.do("PING") == nil })
	}
	if primaries := filter(candidates, (*node).isPrimary); rng.Intn(4) > 0 && len(primaries) > 0 {
		candidates = primaries
	}
	if len(candidates) == 0 {
		return
	}
	s := scene{r, rand.New(rand.NewSource(rng.Int63())), pick(rng, candidates)}
	r.struckAt.Store(r.now())
	select {
	case <-r.invitation:
	case <-time.After(time.Second):
		r.burst()
	}
	time.Sleep(upTo(rng, burstLength))
	if onDisk && !(s.victim.joined.Load() && s.victim.group.Load() == trio) {
		return // it is new, and may rightly refuse to begin on a bad disk
	}
	fmt.Printf("  %3.0f s, %5d operations: %s\n", time.Since(r.began).Seconds(), r.history.size(), name)
	r.note("fault: %s, victim %s", name, s.victim)
	r.faultsDone[name]++
	if r.changing.Load() {
		r.faultsInChanges++
	}
	r.struckAt.Store(r.now())
	faults[name](s)
	r.note("fault over")
}

func (s scene) alone() []*node  { return []*node{s.victim} }
func (s scene) others() []*node { return without(s.nodes, s.victim) }

// Some faults end before a lease does, most well after a failover.
func (s scene) holdThen(undo func()) {
	time.Sleep(500*time.Millisecond + upTo(s.rng, 4*time.Second))
	undo()
}

func (s scene) killFor(nodes []*node) {
	for _, n := range nodes {
		n.signal(syscall.SIGSTOP) // so that all die at one moment
	}
	for _, n := range nodes {
		n.kill()
	}
	s.holdThen(func() {
		for _, n := range shuffled(s.rng, nodes) {
			n.start()
		}
	})
}

func pause(s scene) {
	s.victim.signal(syscall.SIGSTOP)
	s.holdThen(func() { s.victim.signal(syscall.SIGCONT) })
}

func oneWay(s scene) {
	mates := without(s.group(s.victim.group.Load()), s.victim)
	ends := shuffled(s.rng, [][]*node{s.alone(), pick(s.rng, [][]*node{s.others(), mates})})
	s.note("%v cannot send to %v", ends[0], ends[1])
	s.holdThen(drop(ends[0], ends[1]))
}

// split cuts the cluster in two, except for some nodes that reach both halves.
func (s scene) split(bridges int) {
	nodes := shuffled(s.rng, s.members())[bridges:]
	a, b := nodes[:len(nodes)/2], nodes[len(nodes)/2:]
	s.note("%v is cut from %v", a, b)
	s.holdThen(partition(a, b))
}

// The clocks stay wrong, so the faults that follow meet nodes that disagree about the time.
func clockJump(s scene) {
	for _, n := range s.nodes {
		ahead := upTo(s.rng, 2*longestJump).Truncate(time.Minute) - longestJump
		s.note("the clock of %s is ahead by %s", n, ahead)
		n.setClock(ahead)
	}
}

func (s scene) orderDisk(what, files string) {
	must(os.WriteFile(s.victim.diskOrder(), []byte(what+" "+files), 0o600))
}

// A log that has failed takes no writes until its node restarts.
func diskError(s scene) {
	s.orderDisk("fail", "log-")
	s.holdThen(s.victim.kill)
	s.victim.mendDisk()
	s.victim.start()
}

func diskFull(s scene) {
	must(until("shrinking a disk", func() error {
		var disk syscall.Statfs_t
		must(syscall.Statfs(s.victim.disk(), &disk))
		return s.victim.resizeDisk((disk.Blocks - disk.Bfree) * uint64(disk.Bsize))
	}))
	// Use up the room that the log has reserved. The key's slot, 3300, never leaves the trio.
	filler := strings.Repeat("x", 1<<20)
	_ = s.onPrimary(trio, func(n *node) (err error) {
		for i := 0; i < 16 && err == nil; i++ {
			err = n.do("SET", "{b}filler", filler, "PX", 1000)
		}
		return err
	})
	s.holdThen(s.victim.mendDisk)
}
