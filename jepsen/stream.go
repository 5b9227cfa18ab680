package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const manyEvents = 1000

// A stream is a consumer of the cluster's change stream. It keeps a copy of the bank, and applies a transaction across nodes when
// all its parts have arrived.
type stream struct {
	round *round
	stops atomic.Bool
	// Once the clients have ended, the consumer no longer reads one event at a time. A snapshot would take minutes that way.
	hurries atomic.Bool
	ended   chan struct{}

	mu           sync.Mutex
	slot, cursor string  // The cursor is empty until the CDC slot exists.
	keySlots     []int64 // The hash slots of copiedKeys.
	bank         bankCopy
	held         []transaction
}

type event struct {
	Op    string
	After struct {
		Command string
		Args    []any
		Slots   [][2]int64 // The ranges of hash slots that a flush covers, or none for all slots.
	}
	Source struct{ Seq, Tick int64 }
}

func (e event) arg(i int) string { return fmt.Sprint(e.After.Args[i]) }

// A transaction has the events of one group's transaction that concern the bank or name a part.
type transaction []event

func (r *round) followStream() *stream {
	s := &stream{round: r, ended: make(chan struct{})}
	go func() {
		defer close(s.ended)
		for rng := rand.New(rand.NewSource(r.seed)); !s.stops.Load(); time.Sleep(upTo(rng, 400*time.Millisecond)) {
			if err := s.step(pick(rng, r.members()), pick(rng, []int{1, manyEvents})); err != nil {
				r.note("change stream: %v", err)
			}
		}
	}()
	return s
}

func (s *stream) stop() {
	s.stops.Store(true)
	<-s.ended
}

// step reads until it has caught up. The harness removes nodes without waiting for consumers and damages WALs, so the stream may
// be lost. A new one then begins with a snapshot.
func (s *stream) step(n *node, limit int) error {
	for len(s.keySlots) < len(copiedKeys) {
		slot, err := n.admin.Do(background, "CLUSTER", "KEYSLOT", copiedKeys[len(s.keySlots)]).Int64()
		if err != nil {
			return err
		}
		s.keySlots = append(s.keySlots, slot)
	}
	if s.cursor == "" {
		_ = n.do("CDC.SLOT", "DROP", s.slot) // A slot that stays behind harms nothing.
		s.slot = fmt.Sprint("bank-", s.round.now())
		if err := n.do("CDC.SLOT", "CREATE", s.slot, 0, "CLUSTER"); err != nil {
			return err
		}
		s.round.note("change stream: %s begins", s.slot)
		s.cursor = "@" + s.slot
	}
	for more := true; more && !s.stops.Load(); {
		if s.hurries.Load() {
			limit = manyEvents
		}
		reply, err := n.admin.Do(background, "CDC.READ", "*", s.cursor, "LIMIT", limit, "PARTS", "YES").StringSlice()
		if errorCode(err) == "CURSORTOOOLD" {
			s.mu.Lock()
			s.cursor, s.bank, s.held = "", bankCopy{}, nil
			s.mu.Unlock()
			s.round.streamsLost.Add(1)
		}
		if err != nil {
			return err
		}
		s.cursor, more = reply[0], len(reply) > 1
		s.take(reply[1:])
	}
	return n.do("CDC.SLOT", "ADVANCE", s.slot, s.cursor)
}

