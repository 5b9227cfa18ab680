package main

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

// Around a fault or an operator's change, clients send burstFactor times as fast for burstLength.
const (
	burstFactor = 8
	burstLength = 200 * time.Millisecond
)

// A round is one test run on one cluster. The cluster forms, gets clients, faults and operator changes all at once, heals, and
// is read a last time.
type round struct {
	plan
	dir      string
	began    time.Time
	timeline *log.Logger
	nodes    []*node
	slots    []string // the slots that have keys; those that must stay together are joined by commas
	history  history
	copies   copies

	invitation                        chan struct{}
	burstUntil, struckAt              atomic.Int64
	changing, faultsOver, clientsOver atomic.Bool
	faultsDone, changesDone           counts
	operator                          sync.Mutex // An operator's change holds this lock, and so does a fault that allows no changes.
	replicaReads, streamsLost         atomic.Int64
	copiesChecked                     counts
	copiesRefused                     int

	// These fields belong to the nemesis, which injects the faults.
	holding      int // the number of faults that are active now
	spans        []span
	tally        counts
	writesUndone int

	mu        sync.Mutex
	troubles  []error // crashes, hangs, unexpected replies and checks without a result
	anomalies []error // the violations that a checker has proved
}

func runRound(p plan) *round {
	dir, err := os.MkdirTemp(p.folder, fmt.Sprintf("seed-%d-", p.seed))
	must(err)
	timeline, err := os.Create(filepath.Join(dir, "timeline.log"))
	must(err)
	defer timeline.Close()
	r := &round{plan: p, dir: dir, began: time.Now(), timeline: log.New(timeline, "", log.Lmicroseconds|log.LUTC),
		invitation: make(chan struct{}), faultsDone: counts{}, changesDone: counts{}, tally: counts{}}
	redis.SetLogger(r)
	for h := host(1); h <= hostCount; h++ {
		n := newNode(r, h)
		defer n.close()
		r.nodes = append(r.nodes, n)
	}
	if !r.trouble(r.formCluster()) && !r.trouble(r.prepare()) && !(r.hasCopies() && r.trouble(r.startCopies())) {
		r.stress()
		r.judge()
	}
	r.stopCopies()
	if r.failed() && r.plant == "" {
		r.keep()
	} else {
		must(os.RemoveAll(dir))
	}
	return r
}

func (r *round) now() int64 { return int64(time.Since(r.began)) }
func (r *round) burst()     { r.burstUntil.Store(r.now() + int64(burstLength)) }

func (r *round) note(format string, args ...any) {
	r.timeline.Printf("%.3f %s", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
}

// trouble fails the round if err is not nil, and reports whether it did.
func (r *round) trouble(err error) bool {
	if err != nil {
		r.note("trouble: %v", err)
		r.mu.Lock()
		defer r.mu.Unlock()
		r.troubles = append(r.troubles, err)
	}
	return err != nil
}

// Printf receives the complaints of go-redis, such as an unexpected reply. A failed dial is none, because faults cause it.
func (r *round) Printf(_ context.Context, format string, args ...any) {
	if !strings.Contains(format, "failed to dial") {
		r.trouble(fmt.Errorf("go-redis: "+format, args...))
	}
}

func (r *round) troubled() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.troubles) > 0
}

func (r *round) failed() bool { return len(r.anomalies) > 0 || r.troubled() }

// eachKey repeats a step for every key of every workload until it has worked.
func (r *round) eachKey(what string, step func(*client) error) error {
	for _, name := range r.workloads {
		for _, key := range keysOf(name) {
			c := newClient(r, name, key, 0, r.seed)
			err := until(what+" of "+key, func() error { return step(c) })
			c.disconnect()
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *round) prepare() error {
	if r.plant != "" {
		if text, _ := os.ReadFile(r.nodes[0].logFile()); !strings.Contains(string(text), "planted:") {
			fatal("%s takes no planted mistakes: set MOON_PLANTED_BIN to a debug or sanitizer build", r.moon)
		}
	}
	return r.eachKey("the setup", func(c *client) error {
		var slots []string
		for _, name := range filter(c.names, func(name string) bool { return !isFixed(name) }) {
			slot, err := r.nodes[0].text("CLUSTER", "KEYSLOT", name)
			if err != nil {
				return err
			}
			slots = append(slots, slot)
		}
		together := strings.Join(slots, ",")
		r.note("%s is in slot %s", c.key, together)
		if isAcross(c.workload) { // These keys stay on several groups, and move one by one.
			for _, slot := range slots {
				r.slots = append(without(r.slots, slot), slot)
			}
			return nil
		}
		r.slots = append(without(r.slots, together), together)
		if len(slots) > 1 {
			return r.moveSlots([]string{together}, firstGroup)
		}
		if setup := workloads[c.workload].setup; setup != nil {
			c.greeting = ping // The workload's usual first command may need something that the setup creates.
			return c.route(func() error { return setup(c) })
		}
		return nil
	})
}

func (r *round) stress() {
	var clients sync.WaitGroup
	rng := rand.New(rand.NewSource(r.seed))
	for _, name := range r.workloads {
		for _, key := range keysOf(name) {
			for id := range clientsPerKey {
				c := newClient(r, name, key, id, rng.Int63())
				clients.Go(c.run)
			}
		}
	}
	changesOver, changesRng := make(chan struct{}), rand.New(rand.NewSource(rng.Int63()))
	go func() { defer close(changesOver); r.runChanges(changesRng) }()
	r.runFaults(rng)
	<-changesOver
	if r.hasCopies() {
		end(r.copies.archiver)
	}
	r.clientsOver.Store(true)
	clients.Wait()
}

// awaitProgress waits until every key has been both written and read again.
func (r *round) awaitProgress(limit time.Duration) error {
	since := r.now()
	return within(limit, "the clients", func() error {
		for _, name := range r.workloads {
			for _, key := range keysOf(name) {
				if !r.history.served(key, since) {
					return fmt.Errorf("%s is not served", key)
				}
			}
		}
		return nil
	})
}

func (r *round) judge() {
	r.note("final reads")
	for _, n := range r.nodes {
		n.setClock(2 * longestJump) // This ends the leases of queued messages, whichever clock granted them.
	}
	if r.trouble(r.eachKey("the final read", func(c *client) error { return workloads[c.workload].final(c) })) {
		return
	}
	for _, name := range r.workloads {
		for _, key := range keysOf(name) {
			switch err := workloads[name].verdict(r.history.possible(key), r.mode, r.spans); {
			case err == errUndecided:
				r.trouble(fmt.Errorf("%s: %w", key, err))
			case err != nil:
				r.anomalies = append(r.anomalies, fmt.Errorf("%s: %w", key, err))
			}
		}
	}
	if r.hasCopies() {
		r.judgeCopies()
	}
	if !r.failed() && !r.trouble(until("the last recovery", r.healthy)) {
		r.trouble(until("comparing replicas", r.replicasEqual))
	}
}
