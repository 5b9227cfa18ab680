package main

import (
	"fmt"
	"time"
)

// A bank whose accounts start at 0. A transfer reads the balances, overwrites two, and appends its number to a ledger. The
// final ledger gives the order, so the check is for strict serializability, not only for a constant sum.

const accounts = 4

// spreadKeys returns keys in different slots, of which the first two are always on different groups.
func spreadKeys(key string, count int) []string {
	keys := []string{fixedKey(0, key), fixedKey(1, key)}
	for i := len(keys); i < count; i++ {
		keys = append(keys, fmt.Sprintf("{%d%s", i, key[1:]))
	}
	return keys
}

// spreadBankKeys returns the ledger, which is the key itself, and the accounts.
func spreadBankKeys(key string) []string { return append([]string{key}, spreadKeys(key, accounts)...) }

func account(c *client, i int) string {
	if len(c.names) > 1 {
		return c.names[1+i]
	}
	return fmt.Sprint(c.key, i)
}

func onAccounts(c *client, command string) []any {
	args := []any{command}
	for i := range accounts {
		args = append(args, account(c, i))
	}
	return args
}

func transferByMulti(c *client) error {
	return transfer(c, onAccounts(c, "WATCH"), [][]any{{"MULTI"}}, []any{"EXEC"})
}

func transferByTxn(c *client) error {
	return transfer(c, []any{"TXN", "BEGIN"}, nil, []any{"TXN", "COMMIT"})
}

func transfer(c *client, begin []any, beforeWrites [][]any, commit []any) error {
	mixed, id := c.rng.Perm(accounts), c.newValue()
	from, to, amount := mixed[0], mixed[1], 1+c.rng.Intn(1000)
	return c.record(op{Kind: write, Value: id, Args: []int{from, to, amount}}, func() ([]int, error) {
		if err := c.prelude(begin...); err != nil {
			return nil, err
		}
		balances, err := c.numbers(onAccounts(c, "MGET")...)
		if err != nil {
			return nil, noEffect{err}
		}
		time.Sleep(upTo(c.rng, c.round.pace)) // This gives other transfers, faults and migrations time to interleave.
		for _, command := range append(beforeWrites, []any{"SET", account(c, from), balances[from] - amount},
			[]any{"SET", account(c, to), balances[to] + amount}, []any{"RPUSH", c.key, id}) {
			if err := c.prelude(command...); err != nil {
				return nil, err
			}
		}
		reply, err := c.do(commit...)
		if err == nil && reply == nil || errorCode(err) == "TXNCONFLICT" {
			err = errDeclined
		}
		return balances, err
	})
}

func readBalances(c *client) error {
	return c.recordCommand(op{Kind: read}, onAccounts(c, "MGET")...)
}

// readBank reads the balances, followed by the ledger.
func readBank(c *client) error {
	const script = `return {redis.call('MGET', unpack(KEYS, 2)), redis.call('LRANGE', KEYS[1], 0, -1)}`
	return c.recordCommand(op{Kind: final}, append([]any{"EVAL", script, 1 + accounts}, onAccounts(c, c.key)...)...)
}

func checkBank(ops []op) error {
	transfers := map[int][]int{}
	for _, o := range ops {
		transfers[o.Value] = o.Args
	}
	ledger := ops[len(ops)-1].Seen[accounts:]
	balances := make([][accounts]int, len(ledger)+1)
	for i, id := range ledger {
		if transfers[id] == nil {
			return fmt.Errorf("transfer %d is in the ledger, but was refused or never made", id)
		}
		from, to, amount := transfers[id][0], transfers[id][1], transfers[id][2]
		balances[i+1] = balances[i]
		balances[i+1][from] -= amount
		balances[i+1][to] += amount
	}
	return linearizableInOrder(ops, ledger, func(done int, o op) bool { return equal(o.Seen[:accounts], balances[done][:]) })
}
