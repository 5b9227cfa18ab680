package main

import (
	"fmt"
	"math/rand"
	"strings"
	"sync"
	"time"
)

// Lists on both groups, to which transactions of every kind and plain commands append, and two queues from which jobs are popped.
// The first lists and the queues never move, so a request that names some of each group is surely one across nodes. cycles.go has
// the checker.

const (
	fixedLists = 4 // Even ones are the first group's, and odd ones the second's. The two of a group are on different shards.
	listCount  = fixedLists + 2
	queueCount = 2 // The queues follow the lists, one for each group.

	stepsScript = `local replies = {}
for i = 1, #ARGV, 2 do
  if ARGV[i + 1] == '0' then replies[#replies + 1] = redis.call('LRANGE', ARGV[i], 0, -1)
  else replies[#replies + 1] = redis.call('RPUSH', ARGV[i], ARGV[i + 1]) end
end
return replies`
)

// A step is one command of an operation. It reads a whole list if Value is 0, and otherwise appends Value.
type step struct {
	List, Value int
	Seen        []int
	IsKnown     bool // Seen is valid, as it is for a watched list even if the outcome is unknown.
}

func listKeys(key string) (keys []string) {
	for i := range listCount + queueCount {
		switch {
		case i >= listCount:
			keys = append(keys, fixedKey(i-listCount, key+"-queue"))
		case i >= fixedLists:
			keys = append(keys, fmt.Sprintf("{%d%s", i, key[1:]))
		default:
			keys = append(keys, fixedKey(i, key))
		}
	}
	return keys
}

func (s step) command(c *client) []any {
	if s.Value == 0 {
		return []any{"LRANGE", c.names[s.List], 0, -1}
	}
	return []any{"RPUSH", c.names[s.List], s.Value}
}

func (s *step) take(reply any) {
	if s.Value == 0 {
		s.Seen, s.IsKnown = numbersOf(reply), true
	}
}

func takeAll(steps []step, reply any, err error) error {
	replies, _ := reply.([]any)
	if err == nil && reply == nil {
		return errDeclined
	}
	for i := range replies {
		steps[i].take(replies[i])
	}
	return err
}

// The ways to run steps. Each stores what they have read.

func byCommand(c *client, steps []step) error {
	reply, err := c.do(steps[0].command(c)...)
	if err == nil {
		steps[0].take(reply)
	}
	return err
}

func byMulti(c *client, steps []step) error {
	err := c.prelude("MULTI")
	for i := 0; err == nil && i < len(steps); i++ {
		err = c.prelude(steps[i].command(c)...)
	}
	if err != nil {
		return err
	}
	reply, err := c.do("EXEC")
	return takeAll(steps, reply, err)
}

// byWatch needs the reads first. They are no part of the MULTI.
func byWatch(c *client, steps []step) error {
	for ; steps[0].Value == 0; steps = steps[1:] {
		if err := c.prelude("WATCH", c.names[steps[0].List]); err != nil {
			return err
		}
		if err := byCommand(c, steps); err != nil {
			return noEffect{err}
		}
	}
	return byMulti(c, steps)
}

// byScript declares no keys.
func byScript(c *client, steps []step) error {
	words := []any{"EVAL", stepsScript, 0}
	for _, s := range steps {
		words = append(words, c.names[s.List], s.Value)
	}
	reply, err := c.do(words...)
	return takeAll(steps, reply, err)
}

func byTxn(c *client, steps []step) error {
	err := c.prelude("TXN", "BEGIN")
	for i := 0; err == nil && i < len(steps); i++ {
		if err = byCommand(c, steps[i:]); err != nil {
			err = noEffect{err}
		}
	}
	if err == nil {
		_, err = c.do("TXN", "COMMIT")
	}
	return err
}

func (c *client) recordSteps(way func(*client, []step) error, steps ...step) error {
	o := op{Kind: read, Steps: steps}
	for i := range steps {
		if steps[i].Value != 0 {
			o.Kind, o.Value = write, steps[i].Value
		}
	}
	return c.record(o, func() ([]int, error) { return nil, way(c, steps) })
}

// recordObserved runs a transaction while two plain clients read the first and the last list that it appends to. A transaction
// that a fault holds up is open to dirty reads for long, but by then the other clients are held up too.
func (c *client) recordObserved(way func(*client, []step) error, steps ...step) error {
	var reads sync.WaitGroup
	defer reads.Wait()
	appends := filter(steps, func(s step) bool { return s.Value != 0 && s.List < listCount })
	over := make(chan struct{})
	defer close(over)
	for i, s := range []step{appends[0], appends[len(appends)-1]} {
		if len(c.observers) == i {
			c.observers = append(c.observers, &client{round: c.round, workload: c.workload, key: c.key, names: c.names, id: hastyClient,
				greeting: c.greeting, rng: rand.New(rand.NewSource(c.rng.Int63()))})
		}
		reads.Add(1)
		go func(observer *client, list int) {
			defer reads.Done()
			select {
			case <-over:
			case <-time.After(upTo(observer.rng, burstLength/2)):
				_ = observer.recordSteps(byCommand, step{List: list})
			}
		}(c.observers[i], s.List)
	}
	return c.recordSteps(way, steps...)
}

