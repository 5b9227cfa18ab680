package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

type counts map[string]int

func (c counts) String() string {
	var parts []string
	sum := 0
	for _, name := range sortedKeys(c) {
		sum += c[name]
		parts = append(parts, fmt.Sprint(c[name], " ", name))
	}
	return fmt.Sprintf("%d (%s)", sum, strings.Join(parts, ", "))
}

func (c *counts) add(more counts) {
	if *c == nil {
		*c = counts{}
	}
	for name, count := range more {
		(*c)[name] += count
	}
}

type totals struct {
	outcomes, answered, faults, changes, tally, modes, copies counts
	replicaReads, writesUndone, copiesRefused, streamsLost    int
}

func (t *totals) add(r *round) {
	for _, o := range r.history.ops {
		t.outcomes.add(counts{string(o.Outcome): 1})
		if o.Outcome == ok {
			t.answered.add(counts{o.Workload: 1})
		}
	}
	t.faults.add(r.faultsDone)
	t.changes.add(r.changesDone)
	t.tally.add(r.tally)
	t.modes.add(counts{r.mode: 1})
	t.replicaReads += int(r.replicaReads.Load())
	t.copies.add(r.copiesChecked)
	t.copiesRefused += r.copiesRefused
	t.streamsLost += int(r.streamsLost.Load())
	t.writesUndone += r.writesUndone
}

func (t *totals) print(took time.Duration) {
	fmt.Printf("\noperations: %s\nok:         %s\nchanges:    %s\n", t.outcomes, t.answered, t.changes)
	fmt.Printf("faults:     %s\n", t.faults)
	fmt.Printf("            %d lasted, %d began during a change and %d during another fault\n", t.tally["lasting"],
		t.tally["during a change"], t.tally["during another fault"])
	fmt.Printf("rounds:     %s; replicas answered %d reads; power losses undid %d disk writes\n", t.modes, t.replicaReads, t.writesUndone)
	fmt.Printf("copies:     %s; %d moments were refused, and %d streams began again\n", t.copies, t.copiesRefused, t.streamsLost)
	fmt.Printf("time:       %s; CPU %s in the harness, %s in nodes and tools\n", took.Round(time.Second),
		cpuTime(syscall.RUSAGE_SELF), cpuTime(syscall.RUSAGE_CHILDREN))
}

func cpuTime(who int) time.Duration {
	var usage syscall.Rusage
	must(syscall.Getrusage(who, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Round(time.Second)
}

// keep prints why a round failed, and saves that reason, the history and the nodes' state next to the round's logs.
func (r *round) keep() {
	const shown = 5
	var verdict, history bytes.Buffer
	for i, err := range append(r.anomalies, r.troubles...) {
		fmt.Fprintln(&verdict, err)
		if i < shown {
			fmt.Println("  FAIL", err)
		}
	}
	for _, o := range r.history.ops {
		must(json.NewEncoder(&history).Encode(o))
	}
	must(os.WriteFile(filepath.Join(r.dir, "verdict.txt"), verdict.Bytes(), 0o644))
	must(os.WriteFile(filepath.Join(r.dir, "history.jsonl"), history.Bytes(), 0o644))
	for _, n := range r.members() {
		for _, command := range [][]any{{"CLUSTER", "NODES"}, {"CLUSTER", "INFO"}, {"CLUSTER", "GROUP", "INFO"}, {"INFO", "replication"}} {
			text, _ := n.text(command...)
			r.note("at the end, %s, %v:\n%s", n, command, text)
		}
		if err := child("cp", "-r", "--sparse=always", n.data(), filepath.Join(r.dir, n.String())).Run(); err != nil {
			r.note("the data of %s is not kept whole: %v", n, err)
		}
	}
	fmt.Println("  kept in", r.dir)
}
