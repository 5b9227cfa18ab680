package main

import (
	"fmt"
	"sync"
)

type outcome string

const (
	ok      outcome = "ok"
	refused outcome = "refused" // The operation had no effect.
	unknown outcome = "unknown" // The operation may take effect at any time, or never.
)

type kind string

const (
	read  kind = "read"
	write kind = "write"
	cas   kind = "cas"
	ack   kind = "ack"
	pop   kind = "pop"
	final kind = "final" // The final operation reads everything, after all others.
)

// An op is one operation as its client saw it.
type op struct {
	Workload     string `json:"-"`
	Key          string
	Client       int
	Node         string
	Call, Return int64 // nanoseconds since the round began
	Kind         kind
	Value        int    `json:",omitempty"` // the written value, which is positive and unique for its key
	Args         []int  `json:",omitempty"`
	Steps        []step `json:",omitempty"`
	Outcome      outcome
	Seen         []int  `json:",omitempty"`
	Error        string `json:",omitempty"`
}

func (o op) reads() bool { return o.Kind == read || o.Kind == final }

func (o op) String() string {
	const longestShown = 21
	what := fmt.Sprint(o.Kind, " of ", o.Value)
	if o.Kind == final {
		what = "final read"
	} else if o.Steps != nil {
		what = fmt.Sprint("operation ", o.Steps)
	} else if o.Kind == pop {
		what = fmt.Sprint("pop from queues ", o.Args)
	} else if o.Kind == read && len(o.Seen) > longestShown {
		what = fmt.Sprint("read that ends in ", o.Seen[len(o.Seen)-longestShown:])
	} else if o.Kind == read {
		what = fmt.Sprint("read of ", o.Seen)
	}
	return fmt.Sprintf("the %s (%s, %.3f to %.3f s)", what, o.Node, float64(o.Call)/1e9, float64(o.Return)/1e9)
}

type history struct {
	mu     sync.Mutex
	ops    []op
	values counts
}

func (h *history) add(o op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, o)
}

func (h *history) size() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return len(h.ops)
}

// newValue returns a value greater than all that were written to the key so far.
func (h *history) newValue(key string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.values == nil {
		h.values = counts{}
	}
	h.values[key]++
	return h.values[key]
}

func (h *history) served(key string, since int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	done := map[kind]bool{}
	for i := len(h.ops) - 1; i >= 0 && h.ops[i].Return > since; i-- {
		if o := &h.ops[i]; o.Key == key && o.Outcome == ok && o.Call > since {
			done[o.Kind] = true
		}
	}
	return done[read] && done[write]
}

// possible returns the operations that checkers get: those that were answered, and writes that may have happened. The final
// read comes last.
func (h *history) possible(key string) []op {
	return filter(h.ops, func(o op) bool { return o.Key == key && (o.Outcome == ok || o.Outcome == unknown && !o.reads()) })
}