func (c *client) appendStep(list int) step { return step{List: list, Value: c.newValue()} }

// copyUnderWatch changes a list of each group by a plain command, and then appends to the two other lists while it watches those.
func copyUnderWatch(c *client) error {
	watched := 2 * c.rng.Intn(2)
	for list := watched; list < watched+2; list++ {
		if err := c.recordSteps(byCommand, c.appendStep(list)); err != nil {
			return err
		}
	}
	return c.recordObserved(byWatch, step{List: watched}, step{List: watched + 1}, c.appendStep(2-watched), c.appendStep(3-watched))
}

// appendAcross runs random steps. Most also push jobs, faster than they are popped.
func appendAcross(c *client) error {
	steps := []step{c.appendStep(c.rng.Intn(listCount))}
	for n := 1 + c.rng.Intn(3); n > 0; n-- {
		if list := c.rng.Intn(listCount); c.rng.Intn(2) == 0 {
			steps = append(steps, c.appendStep(list))
		} else {
			steps = append(steps, step{List: list})
		}
	}
	for n := c.rng.Intn(7); n > 0; n-- {
		steps = append(steps, c.appendStep(listCount+c.rng.Intn(queueCount)))
	}
	return c.recordObserved(pick(c.rng, []func(*client, []step) error{byMulti, byScript, byTxn}), shuffled(c.rng, steps)...)
}

// popJob records the job as its only number, or 0 if there was none. Args has the queues that it names.
func popJob(c *client) error {
	queues := c.rng.Perm(queueCount)
	first, second := c.names[listCount+queues[0]], c.names[listCount+queues[1]]
	words := pick(c.rng, [][]any{{"LPOP", first}, {"LMPOP", 2, first, second, "LEFT"}, {"BLPOP", first, second, 0.05}})
	if words[0] == "LPOP" {
		queues = queues[:1]
	}
	return c.record(op{Kind: pop, Args: queues}, func() ([]int, error) {
		numbers, err := c.numbers(words...)
		return numbers[len(numbers)-1:], err
	})
}

// listsWorkload takes the shares, in tenths, of plain appends, pops and copies under WATCH. Other transactions get the rest. Only the
// first operations after a link has begun to lose data can show much, so there is a mix for each mistake.
func listsWorkload(keys, plain, pops, copies int, plant string) workload {
	write := func(c *client) error {
		switch draw := c.rng.Intn(10); {
		case draw < plain:
			return c.recordSteps(byCommand, c.appendStep(c.rng.Intn(listCount)))
		case draw < plain+pops:
			return popJob(c)
		case draw < plain+pops+copies:
			return copyUnderWatch(c)
		}
		return appendAcross(c)
	}
	return workload{keys: keys, names: listKeys, greeting: []any{"CLIENT", "CAPA", "proxy"}, write: write, read: readLists,
		final: readListsAndQueues, check: checkLists, checkAsync: checkAsyncLists, mistake: mistake{plant, "lossy", "checkpoint"}}
}

func readLists(c *client) error {
	lists := c.rng.Perm(listCount)
	if c.rng.Intn(6) == 0 {
		return c.recordSteps(pick(c.rng, []func(*client, []step) error{byMulti, byScript, byTxn}), step{List: lists[0]}, step{List: lists[1]})
	}
	return c.recordSteps(byCommand, step{List: lists[0]})
}

func readListsAndQueues(c *client) error {
	steps := make([]step, listCount+queueCount)
	for i := range steps {
		steps[i].List = i
	}
	return c.record(op{Kind: final, Steps: steps}, func() ([]int, error) { return nil, byMulti(c, steps) })
}

func (s step) String() string {
	if s.Value != 0 {
		return fmt.Sprintf("append %d to list %d", s.Value, s.List)
	}
	if !s.IsKnown {
		return fmt.Sprint("read list ", s.List)
	}
	if len(s.Seen) > tailLength {
		return fmt.Sprintf("read list %d as [… %s", s.List, strings.TrimPrefix(fmt.Sprint(s.Seen[len(s.Seen)-tailLength:]), "["))
	}
	return fmt.Sprintf("read list %d as %v", s.List, s.Seen)
}
