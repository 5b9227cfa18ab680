package main

import (
	"errors"
	"fmt"
)

// The workload for an MQ queue. A read pops a message and usually acknowledges it. Unacknowledged messages are delivered again
// when their lease ends.

func createQueue(c *client) error {
	_, err := c.do("MQ", "CREATE", c.key, "MAXDELIVERY", 0, "LEASE", 2000)
	return err
}

func pushMessage(c *client) error {
	if c.rng.Intn(3) == 0 { // This keeps the queue short, so that pops meet fresh pushes.
		return popMessage(c)
	}
	value := c.newValue()
	return c.record(op{Kind: write, Value: value}, func() ([]int, error) {
		_, err := c.do("MQ", "PUSH", c.key, "n", value)
		return nil, err
	})
}

func popMessage(c *client) error {
	_, err := consume(c, c.rng.Intn(10) > 0)
	return err
}

func consume(c *client, acknowledge bool) (found bool, err error) {
	var id any
	var value int
	err = c.record(op{Kind: read}, func() ([]int, error) {
		reply, err := c.do("MQ", "POP", c.key)
		if err != nil || len(reply.([]any)) == 0 {
			return nil, err
		}
		message := reply.([]any)[0].([]any) // A message is its id and a list of fields and values.
		id, value, found = message[0], numbersOf(message[1])[1], true
		return []int{value}, nil
	})
	if found && acknowledge {
		err = c.recordCommand(op{Kind: ack, Value: value}, "MQ", "ACK", c.key, id)
	}
	return found, err
}

func drainQueue(c *client) (err error) {
	for found := true; found && err == nil; {
		found, err = consume(c, true)
	}
	if err != nil {
		return err
	}
	return c.route(func() error {
		left, err := c.numbers("MQ", "LEN", c.key)
		if err == nil && left[0] > 0 {
			return errors.New("some messages are not delivered again")
		}
		return err
	})
}

// checkQueue checks that only pushed messages are delivered, repeatedly until they are acknowledged, and never afterwards.
func checkQueue(ops []op) error {
	pushes, removals, maybeRemoved := map[int]op{}, map[int]op{}, map[int]bool{}
	for _, o := range ops {
		switch {
		case o.Kind == write:
			pushes[o.Value] = o
		case o.Kind == ack && o.Outcome == unknown:
			maybeRemoved[o.Value] = true
		case o.Kind == ack && o.Seen[0] == 1:
			if first, found := removals[o.Value]; found {
				return fmt.Errorf("both %s and %s removed the message", first, o)
			}
			removals[o.Value], maybeRemoved[o.Value] = o, true
		}
	}
	for _, o := range ops {
		if o.Kind == write && o.Outcome == ok && !maybeRemoved[o.Value] {
			return fmt.Errorf("%s was acknowledged and is lost", o)
		}
		if o.Kind != read || len(o.Seen) == 0 {
			continue
		}
		if push, found := pushes[o.Seen[0]]; !found || push.Call > o.Return {
			return fmt.Errorf("%s got a message that was not pushed", o)
		}
		if removal, found := removals[o.Seen[0]]; found && removal.Return < o.Call {
			return fmt.Errorf("%s came after %s", o, removal)
		}
		if !maybeRemoved[o.Seen[0]] {
			return fmt.Errorf("the message of %s is lost", o)
		}
	}
	return nil
}
