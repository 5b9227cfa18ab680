package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// These faults damage the disk of one member. Another member of its group has an intact copy, so nothing may be lost.

// A damage is a disk fault. It is prepared while the victim runs, and the function that it returns is called after the victim
// was killed.
type damage func(s scene) func()

// damaged makes a fault that damages the victim's disk and kills the victim alone, its group or the whole cluster. The nodes
// restart in any order, some of them late.
func damaged(prepare damage) func(scene) {
	return func(s scene) {
		inflict := prepare(s)
		down := pick(s.rng, [][]*node{s.alone(), s.group(s.victim.group.Load()), s.members(), s.members()})
		killAtOnce(down)
		inflict()
		must(os.RemoveAll(s.victim.undoFile()))
		s.holdThen(func() {
			for _, n := range shuffled(s.rng, down) {
				s.note("%s returns", n)
				n.start()
				if s.rng.Intn(3) == 0 {
					time.Sleep(upTo(s.rng, 3*time.Second))
				}
			}
		})
	}
}

func (n *node) wal() string { return n.data() + "/log" }

func emptyWAL(s scene) func() {
	return func() { must(os.RemoveAll(s.victim.wal())) }
}

// editSegment passes one WAL segment to edit, with an offset in the later half of what was written to it.
func (s scene) editSegment(edit func(text []byte, at int) []byte) {
	names, err := filepath.Glob(s.victim.wal() + "/log-*")
	must(err)
	for _, name := range shuffled(s.rng, names) {
		text, err := os.ReadFile(name)
		must(err)
		if used := len(bytes.TrimRight(text, "\x00")); used > 2048 {
			at := used - 1 - s.rng.Intn(used/2)
			s.note("%s is damaged at byte %d of %d", name, at, used)
			must(os.WriteFile(name, edit(text, at), 0o600))
			s.tally["segments damaged"]++
			break
		}
	}
	// Left alone, the node sets a damaged WAL aside. An operator may cut it instead. Neither changes a WAL that merely ends early.
	if s.rng.Intn(2) == 0 {
		return
	}
	out, err := child(s.moonctl, "data", "repair", s.victim.data(), "--yes").CombinedOutput()
	s.note("moonctl data repair: %q", out)
	if err != nil {
		s.trouble(fmt.Errorf("moonctl data repair: %w: %q", err, out))
	}
}

func truncateWAL(s scene) func() {
	return func() { s.editSegment(func(text []byte, at int) []byte { return text[:at] }) }
}

func repairWAL(s scene) func() {
	return func() { s.editSegment(func(text []byte, at int) []byte { text[at] ^= 0x55; return text }) }
}

// copyFolder copies a folder while the process that writes it is frozen, as a hypervisor does.
func copyFolder(from, to string, signal func(syscall.Signal)) {
	signal(syscall.SIGSTOP)
	time.Sleep(20 * time.Millisecond) // System calls that have begun must end first.
	must(child("cp", "-a", from, to).Run())
	signal(syscall.SIGCONT)
}

// cloned starts copies of some members on spare hosts while the originals run. Each clone must be refused.
func cloned(s scene) {
	originals := append(s.alone(), shuffled(s.rng, without(s.members(), s.victim))...)
	hosts := s.group(spare)
	hosts = hosts[:1+s.rng.Intn(len(hosts))]
	for i, host := range hosts {
		copyFolder(originals[i].data(), host.data(), originals[i].signal)
		defer host.wipe()
	}
	if s.trouble(until("the calm after a snapshot", s.healthy)) {
		return
	}
	for i, host := range hosts {
		s.note("%s is a clone of %s", host, originals[i])
		defer end(s.launch("clones.log", "ip", host.commandLine()...))
	}
	for _, host := range hosts {
		s.trouble(until("refusing a clone", func() error {
			_, err := os.Stat(host.data() + "/raft/refused-clone")
			return err
		}))
	}
}

// rollBack takes a snapshot of the whole disk, and puts it back after further writes.
func rollBack(s scene) func() {
	snapshot := s.victim.disk() + ".snapshot"
	copyFolder(s.victim.data(), snapshot, s.victim.signal)
	s.burst()
	time.Sleep(time.Second + upTo(s.rng, 2*time.Second))
	s.trouble(until("the calm after a snapshot", s.healthy))
	return func() {
		must(os.RemoveAll(s.victim.data()))
		must(child("mv", snapshot, s.victim.data()).Run())
	}
}
