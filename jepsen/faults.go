package main

import (
	"os"
	"strings"
	"syscall"
	"time"
)

// A fault is injected, lasts for a while, and is undone.
type fault struct {
	strike func(scene)
	traits trait
}

type trait int

const (
	survivable trait = 1 << iota // The fault hits one node, so a healthy cluster must keep serving.
	kills                        // The fault restarts nodes.
	onDisk                       // The fault strikes the disk of a member of the first group.
	forgets                      // The fault makes nodes lose data.
	timed                        // The fault checks how soon the cluster serves, so nothing else may happen meanwhile.
)

var faults = map[string]fault{
	"kill":           {func(s scene) { s.killFor(s.alone(), nil) }, survivable | kills},
	"kill-group":     {func(s scene) { s.killFor(s.group(s.victim.group.Load()), nil) }, kills},
	"kill-all":       {func(s scene) { s.killFor(s.members(), nil) }, kills},
	"lossy":          {lossy, kills},
	"restart":        {func(s scene) { s.victim.kill(); s.victim.start() }, kills},
	"pause":          {pause, survivable},
	"isolate":        {func(s scene) { s.holdThen(partition(s.alone(), s.others())) }, survivable},
	"one-way":        {oneWay, 0},
	"halves":         {func(s scene) { s.split(0) }, 0},
	"bridge":         {func(s scene) { s.split(1) }, 0},
	"cuts":           {cutAroundCore, timed},
	"clock-jump":     {clockJump, 0},
	"disk-full":      {diskFull, survivable | onDisk},
	"disk-hang":      {func(s scene) { s.hangDisk("hang") }, survivable | onDisk},
	"disk-stall":     {func(s scene) { s.hangDisk("stall") }, survivable | onDisk},
	"disk-error":     {diskError, survivable | onDisk | kills},
	"disk-lost":      {diskLost, survivable | onDisk | kills | forgets},
	"power-loss":     {func(s scene) { s.killFor(s.alone(), s.alone()) }, survivable | onDisk | kills | forgets},
	"power-loss-all": {powerLossOfAll, kills | forgets},
	"wal-emptied":    {damaged(emptyWAL), kills | forgets},
	"wal-truncated":  {damaged(truncateWAL), kills | forgets},
	"wal-repaired":   {damaged(repairWAL), kills | forgets},
	"site-cut":       {siteCut, forgets},
	"rolled-back":    {damaged(rollBack), kills | forgets},
	"cloned":         {cloned, timed},
	"old-copies":     {oldCopies, timed},
}

func (f fault) is(t trait) bool { return f.traits&t != 0 }

const longestJump = time.Hour

func (s scene) alone() []*node  { return []*node{s.victim} }
func (s scene) others() []*node { return without(s.nodes, s.victim) }

func (s scene) holdThen(undo func()) {
	s.hold()
	undo()
}

func killAtOnce(nodes []*node) {
	for _, n := range nodes {
		n.signal(syscall.SIGSTOP) // Stopping them first makes them all die at the same moment.
	}
	for _, n := range nodes {
		n.kill()
	}
}

// killFor kills nodes for the length of the fault. Those in powerless also lose their unsynced writes.
func (s scene) killFor(nodes, powerless []*node) {
	killAtOnce(nodes)
	for _, n := range powerless {
		n.losePower(s.rng)
	}
	s.holdThen(func() {
		for _, n := range shuffled(s.rng, nodes) {
			n.start()
		}
	})
}

// powerLossOfAll cuts the power of all nodes. Only the mode sync-fsync promises to survive that. In the others the
// nodes are only killed, unless the one workload is async, which allows for the loss.
func powerLossOfAll(s scene) {
	if s.mode == "sync" || s.mode == "async" && len(filter(s.workloads, isAcross)) > 0 {
		s.killFor(s.members(), nil)
	} else {
		s.killFor(s.members(), s.members())
	}
}

// diskLost brings the node back empty at its old address. An operator then adds it to the cluster in place of the old node.
func diskLost(s scene) {
	id, err := s.victim.id()
	if s.trouble(err) {
		return
	}
	s.victim.kill()
	s.victim.wipe()
	s.holdThen(func() {
		if !s.trouble(s.join(s.victim, firstGroup)) {
			s.trouble(until("forgetting a lost node", func() error { return s.forget(id, s.members(), s.rng) }))
		}
	})
}

// lossy stops some of the victim's connections to its group, for less than a lease, and then kills it. So the streams of its
// shards end at different moments, and what it has sent since never arrives, as it would after a plain kill.
func lossy(s scene) {
	mates := without(s.group(s.victim.group.Load()), s.victim)
	reset := dropSome(s.victim, mates, s.rng.Uint32())
	s.burst()
	time.Sleep(burstLength + upTo(s.rng, burstLength))
	s.victim.kill()
	reset()
	s.holdThen(s.victim.start)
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

// clockJump leaves the clocks wrong, so later faults hit nodes that disagree about the time.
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

func (s scene) hangDisk(how string) {
	s.orderDisk(how, s.victim.data())
	s.holdThen(s.victim.mendDisk)
}

// After a disk error, a node's WAL accepts no writes until the node restarts.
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
	// Use up the disk space that the WAL has preallocated. The key's slot, 3300, never leaves the first group.
	filler := strings.Repeat("x", 1<<20)
	_ = s.onPrimary(firstGroup, func(n *node) (err error) {
		for i := 0; i < 16 && err == nil; i++ {
			err = n.do("SET", "{b}filler", filler, "PX", 1000)
		}
		return err
	})
	s.holdThen(s.victim.mendDisk)
}
