package main

import (
	"fmt"
	"math"
	"sort"
	"strings"
)

// The checker of lists.go. The final lists give the order of all appends, and so the order that each read demands of the
// operations. Those demands and the order in real time must leave no cycle, which is strict serializability.
//
// In mode async, a fault may take the writes of one group's operation, and what such an operation has read. An operation across
// groups is durable with all that it has read, and nobody sees a part of it unless it stays.

type listHistory struct {
	ops     []op // The final read is last.
	isAsync bool
	faults  []span
	writer  map[int]int  // the index of the operation that has appended a value
	place   map[int]int  // the position of a value in its final list
	counts  map[int]bool // the operations that have taken effect, by index
}

func checkLists(ops []op) error { return (&listHistory{ops: ops}).check() }

func checkAsyncLists(ops []op, faults []span) error {
	return (&listHistory{ops: ops, isAsync: true, faults: faults}).check()
}

func (h *listHistory) check() error {
	for _, check := range []func() error{h.findPlaces, h.findEffects, h.checkReads, h.checkJobs, h.findCycle} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (h *listHistory) final(list int) []int { return h.ops[len(h.ops)-1].Steps[list].Seen }

// spans reports whether the steps surely name keys of both groups.
func spans(steps []step) bool {
	var groups [2]bool
	for _, s := range steps {
		if s.List < fixedLists || s.List >= listCount {
			groups[s.List%2] = true
		}
	}
	return groups[0] && groups[1]
}

func appendsOf(o op) []step { return filter(o.Steps, func(s step) bool { return s.Value != 0 }) }

func (h *listHistory) isDurable(o op) bool { return !h.isAsync || spans(o.Steps) || len(o.Args) > 1 }

// mayLose reports whether a fault can have taken what the operation has written or read.
func (h *listHistory) mayLose(o op) bool {
	explains := func(f span) bool { return f.from < o.Return+oldestLoss && o.Call < f.to+aftermath }
	return !h.isDurable(o) && len(filter(h.faults, explains)) > 0
}

func (h *listHistory) findPlaces() error {
	h.writer, h.place = map[int]int{}, map[int]int{}
	lists := map[int]int{}
	for i, o := range h.ops {
		for _, s := range appendsOf(o) {
			h.writer[s.Value], lists[s.Value] = i, s.List
		}
	}
	for _, o := range h.ops {
		for _, s := range o.Steps {
			for _, value := range s.Seen {
				if list, found := lists[value]; !found || list != s.List || h.ops[h.writer[value]].Call > o.Return {
					return fmt.Errorf("%s has %d, which was refused or not written there", o, value)
				}
			}
		}
	}
	for list := range listCount + queueCount {
		for at, value := range h.final(list) {
			if _, found := h.place[value]; found {
				return fmt.Errorf("%s has taken effect twice", h.ops[h.writer[value]])
			}
			h.place[value] = at
		}
	}
	return nil
}

// findEffects judges an operation by its lists. Its job may have been popped.
func (h *listHistory) findEffects() error {
	h.counts = map[int]bool{}
	for i, o := range h.ops {
		appends := filter(appendsOf(o), func(s step) bool { return s.List < listCount })
		kept := filter(appends, func(s step) bool { _, found := h.place[s.Value]; return found })
		if len(kept) > 0 && len(kept) < len(appends) {
			return fmt.Errorf("%s is halved", o)
		}
		if len(kept) < len(appends) && o.Outcome == ok && !h.mayLose(o) {
			return fmt.Errorf("%s was acknowledged, and is lost", o)
		}
		h.counts[i] = len(kept) > 0 || len(appends) == 0 && o.Outcome == ok
	}
	return nil
}

// agreed returns how many values at the start of a read are those of the final list.
func (h *listHistory) agreed(s step) (count int) {
	for list := h.final(s.List); count < len(s.Seen) && count < len(list) && s.Seen[count] == list[count]; {
		count++
	}
	return count
}

func (h *listHistory) checkReads() error {
	for i, o := range h.ops {
		for _, s := range filter(o.Steps, func(s step) bool { return s.IsKnown && (h.counts[i] || o.Outcome == ok) }) {
			for _, value := range s.Seen[h.agreed(s):] {
				if w := h.ops[h.writer[value]]; spans(appendsOf(w)) {
					return fmt.Errorf("%s has seen a part of %s before that was committed", o, w)
				}
			}
			if h.agreed(s) < len(s.Seen) && !h.mayLose(o) {
				return fmt.Errorf("%s has outlived %d, which it has read", o, s.Seen[h.agreed(s)])
			}
		}
	}
	return nil
}

// checkJobs demands that a job is delivered once if its push has taken effect, and otherwise never.
func (h *listHistory) checkJobs() error {
	takers, unanswered := map[int][]op{}, 0
	for _, o := range filter(h.ops, func(o op) bool { return o.Kind == pop }) {
		if o.Outcome == unknown {
			unanswered++
		} else if job := o.Seen[0]; job != 0 {
			takers[job] = append(takers[job], o)
		}
	}
	for list := listCount; list < listCount+queueCount; list++ {
		for _, job := range h.final(list) {
			takers[job] = append(takers[job], h.ops[len(h.ops)-1])
		}
	}
	for job, ops := range takers {
		if err := h.checkTakers(job, ops); err != nil {
			return err
		}
	}
	for i, o := range h.ops {
		for _, s := range appendsOf(o) {
			if h.counts[i] && s.List >= listCount && takers[s.Value] == nil {
				if unanswered--; unanswered < 0 {
					return fmt.Errorf("more jobs are gone than pops were unanswered, such as that of %s", o)
				}
			}
		}
	}
	return nil
}

func (h *listHistory) checkTakers(job int, takers []op) error {
	pusher, found := h.writer[job]
	lasting := filter(takers, func(o op) bool { return !h.mayLose(o) })
	for _, o := range takers {
		if !found || h.ops[pusher].Call > o.Return || !h.counts[pusher] && (len(lasting) > 0 || spans(appendsOf(h.ops[pusher]))) {
			return fmt.Errorf("%s has job %d, whose transaction has not taken effect", o, job)
		}
		if len(lasting) > 0 && o.Call > lasting[0].Return {
			return fmt.Errorf("%s has taken job %d, and %s has it again", lasting[0], job, o)
		}
	}
	if len(lasting) > 1 {
		return fmt.Errorf("%s and %s both have job %d", lasting[0], lasting[1], job)
	}
	return nil
}

// An edge says that one vertex precedes another. The vertices are the operations, followed by the moments at which they return.
type edge struct {
	to  int
	why string
}

func (h *listHistory) dataEdges(add func(from, to int, why string)) {
	for list := range listCount {
		for values := h.final(list); len(values) > 1; values = values[1:] {
			add(h.writer[values[0]], h.writer[values[1]], "appends before")
		}
	}
	for i, o := range h.ops {
		for _, s := range filter(o.Steps, func(s step) bool { return h.counts[i] && s.IsKnown && s.List < listCount }) {
			seen, list := len(s.Seen), h.final(s.List)
			if h.agreed(s) < seen {
				continue
			}
			if seen < len(list) {
				add(i, h.writer[list[seen]], "does not see")
			}
			if seen == 0 {
				continue
			}
			// A write of one group that was seen and lost before its reply is sent again, and so can come after its reader.
			if w := h.writer[list[seen-1]]; h.isDurable(o) || spans(appendsOf(h.ops[w])) || h.ops[w].Return < o.Return {
				add(w, i, "is seen by")
			}
		}
	}
}

// timeEdges links each operation to the chain of moments, which takes as many edges as there are operations.
func (h *listHistory) timeEdges(add func(from, to int, why string)) {
	ends := func(i int) int64 {
		if h.ops[i].Outcome != ok {
			return math.MaxInt64
		}
		return h.ops[i].Return
	}
	var order []int
	for i := range h.ops {
		if h.counts[i] {
			order = append(order, i)
		}
	}
	sort.Slice(order, func(a, b int) bool { return ends(order[a]) < ends(order[b]) })
	for at, i := range order {
		add(i, len(h.ops)+at, "ends before")
		if at > 0 {
			add(len(h.ops)+at-1, len(h.ops)+at, "")
		}
		if earlier := sort.Search(len(order), func(k int) bool { return ends(order[k]) >= h.ops[i].Call }); earlier > 0 {
			add(len(h.ops)+earlier-1, i, "")
		}
	}
}

func (h *listHistory) findCycle() error {
	edges := make([][]edge, 2*len(h.ops))
	add := func(from, to int, why string) {
		if from != to {
			edges[from] = append(edges[from], edge{to, why})
		}
	}
	h.dataEdges(add)
	h.timeEdges(add)
	var path []edge // Each has a vertex, and the reason of the edge by which the path leaves it.
	onPath, isDone := map[int]int{}, map[int]bool{}
	var visit func(v int) []edge
	visit = func(v int) []edge {
		if at, found := onPath[v]; found {
			return path[at:]
		}
		onPath[v] = len(path)
		for i := 0; !isDone[v] && i < len(edges[v]); i++ {
			path = append(path[:onPath[v]], edge{v, edges[v][i].why})
			if cycle := visit(edges[v][i].to); cycle != nil {
				return cycle
			}
		}
		path, isDone[v] = path[:onPath[v]], true
		delete(onPath, v)
		return nil
	}
	for v := range edges {
		if cycle := visit(v); cycle != nil {
			var text []string
			for _, e := range filter(cycle, func(e edge) bool { return e.to < len(h.ops) }) {
				text = append(text, fmt.Sprint(h.ops[e.to], " ", e.why))
			}
			return fmt.Errorf("no order fits: %s the first", strings.Join(text, " "))
		}
	}
	return nil
}
