package main

import "testing"

func wrote(value int, seen ...int) op { return op{Kind: write, Value: value, Outcome: ok, Seen: seen} }
func mayHave(value int) op            { return op{Kind: write, Value: value, Outcome: unknown} }
func saw(seen ...int) op              { return op{Kind: read, Outcome: ok, Args: []int{0, 9}, Seen: seen} }
func ended(seen ...int) op            { return op{Kind: final, Outcome: ok, Args: []int{0, 9}, Seen: seen} }
func acked(value int) op              { return op{Kind: ack, Value: value, Outcome: ok, Seen: []int{1}} }

func paidFive(id int, seen ...int) op {
	return op{Kind: write, Value: id, Args: []int{0, 1, 5}, Outcome: ok, Seen: seen}
}

func asyncWithFault(ops []op) error    { return checkAsync(ops, []span{{0, 100}}) }
func asyncWithoutFault(ops []op) error { return checkAsync(ops, nil) }

func TestCheckers(t *testing.T) {
	maySwap := op{Kind: cas, Value: 2, Args: []int{1}, Outcome: unknown}
	for _, c := range []struct {
		name  string
		check func([]op) error
		valid bool
		ops   []op // These operations run one after the other.
	}{
		{"a write takes effect late", checkRegister, true, []op{mayHave(1), saw(0), saw(1)}},
		{"only a swap saw a write", checkRegister, true, []op{mayHave(1), maySwap, saw(2)}},
		{"a swap from the wrong value", checkRegister, false, []op{maySwap, saw(2)}},
		{"a stale read", checkRegister, false, []op{wrote(1, 0), saw(0), saw(1)}},
		{"an append takes effect late", checkList, true, []op{mayHave(1), mayHave(3), wrote(2, 1), saw(2), ended(2, 1)}},
		{"a lost append", checkList, false, []op{wrote(1, 1), ended()}},
		{"a repeated append", checkList, false, []op{wrote(1, 1), ended(1, 1)}},
		{"a dirty read", checkList, false, []op{mayHave(1), saw(1), ended()}},
		{"a member appears late", checkSet, true, []op{mayHave(1), mayHave(2), saw(), ended(1)}},
		{"a member is missing for a while", checkSet, false, []op{wrote(1), saw(), ended(1)}},
		{"a seen member vanishes", checkSet, false, []op{mayHave(1), saw(1), ended()}},
		{"a member counts twice", checkSet, false, []op{wrote(1), ended(1, 1)}},
		{"a member from nowhere", checkSet, false, []op{ended(1)}},
		{"two transfers", checkBank, true, []op{paidFive(1, 0, 0, 0, 0), paidFive(2, -5, 5, 0, 0), ended(-10, 10, 0, 0, 1, 2)}},
		{"a lost update", checkBank, false, []op{paidFive(1, 0, 0, 0, 0), paidFive(2, 0, 0, 0, 0), ended(-5, 5, 0, 0, 1, 2)}},
		{"half a transfer", checkBank, false, []op{paidFive(1, 0, 0, 0, 0), saw(-5, 0, 0, 0), ended(-5, 5, 0, 0, 1)}},
		{"serial transactions", checkSkew, true, []op{wrote(1, 0, 0, 0, 0), wrote(2, 1, 0, 0, 0), ended(0, 0, 1, 1, 1, 2)}},
		{"write skew", checkSkew, false, []op{mayHave(1), mayHave(2), ended(0, 0, 1, 1, 0, 2)}},
		{"a read that skips a transaction", checkSkew, false, []op{mayHave(1), mayHave(2), saw(0, 1, 0, 0), ended(0, 0, 1, 1, 1, 2)}},
		{"a replica shows what is dropped", checkReplicaReads, true, []op{mayHave(1), saw(1), ended()}},
		{"a replica is behind its token", checkReplicaReads, false, []op{wrote(1), saw(), ended(1)}},
		{"a replica shows half a script", checkReplicaReads, false, []op{mayHave(1), saw(-1), ended(1)}},
		{"a failover drops the newest", asyncWithFault, true, []op{wrote(1, 1), wrote(2, 1, 2), wrote(3, 1, 3), ended(1, 3)}},
		{"a loss without a fault", asyncWithoutFault, false, []op{wrote(1, 1), wrote(2, 1, 2), ended(1)}},
		{"a loss from the middle", asyncWithFault, false, []op{wrote(1, 1), wrote(2, 1, 2), ended(2)}},
		{"a replaced primary answers", asyncWithFault, false, []op{wrote(1, 1), wrote(2, 2), saw(1), ended(2)}},
		{"a redelivery", checkQueue, true, []op{wrote(1), mayHave(2), saw(1), saw(1), acked(1), saw()}},
		{"no redelivery", checkQueue, false, []op{mayHave(1), saw(1), saw()}},
		{"a lost message", checkQueue, false, []op{wrote(1), saw()}},
		{"a delivery after the ack", checkQueue, false, []op{wrote(1), saw(1), acked(1), saw(1)}},
		{"a message from nowhere", checkQueue, false, []op{saw(1), acked(1)}},
	} {
		for i := range c.ops {
			c.ops[i].Call, c.ops[i].Return = int64(2*i), int64(2*i+1)
		}
		if err := c.check(c.ops); (err == nil) != c.valid {
			t.Errorf("%s: valid should be %v, but the checker says %v", c.name, c.valid, err)
		}
	}
}
