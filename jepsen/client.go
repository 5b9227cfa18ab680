package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// The kinds of client that each key has. They share no routing state, so some still ask a deposed primary after others have
// found the new one.
const (
	patientClient = iota // A patient client waits out a fault, and so gets the replies that a node sends afterwards.
	hastyClient          // A hasty client soon gives up and tries another node.
	readingClient        // A reading client never waits for a write of its own.
	clientsPerKey
)

// Errors by which a node promises that the command had no effect.
var refusals = []string{"MOVED", "CLUSTERDOWN", "LOADING", "NOREPLICAS", "MISCONF", "TRYAGAIN", "EXECABORT", "TXNCONFLICT"}

// errDeclined is a legitimate answer that has no result, such as a transaction's conflict.
var errDeclined = errors.New("declined")

// noEffect marks an error that came before anything could take effect.
type noEffect struct{ error }

func (e noEffect) Unwrap() error { return e.error }

var ping = []any{"PING"}

type client struct {
	round         *round
	workload, key string
	names         []string // the key names that the client sends; the field key only names the history
	id            int
	rng           *rand.Rand
	addr          string
	pool          *redis.Client
	conn          *redis.Conn // Unlike the pool, this never reconnects in the middle of a transaction.
	greeting      []any       // the first command of each connection
	lastWritten   int
	observers     []*client // They read beside its transactions (lists.go).
}

func newClient(r *round, workload, key string, id int, seed int64) *client {
	w := workloads[workload]
	c := &client{round: r, workload: workload, key: key, names: []string{key}, id: id, greeting: ping, rng: rand.New(rand.NewSource(seed))}
	if w.names != nil {
		c.names = w.names(key)
	}
	if w.greeting != nil {
		c.greeting = w.greeting
	}
	return c
}

// The library must not retry: a write would run twice.
func dial(addr string, timeout time.Duration) *redis.Client {
	return redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1, DialTimeout: timeout, ReadTimeout: timeout, DisableIdentity: true})
}

func (c *client) run() {
	defer func() {
		for _, each := range append(c.observers, c) {
			each.disconnect()
		}
	}()
	r, w := c.round, workloads[c.workload]
	for !r.clientsOver.Load() {
		step, pause := w.write, 2*r.pace
		if c.id == readingClient || c.rng.Intn(4) == 0 {
			step = w.read
		}
		if err := step(c); err != nil && err != errDeclined {
			pause += 500 * time.Millisecond
		} else if r.now() < r.burstUntil.Load() {
			pause /= burstFactor
		}
		time.Sleep(upTo(c.rng, pause))
	}
}

func (c *client) connect() error {
	if c.conn != nil {
		return nil
	}
	timeout := 10 * time.Second
	if c.id == hastyClient {
		timeout = time.Second
	}
	c.pool = dial(c.addr, timeout)
	c.conn = c.pool.Conn()
	return c.prelude(c.greeting...)
}

func (c *client) disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.pool.Close()
		c.conn = nil
	}
}

// route runs commands on the node that served last, or on any after an error, and follows redirections.
func (c *client) route(commands func() error) (err error) {
	if c.conn == nil {
		c.addr = pick(c.rng, c.round.members()).addr()
	}
	for range 3 {
		if err = c.connect(); err == nil {
			err = commands()
		}
		if err == nil || err == errDeclined {
			break
		}
		c.disconnect() // This also ends an open transaction.
		if errorCode(err) != "MOVED" {
			break
		}
		c.addr = strings.Fields(err.Error())[2]
	}
	return err
}

// errorCode is the first word of an error reply, and empty for other errors.
func errorCode(err error) string {
	var reply redis.Error
	if !errors.As(err, &reply) {
		return ""
	}
	code, _, _ := strings.Cut(reply.Error(), " ")
	return code
}

// record runs an operation and adds it to the history, with the numbers that it returns.
func (c *client) record(o op, run func() ([]int, error)) error {
	o.Workload, o.Key, o.Client, o.Call = c.workload, c.key, c.id, c.round.now()
	err := c.route(func() (err error) {
		o.Seen, err = run()
		return err
	})
	o.Return, o.Node, o.Outcome = c.round.now(), c.addr, ok
	if err != nil {
		o.Outcome, o.Seen, o.Error = unknown, nil, err.Error()
		code := errorCode(err)
		// Only the TXNs of the skew workload use several slots, which a move can put on two nodes.
		isRefusal := contains(refusals, code) || (code == "CROSSSLOT" && strings.HasPrefix(c.key, "{skew"))
		if err == errDeclined || errors.As(err, &noEffect{}) || isRefusal {
			o.Outcome = refused
		}
		stranger := o.Outcome == refused && !c.round.nodeAt(c.addr).joinedBefore(o.Call) // A node that has just joined has no definitions yet.
		if code != "" && code != "IOERR" && !isRefusal && !stranger {
			c.round.trouble(fmt.Errorf("%s: unexpected reply to %s: %w", c.key, o, err))
		}
	}
	c.round.history.add(o)
	return err
}

func (c *client) recordCommand(o op, args ...any) error {
	return c.record(o, func() ([]int, error) { return c.numbers(args...) })
}

func (c *client) newValue() int { return c.round.history.newValue(c.key) }

func (c *client) do(args ...any) (any, error) {
	cmd := redis.NewCmd(context.Background(), args...)
	if c.conn.Process(context.Background(), cmd) == redis.Nil {
		return nil, nil
	}
	return cmd.Result()
}

// prelude runs a command that changes no data by itself.
func (c *client) prelude(args ...any) error {
	if _, err := c.do(args...); err != nil {
		return noEffect{err}
	}
	return nil
}

func (c *client) numbers(args ...any) ([]int, error) {
	reply, err := c.do(args...)
	return numbersOf(reply), err
}

// numbersOf flattens a reply. Null is 0, and text that is no number is -1, which no client writes.
func numbersOf(reply any) (numbers []int) {
	switch reply := reply.(type) {
	case nil:
		return []int{0}
	case []any:
		for _, each := range reply {
			numbers = append(numbers, numbersOf(each)...)
		}
		return numbers
	}
	number, err := strconv.Atoi(fmt.Sprint(reply))
	if err != nil {
		number = -1
	}
	return []int{number}
}
