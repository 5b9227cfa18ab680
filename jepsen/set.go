package main

import "fmt"

// A set that only grows. A read asks for the members between its two Args.

func addToSet(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "SADD", c.key, value)
}

func readOfNewest(c *client) op {
	last := c.newValue()
	return op{Kind: read, Args: []int{last - 20, last}}
}

func readOfAll(c *client) op { return op{Kind: final, Args: []int{0, c.newValue()}} }

func readNewMembers(c *client) error {
	o, command := readOfNewest(c), []any{"SMISMEMBER", c.key}
	for value := o.Args[0]; value <= o.Args[1]; value++ {
		command = append(command, value)
	}
	return c.record(o, func() (members []int, err error) {
		flags, err := c.numbers(command...)
		for i, flag := range flags {
			if flag == 1 {
				members = append(members, o.Args[0]+i)
			}
		}
		return members, err
	})
}

func readSet(c *client) error { return c.recordCommand(readOfAll(c), "SMEMBERS", c.key) }

// checkSet checks that a member appears only after its write began. Once it was acknowledged or seen, it must be in every later
// read exactly once. That is linearizability of each member, and needs no search.
func checkSet(ops []op) error { return checkMembers(ops, func(op) bool { return true }) }

// checkMembers is like checkSet, but later reads must contain a member only if an operation for which binds is true has shown
// it.
func checkMembers(ops []op, binds func(op) bool) error {
	writes, witness := map[int]op{}, map[int]op{}
	for _, o := range ops {
		shown := o.Seen
		if o.Kind == write {
			writes[o.Value], shown = o, []int{o.Value}
		}
		for _, value := range shown {
			if first, found := witness[value]; o.Outcome == ok && binds(o) && (!found || o.Return < first.Return) {
				witness[value] = o
			}
		}
	}
	for _, o := range filter(ops, op.reads) {
		has := map[int]bool{}
		for _, value := range o.Seen {
			if w, found := writes[value]; !found || w.Call > o.Return {
				return fmt.Errorf("%s has %d, which was not written", o, value)
			}
			if has[value] {
				return fmt.Errorf("%s has %d twice", o, value)
			}
			has[value] = true
		}
		for value := o.Args[0]; value <= o.Args[1]; value++ {
			if first, found := witness[value]; found && first.Return < o.Call && !has[value] {
				return fmt.Errorf("%s lacks %d after %s", o, value, first)
			}
		}
	}
	return nil
}
