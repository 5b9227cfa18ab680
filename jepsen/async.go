package main

import (
	"fmt"
	"time"
)

// A list in an async group. Every operation returns the whole list. The mode promises less than linearizability:
//
//   - The list holds only values that were written, once each, and keeps their order.
//   - Only an unplanned failover or a power loss drops values, and only the newest. A planned failover or a migration drops none.
//   - What was dropped never shows again, because a replaced primary gives no answers.

const (
	appendAndReturn = `redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('LRANGE', KEYS[1], 0, -1)`
	// A failover that a fault has triggered can finish this long after the fault has ended.
	aftermath = int64(5 * time.Second)
	// A replica leaves the in-sync set when it lags by ten seconds, so no fault drops a value that is older than this.
	oldestLoss = int64(15 * time.Second)
)

func appendAndRead(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "EVAL", appendAndReturn, 1, c.key, value)
}

func readWholeList(c *client) error {
	if c.id == readingClient && c.rng.Intn(3) == 0 {
		c.disconnect() // A replaced primary that kept serving would never redirect this client to its successor.
	}
	return c.recordCommand(op{Kind: read}, "LRANGE", c.key, 0, -1)
}

// A sighting is what the history shows about one value of the list.
type sighting struct {
	index, before int // the value's position in the list, and its predecessor
	first, last   op  // among the operations that saw the value: the first to return and the last to be called
}

func sightings(ops []op) (map[int]*sighting, error) {
	writes, seen := map[int]op{}, map[int]*sighting{}
	for _, o := range filter(ops, func(o op) bool { return o.Kind == write }) {
		writes[o.Value] = o
		if o.Outcome == ok && (len(o.Seen) == 0 || o.Seen[len(o.Seen)-1] != o.Value) {
			return nil, fmt.Errorf("%s did not end the list", o)
		}
	}
	for _, o := range ops {
		before := 0
		for index, value := range o.Seen {
			s := seen[value]
			if s == nil {
				s = &sighting{index, before, o, o}
				seen[value] = s
			}
			if w, found := writes[value]; !found || w.Call > o.Return {
				return nil, fmt.Errorf("%s has %d, which was not written", o, value)
			}
			if s.index != index || s.before != before {
				return nil, fmt.Errorf("%s and %s have %d in different places", s.first, o, value)
			}
			if o.Return < s.first.Return {
				s.first = o
			}
			if o.Call > s.last.Call {
				s.last = o
			}
			before = value
		}
	}
	return seen, nil
}

func checkAsync(ops []op, faults []span) error {
	seen, err := sightings(ops)
	if err != nil {
		return err
	}
	for value, s := range seen {
		var missed *op // the first operation to show that the value is gone
		for i := range ops {
			o := &ops[i]
			lacks := o.Outcome == ok && (len(o.Seen) <= s.index || o.Seen[s.index] != value)
			if lacks && o.Call > s.first.Return && (missed == nil || o.Return < missed.Return) {
				missed = o
			}
		}
		if missed == nil {
			continue
		}
		if missed.Return < s.last.Call {
			return fmt.Errorf("%d is in %s, not in %s, and again in %s", value, s.first, missed, s.last)
		}
		explains := func(f span) bool {
			return f.from < missed.Return && s.last.Call < f.to+aftermath && f.from < s.first.Return+oldestLoss
		}
		if len(filter(faults, explains)) == 0 {
			return fmt.Errorf("%d is in %s and not in %s, and no fault explains that", value, s.first, missed)
		}
	}
	return nil
}
