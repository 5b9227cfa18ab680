package main

import "testing"

func put(list, value int) step       { return step{List: list, Value: value} }
func got(list int, seen ...int) step { return step{List: list, Seen: seen, IsKnown: true} }
func ran(steps ...step) op           { return op{Kind: write, Outcome: ok, Steps: steps} }
func mayHaveRun(steps ...step) op    { return op{Kind: write, Outcome: unknown, Steps: steps} }
func popped(job int, named ...int) op {
	return op{Kind: pop, Outcome: ok, Args: named, Seen: []int{job}}
}

func left(lists ...step) op {
	steps := make([]step, listCount+queueCount)
	for i := range steps {
		steps[i] = got(i)
	}
	for _, s := range lists {
		steps[s.List] = s
	}
	return op{Kind: final, Outcome: ok, Steps: steps}
}

func TestLists(t *testing.T) {
	const queue = listCount
	push := ran(put(1, 1), put(queue, 2))
	for _, c := range []struct {
		name        string
		sync, async bool // whether the history is valid in a sync mode, and in async mode beside a fault
		ops         []op // These operations run one after the other.
	}{
		{"serial", true, true, []op{ran(put(0, 1), put(1, 2)), ran(got(0, 1), put(1, 3), got(1, 2, 3)), left(got(0, 1), got(1, 2, 3))}},
		{"a late effect", true, true, []op{mayHaveRun(put(0, 1)), ran(put(0, 2)), left(got(0, 2, 1))}},
		{"appends against real time", false, false, []op{ran(put(0, 1)), ran(put(0, 2)), left(got(0, 2, 1))}},
		{"a stale read", false, false, []op{ran(put(0, 1)), ran(got(0)), left(got(0, 1))}},
		{"write skew", false, false, []op{mayHaveRun(got(0), put(1, 1)), mayHaveRun(got(1), put(0, 2)), left(got(0, 2), got(1, 1))}},
		{"a read of half", false, false, []op{mayHaveRun(put(0, 1), put(1, 2)), ran(got(0, 1), got(1)), left(got(0, 1), got(1, 2))}},
		{"half stays", false, false, []op{mayHaveRun(put(0, 1), put(1, 2)), left(got(0, 1))}},
		{"twice", false, false, []op{ran(put(0, 1)), left(got(0, 1, 1))}},
		{"from nowhere", false, false, []op{left(got(0, 1))}},
		{"a plain write is lost", false, true, []op{ran(put(0, 1)), ran(got(0, 1)), left()}},
		{"a transaction is lost", false, false, []op{ran(put(0, 1), got(1)), left()}},
		{"a dirty read", false, false, []op{mayHaveRun(put(0, 1), put(1, 2)), ran(got(0, 1)), left()}},
		{"a dirty read before the retry", false, false, []op{mayHaveRun(put(0, 1), put(1, 2)), ran(got(0, 1)), ran(got(0)), left(got(0, 1), got(1, 2))}},
		{"a watched value is lost", false, false, []op{ran(put(0, 1)), mayHaveRun(got(0, 1), put(1, 2)), left(got(1, 2))}},
		{"a job is delivered", true, true, []op{push, popped(2, 0, 1), popped(0, 0), left(got(1, 1))}},
		{"a plain pop is lost", false, true, []op{push, popped(2, 0), popped(2, 0, 1), left(got(1, 1))}},
		{"a pop across groups is lost", false, false, []op{push, popped(2, 0, 1), left(got(1, 1), got(queue, 2))}},
		{"a job without its transaction", false, false, []op{mayHaveRun(put(1, 1), put(queue, 2)), popped(2, 0), left()}},
		{"a job vanishes", false, false, []op{push, left(got(1, 1))}},
		{"an unanswered pop has the job", true, true, []op{push, {Kind: pop, Outcome: unknown}, left(got(1, 1))}},
	} {
		for i := range c.ops {
			c.ops[i].Call, c.ops[i].Return = int64(2*i), int64(2*i+1)
		}
		inSync, beside, calm := checkLists(c.ops), checkAsyncLists(c.ops, []span{{0, 100}}), checkAsyncLists(c.ops, nil)
		if (inSync == nil) != c.sync || (calm == nil) != c.sync || (beside == nil) != c.async {
			t.Errorf("%s: the checker says %v in a sync mode, and in async mode %v without a fault and %v with one", c.name, inSync, calm, beside)
		}
	}
}
