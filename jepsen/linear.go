package main

import (
	"errors"
	"fmt"
	"math"

	"github.com/anishathalye/porcupine"
)

var errUndecided = errors.New("the checker ran out of time")

// linearizable checks a history against a model whose state is a number, at first 0. Writes of unknown outcome are left
// out unless their value was seen: they explain nothing, and each doubles the search.
func linearizable(ops []op, seen map[int]bool, step func(state int, o op) (legal bool, next int)) error {
	ops = filter(ops, func(o op) bool { return o.Outcome == ok || seen[o.Value] })
	var events []porcupine.Operation
	for i, o := range ops {
		if o.Outcome == unknown {
			o.Return = math.MaxInt64
		}
		events = append(events, porcupine.Operation{Input: i, Call: o.Call, Return: o.Return})
	}
	placed := make([]bool, len(ops))
	model := porcupine.Model{
		Init: func() any { return 0 },
		Step: func(state, input, _ any) (bool, any) {
			i := input.(int)
			legal, next := step(state.(int), ops[i])
			placed[i] = placed[i] || legal
			return legal, next
		},
	}
	switch porcupine.CheckOperationsTimeout(model, events, patience) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return errUndecided
	}
	for i, o := range ops {
		if !placed[i] && o.Outcome == ok {
			return fmt.Errorf("not linearizable: no order gets past %s", o)
		}
	}
	return errors.New("not linearizable")
}

// linearizableInOrder checks a history in which the final read reveals the order of the writes. fits reports whether an
// operation's result is legal after that number of writes.
func linearizableInOrder(ops []op, order []int, fits func(writes int, o op) bool) error {
	kept := map[int]bool{}
	for _, value := range order {
		kept[value] = true
	}
	for _, o := range ops {
		if o.Kind == write && o.Outcome == ok && !kept[o.Value] {
			return fmt.Errorf("%s was acknowledged and is lost", o)
		}
	}
	return linearizable(ops, kept, func(writes int, o op) (bool, int) {
		if o.reads() {
			return (o.Kind == read || writes == len(order)) && fits(writes, o), writes
		}
		return writes < len(order) && order[writes] == o.Value && (o.Outcome == unknown || fits(writes, o)), writes + 1
	})
}
