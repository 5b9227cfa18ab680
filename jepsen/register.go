package main

import "slices"

import "time"

// A register: GET, SET, and compare-and-set by a script. Every operation returns the value that it found.

const casScript = `local old = redis.call('GET', KEYS[1]) or '0'
if old == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return old`

func readRegister(c *client) error { return c.recordCommand(op{Kind: read}, "GET", c.key) }

// Writes to most registers pause for this long when a fault begins, and then go wherever a random node sends the client. This
// exposes stale reads. A read of a key with an uncommitted write waits, so a deposed primary can return stale values only for
// keys that it has not written.
const restAfterFault = 1500 * time.Millisecond

func writeRegister(c *client) error {
	if c.key != "{register-0}" && c.round.now() < c.round.struckAt.Load()+int64(restAfterFault) {
		c.disconnect()
		return nil
	}
	value, expected := c.newValue(), c.lastWritten
	c.lastWritten = value
	if c.rng.Intn(2) == 0 {
		return c.recordCommand(op{Kind: write, Value: value}, "SET", c.key, value, "GET")
	}
	return c.recordCommand(op{Kind: cas, Value: value, Args: []int{expected}}, "EVAL", casScript, 1, c.key, expected, value)
}

func checkRegister(ops []op) error {
	seen := map[int]bool{}
	for _, o := range ops {
		if o.Outcome == ok {
			seen[o.Seen[0]] = true
		}
	}
	for _, o := range slices.Backward(ops) {
		if o.Kind == cas && seen[o.Value] { // The operation succeeded, so it saw the value that it expected.
			seen[o.Args[0]] = true
		}
	}
	return linearizable(ops, seen, func(value int, o op) (bool, int) {
		legal := o.Outcome == unknown || o.Seen[0] == value
		if o.Kind == write || o.Kind == cas && o.Args[0] == value {
			return legal, o.Value
		}
		return legal, value
	})
}
