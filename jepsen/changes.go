package main

import (
	"errors"
	"fmt"
	"math/rand"
	"strings"
	"time"
)

// Changes are an operator's actions on the cluster. They run one at a time, whatever faults are active.
var changes = map[string]func(*round, *rand.Rand) error{
	"migrate":         migrate,
	"failover":        failover,
	"checkpoint":      checkpoint,
	"replace-node":    replaceNode,
	"grow-and-shrink": growAndShrink,
	"backup":          backUp,
	"cutover":         cutOver,
}

func (r *round) runChanges(rng *rand.Rand) {
	for {
		for _, name := range shuffled(rng, r.changes) {
			time.Sleep(upTo(rng, time.Second))
			if r.faultsOver.Load() {
				return
			}
			r.operator.Lock()
			r.note("change: %s", name)
			r.changing.Store(true)
			err := changes[name](r, rng)
			r.changing.Store(false)
			r.operator.Unlock()
			if r.trouble(err) {
				return
			}
			r.changesDone[name]++
		}
	}
}

// inviteFault asks for a fault and a burst of writes now. It precedes a step that takes only milliseconds, which faults and
// writes would rarely hit by chance.
func (r *round) inviteFault() {
	r.burst()
	select {
	case r.invitation <- struct{}{}:
	default:
	}
}

func (r *round) moveSlots(slots []string, to int32) error {
	return r.onPrimary(to, func(n *node) error {
		var out strings.Builder
		cmd := child(r.moonctl, "slots", "move", strings.Join(slots, ","), "--to", n.addr(), "-h", n.ip(), "-p", "6379", "--yes")
		cmd.Stdout, cmd.Stderr = &out, &out
		r.inviteFault()
		r.note("%v", cmd.Args[1:])
		must(cmd.Start())
		defer time.AfterFunc(patience, func() { _ = cmd.Process.Kill() }).Stop()
		err := cmd.Wait()
		r.note("moonctl: %v: %q", err, &out)
		if err != nil {
			return fmt.Errorf("moonctl: %w: %q", err, &out)
		}
		return nil
	})
}

// migrateTo gives a group half of the slots that have keys.
func (r *round) migrateTo(g int32, rng *rand.Rand) error {
	slots := shuffled(rng, r.slots)[:(len(r.slots)+1)/2]
	return until("moving slots", func() error { return r.moveSlots(slots, g) })
}

func migrate(r *round, rng *rand.Rand) error {
	for _, g := range shuffled(rng, lastingGroups) {
		if err := r.migrateTo(g, rng); err != nil {
			return err
		}
	}
	return nil
}

func failover(r *round, rng *rand.Rand) error {
	r.inviteFault()
	return until("a planned failover", func() error { return pick(rng, r.members()).do("CLUSTER", "FAILOVER") })
}

func checkpoint(r *round, rng *rand.Rand) error {
	r.inviteFault()
	return until("a checkpoint", func() error { return pick(rng, r.members()).do("BGREWRITEAOF") })
}

// replaceNode adds a node to a group and removes an old member. Five nodes are Raft voters, so this usually changes the voters
// too.
func replaceNode(r *round, rng *rand.Rand) error {
	g := pick(rng, lastingGroups)
	old := pick(rng, r.group(g))
	if err := r.addNode(g); err != nil {
		return err
	}
	return r.removeNode(old, rng)
}

func growAndShrink(r *round, rng *rand.Rand) error {
	if err := r.addGroup(extraGroup); err != nil {
		return err
	}
	if err := r.migrateTo(extraGroup, rng); err != nil {
		return err
	}
	time.Sleep(upTo(rng, 5*time.Second))
	heirs := shuffled(rng, lastingGroups)
	if err := until("emptying a group", func() error { return r.emptyExtra(heirs[0]) }); err != nil {
		return err
	}
	if err := r.migrateTo(heirs[1], rng); err != nil {
		return err
	}
	if err := r.setMode(extraGroup, 1); err != nil {
		return err
	}
	for _, n := range r.group(extraGroup) {
		if err := r.removeNode(n, rng); err != nil {
			return err
		}
	}
	return nil
}

// emptyExtra moves all slots off the extra group. It checks the result on all members, since moonctl may have asked a
// partitioned one and seen nothing to move.
func (r *round) emptyExtra(heir int32) error {
	if err := r.moveSlots(r.slots, heir); err != nil {
		return err
	}
	for _, n := range r.group(extraGroup) {
		if err := noneNames(r.members(), n.ip(), "CLUSTER", "SLOTS"); err != nil {
			return err
		}
	}
	return nil
}

func (r *round) removeNode(n *node, rng *rand.Rand) error {
	id, err := n.id()
	if err != nil {
		return err
	}
	r.note("%s leaves", n)
	r.inviteFault()
	others, mates := without(r.members(), n), without(r.group(n.group.Load()), n)
	err = until("removing "+n.String(), func() error {
		if len(mates) > 0 && n.isPrimary() {
			r.note("failover: %v", pick(rng, mates).do("CLUSTER", "FAILOVER"))
		}
		return r.forget(id, others, rng)
	})
	if err == nil {
		n.retire()
	}
	return err
}

func (r *round) forget(id string, members []*node, rng *rand.Rand) error {
	r.note("forget: %v", pick(rng, members).do("CLUSTER", "FORGET", id))
	return noneNames(members, id, "CLUSTER", "NODES")
}

func noneNames(nodes []*node, name string, command ...any) error {
	for _, n := range nodes {
		text, err := n.text(command...)
		if err != nil {
			return err
		}
		if strings.Contains(text, name) {
			return errors.New(n.String() + " still names " + name)
		}
	}
	return nil
}