func (s *stream) take(texts []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	isPastSnapshot := len(texts) == 0
	for _, text := range texts {
		var e event
		must(json.Unmarshal([]byte(text), &e))
		if e.Source.Seq == 1 {
			s.held = append(s.held, nil)
		}
		if e.Op == "m" || len(e.After.Args) > 0 && contains(copiedKeys, e.arg(0)) {
			s.held[len(s.held)-1] = append(s.held[len(s.held)-1], e)
		}
		if e.After.Command == "FLUSHALL" {
			s.held[len(s.held)-1] = append(s.held[len(s.held)-1], s.deletionsOf(e)...)
		}
		isPastSnapshot = e.Source.Tick != 0
	}
	var ready []transaction
	ready, s.held = splitWhole(s.held)
	before := s.bank
	for _, t := range ready {
		for _, e := range t {
			s.apply(e)
		}
	}
	if isPastSnapshot && (before.balances != s.bank.balances || len(before.ledger) != len(s.bank.ledger)) {
		s.bank.kind, s.bank.origin = "states of the stream", fmt.Sprintf("the change stream at %.3f s", time.Since(s.round.began).Seconds())
		s.round.copies.add(s.bank)
	}
}

// deletionsOf returns a DEL for each key of the bank that a flush covers. A snapshot has a flush for each full sync in its WAL.
func (s *stream) deletionsOf(flush event) (deletions []event) {
	for i, slot := range s.keySlots {
		ranges := flush.After.Slots
		if len(ranges) == 0 || len(filter(ranges, func(r [2]int64) bool { return r[0] <= slot && slot <= r[1] })) > 0 {
			deletion := flush
			deletion.After.Command, deletion.After.Args = "DEL", []any{copiedKeys[i]}
			deletions = append(deletions, deletion)
		}
	}
	return deletions
}

// splitWhole holds back the transactions that lack a part, and whatever follows them on their keys.
func splitWhole(all []transaction) (ready, held []transaction) {
	missing := map[string]int{}
	for _, t := range all {
		for _, e := range filter(t, func(e event) bool { return e.Op == "m" }) {
			if _, found := missing[e.arg(0)]; !found {
				missing[e.arg(0)], _ = strconv.Atoi(e.arg(1))
			}
			missing[e.arg(0)]--
		}
	}
	for hasSpread := true; hasSpread; {
		ready, held, hasSpread = nil, nil, false
		heldKeys := map[string]bool{}
		for _, t := range all {
			if len(filter(t, func(e event) bool { return missing[e.arg(0)] > 0 || heldKeys[e.arg(0)] })) == 0 {
				ready = append(ready, t)
				continue
			}
			held = append(held, t)
			for _, e := range t {
				heldKeys[e.arg(0)] = true
				if e.Op == "m" && missing[e.arg(0)] <= 0 {
					missing[e.arg(0)], hasSpread = 1, true
				}
			}
		}
	}
	return ready, held
}

// accountOf returns the number of an account, or -1 for the ledger.
func accountOf(key string) int {
	account := accounts - 1
	for account >= 0 && copiedKeys[1+account] != key {
		account--
	}
	return account
}

func (s *stream) apply(e event) {
	switch {
	case e.Op == "m":
	case e.After.Command == "RPUSH":
		s.bank.ledger = append(s.bank.ledger, numbersOf(e.After.Args[1:])...)
	case e.After.Command == "SET":
		s.bank.balances[accountOf(e.arg(0))] = numbersOf(e.After.Args[1])[0]
	case e.After.Command == "DEL" && e.Source.Tick == 0: // A snapshot's WAL deletes the keys of a slot that has left or is copied again.
		if account := accountOf(e.arg(0)); account >= 0 {
			s.bank.balances[account] = 0
		} else {
			s.bank.ledger = nil
		}
	default:
		s.round.trouble(fmt.Errorf("the change stream has an event that no client caused: %v", e))
	}
}

// awaitEnd waits until the consumer's copy equals the final read, which has the balances and then the ledger.
func (s *stream) awaitEnd(final []int) error {
	s.hurries.Store(true)
	return within(progressLimit, "the change stream", func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if !equal(append(s.bank.balances[:], s.bank.ledger...), final) {
			return fmt.Errorf("it has %v and %d transfers, holds %v, and the cluster has %v and %d", s.bank.balances, len(s.bank.ledger),
				s.held, final[:accounts], len(final)-accounts)
		}
		return nil
	})
}
