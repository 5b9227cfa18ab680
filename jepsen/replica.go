package main

import (
	"context"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// Two sets that one script keeps equal, read from a replica with READONLY AFTER and a token of the primary. Such a read has
// every write that was acknowledged before it, and each write in both sets or in neither. It may show a write that a
// failover drops later.

const (
	addToBoth = `redis.call('SADD', KEYS[1], ARGV[1]) return redis.call('SADD', KEYS[2], ARGV[1])`
	// A member that is in only one set is returned negated.
	readBoth = `local found = {}
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local copies = redis.call('SISMEMBER', KEYS[1], n) + redis.call('SISMEMBER', KEYS[2], n)
  if copies > 0 then found[#found + 1] = copies == 2 and n or -n end
end
return found`
)

func addToBothSets(c *client) error {
	value := c.newValue()
	return c.recordCommand(op{Kind: write, Value: value}, "EVAL", addToBoth, 2, c.key, c.key+"twin", value)
}

func bothSets(c *client, o op) []any {
	return []any{"EVAL_RO", readBoth, 2, c.key, c.key + "twin", o.Args[0], o.Args[1]}
}

func readBothSets(c *client) error {
	o := readOfAll(c)
	return c.recordCommand(o, bothSets(c, o)...)
}

func readFromReplica(c *client) error {
	o, began := readOfNewest(c), c.round.now()
	return c.record(o, func() ([]int, error) {
		if err := c.prelude("EXISTS", c.key); err != nil { // This command redirects the client to the primary.
			return nil, err
		}
		token, err := c.do("CLIENT", "TOKEN")
		if err != nil {
			return nil, err
		}
		primary := c.round.nodeAt(c.addr)
		source, replicas := primary, without(c.round.group(primary.group.Load()), primary)
		if len(replicas) > 0 && primary.joinedBefore(began) && c.rng.Intn(5) > 0 { // A group may have lost its only replica.
			source = pick(c.rng, replicas)
		}
		seen, err := readAfter(source, token, bothSets(c, o))
		if err == nil && source != primary {
			c.round.replicaReads.Add(1)
		}
		if code := errorCode(err); err != nil && (code == "" || contains(refusals, code) || !source.joinedBefore(began)) {
			err = errDeclined // The connection to the primary is still good.
		}
		return seen, err
	})
}

func readAfter(n *node, token any, command []any) ([]int, error) {
	pool := dial(n.addr(), 2*time.Second)
	defer pool.Close()
	conn := pool.Conn()
	defer conn.Close()
	if err := conn.Process(context.Background(), redis.NewCmd(context.Background(), "READONLY", "AFTER", token)); err != nil {
		return nil, err
	}
	cmd := redis.NewCmd(context.Background(), command...)
	err := conn.Process(context.Background(), cmd)
	return numbersOf(cmd.Val()), err
}

func checkReplicaReads(ops []op) error {
	for _, o := range filter(ops, op.reads) {
		for _, value := range o.Seen {
			if value < 0 {
				return fmt.Errorf("%s has half of the write of %d", o, -value)
			}
		}
	}
	return checkMembers(ops, func(o op) bool { return o.Kind == write })
}
