package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"sort"
	"time"
)

// Anything that takes longer than this counts as hung, even on a busy machine.
const patience = 3 * time.Minute

var background = context.Background()

// until repeats try until it succeeds or patience ends.
func until(what string, try func() error) error { return within(patience, what, try) }

func within(limit time.Duration, what string, try func() error) error {
	for began := time.Now(); ; time.Sleep(100*time.Millisecond + time.Since(began)/10) {
		err := try()
		if err == nil {
			return nil
		}
		if time.Since(began) > limit {
			return fmt.Errorf("no progress in %s with %s: %w", limit, what, err)
		}
	}
}

// fatal is for failures of the harness itself, which give no verdict.
func fatal(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "jepsen: "+format+"\n", args...)
	os.Exit(2)
}

func must(err error) {
	if err != nil {
		fatal("%v", err)
	}
}

func sortedKeys[T any](m map[string]T) (keys []string) {
	for key := range m {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}

func filter[T any](all []T, wanted func(T) bool) (some []T) {
	for _, each := range all {
		if wanted(each) {
			some = append(some, each)
		}
	}
	return some
}

func without[T comparable](all []T, one T) []T {
	return filter(all, func(each T) bool { return each != one })
}

func contains[T comparable](all []T, one T) bool { return len(without(all, one)) < len(all) }

func equal(a, b []int) bool {
	same := len(a) == len(b)
	for i := 0; same && i < len(a); i++ {
		same = a[i] == b[i]
	}
	return same
}

func smaller(a, b int64) int64 {
	if a < b {
		return a
	}
	return b
}

func pick[T any](rng *rand.Rand, all []T) T { return all[rng.Intn(len(all))] }

func shuffled[T any](rng *rand.Rand, all []T) (mixed []T) {
	for _, i := range rng.Perm(len(all)) {
		mixed = append(mixed, all[i])
	}
	return mixed
}

func upTo(rng *rand.Rand, longest time.Duration) time.Duration {
	return time.Duration(rng.Float64() * float64(longest))
}
