package main

import (
	"fmt"
	"sort"
	"time"
)

// Lists in different slots, and so on different shards. A TXN reads the length of all and appends to only one, so two
// transactions can conflict in their reads alone. Each appends how many entries it saw in total, and its number. If two
// saw the same total, neither saw the other: that is write skew.

const skewLists = 4

func skewKeys(key string) (keys []string) {
	for i := range skewLists {
		keys = append(keys, fmt.Sprintf("{%d%s", i, key[1:]))
	}
	return keys
}

func spreadSkewKeys(key string) []string { return spreadKeys(key, skewLists) }

// inTxn runs a command on each list, then the writes, and commits. It returns each list's reply.
func inTxn(c *client, command []any, writes func(replies [][]int) error) (replies [][]int, err error) {
	if err := c.prelude("TXN", "BEGIN"); err != nil {
		return nil, err
	}
	for _, key := range c.names {
		reply, err := c.numbers(append([]any{command[0], key}, command[1:]...)...)
		if err != nil {
			return nil, noEffect{err}
		}
		replies = append(replies, reply)
	}
	if writes != nil {
		if err := writes(replies); err != nil {
			return nil, err
		}
	}
	if _, err = c.do("TXN", "COMMIT"); errorCode(err) == "TXNCONFLICT" {
		err = errDeclined
	}
	return replies, err
}

func entryCounts(lengths [][]int) (entries []int, total int) {
	for _, length := range lengths {
		entries = append(entries, length[0]/2)
		total += length[0] / 2
	}
	return entries, total
}

func appendToOneList(c *client) error {
	list, id := c.rng.Intn(skewLists), c.newValue()
	return c.record(op{Kind: write, Value: id}, func() ([]int, error) {
		lengths, err := inTxn(c, []any{"LLEN"}, func(lengths [][]int) error {
			time.Sleep(upTo(c.rng, c.round.pace))
			_, total := entryCounts(lengths)
			return c.prelude("RPUSH", c.names[list], total, id)
		})
		entries, _ := entryCounts(lengths)
		return entries, err
	})
}

func readLengths(c *client) error {
	return c.record(op{Kind: read}, func() ([]int, error) {
		lengths, err := inTxn(c, []any{"LLEN"}, nil)
		entries, _ := entryCounts(lengths)
		return entries, err
	})
}

// readAllLists reads three numbers for each entry: its list, the total that its transaction saw, and the transaction.
func readAllLists(c *client) error {
	return c.record(op{Kind: final}, func() (seen []int, err error) {
		lists, err := inTxn(c, []any{"LRANGE", 0, -1}, nil)
		for list, numbers := range lists {
			for i := 0; i+1 < len(numbers); i += 2 {
				seen = append(seen, list, numbers[i], numbers[i+1])
			}
		}
		return seen, err
	})
}

func checkSkew(ops []op) error {
	type entry struct{ list, total, id int }
	var entries []entry
	for seen := ops[len(ops)-1].Seen; len(seen) > 0; seen = seen[3:] {
		entries = append(entries, entry{seen[0], seen[1], seen[2]})
	}
	sort.SliceStable(entries, func(i, j int) bool { return entries[i].total < entries[j].total })
	var order []int
	lengths := make([][skewLists]int, len(entries)+1)
	for i, e := range entries {
		if i > 0 && e.total == entries[i-1].total {
			return fmt.Errorf("write skew: transactions %d and %d both saw %d entries", entries[i-1].id, e.id, e.total)
		}
		order = append(order, e.id)
		lengths[i+1] = lengths[i]
		lengths[i+1][e.list]++
	}
	return linearizableInOrder(ops, order, func(done int, o op) bool { return o.Kind == final || equal(o.Seen, lengths[done][:]) })
}
