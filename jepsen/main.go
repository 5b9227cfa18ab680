// Command jepsen runs Moon clusters under faults and checks what their clients saw. Start it with run.sh.
package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"
)

const (
	roundLength   = time.Minute
	plantedLength = 10 * time.Second
	plantedTries  = 40
)

// A plan says what a round does.
type plan struct {
	seed                       int64
	length                     time.Duration
	pace                       time.Duration // a client's mean pause between operations
	lasting                    float64       // the share of survivable faults that last longer than every timeout
	workloads, faults, changes []string
	modes                      []string
	mode                       string // the durability mode of all groups in this round
	moon, moonctl              string
	plant                      string // the name of a deliberate bug in shard/base/planted.h
	folder                     string // This folder has the preloaded libraries, and receives the histories.
}

// The share of the rounds that each durability mode gets.
var modes = map[string]int{"async": 1, "sync": 2, "sync-fsync": 2}

// forSeed chooses the mode of a round, and keeps the workloads that suit it.
func (p plan) forSeed() plan {
	var turns []string
	suiting := func(mode string) []string {
		return filter(p.workloads, func(name string) bool { return suits(name, mode) })
	}
	for _, mode := range p.modes {
		for i := 0; i < modes[mode] && len(suiting(mode)) > 0; i++ {
			turns = append(turns, mode)
		}
	}
	if len(turns) == 0 {
		fatal("no workload suits these modes: the workload async needs mode async, and all others but across-… need a sync mode")
	}
	p.mode = turns[p.seed%int64(len(turns))]
	p.workloads = suiting(p.mode)
	// Every other async round has only the workload async, so that all nodes may lose their power.
	if p.mode == "async" && contains(p.workloads, "async") && p.seed/int64(len(turns))%2 == 0 {
		p.workloads = []string{"async"}
	}
	return p
}

func main() {
	p, total, planted := parseFlags()
	enterSandbox()
	runtime.GOMAXPROCS(1) // The clients mostly sleep, so more threads would only spin.
	buildNetwork()
	run := runRounds
	if planted {
		run = runPlanted
	}
	passed, failed := run(p, total)
	fmt.Printf("jepsen: %d passed, %d failed, 0 skipped\n", passed, failed)
	if failed > 0 {
		os.Exit(1)
	}
}

func parseFlags() (p plan, total time.Duration, planted bool) {
	minutes := flag.Float64("minutes", 5, "how long to run")
	flag.Int64Var(&p.seed, "seed", 1, "seed of the first round; each further round takes the next")
	flag.DurationVar(&p.pace, "pace", 150*time.Millisecond, "a client's mean pause between operations")
	flag.BoolVar(&planted, "planted", false, "show that each workload finds a mistake planted in MOON_PLANTED_BIN")
	flag.Float64Var(&p.lasting, "lasting", 0.3, "the share of one-node faults that outlast every timeout")
	listFlag(&p.modes, "modes", modes)
	listFlag(&p.workloads, "workloads", workloads)
	listFlag(&p.faults, "faults", faults)
	listFlag(&p.changes, "changes", changes)
	flag.Parse()
	total = time.Duration(*minutes * float64(time.Minute))
	if flag.NArg() > 0 {
		fatal("%q is not an option; see --help", flag.Arg(0))
	}
	if total <= 0 || p.pace <= 0 || p.seed < 0 {
		fatal("--minutes and --pace must be above 0, and --seed must not be negative")
	}
	p.moonctl = program("MOONCTL_BIN", "make")
	if planted {
		p.moon = program("MOON_PLANTED_BIN", "make MODE=asan")
	} else {
		p.moon = program("MOON_BIN", "make")
	}
	self, err := os.Executable()
	must(err)
	p.folder = filepath.Dir(self)
	return p, total, planted
}

func listFlag[T any](chosen *[]string, name string, known map[string]T) {
	*chosen = sortedKeys(known)
	flag.Func(name, "only these `names`, of "+strings.Join(*chosen, ","), func(text string) error {
		*chosen = nil
		for word := range strings.SplitSeq(strings.ToLower(text), ",") {
			word = strings.TrimSpace(word)
			if _, found := known[word]; !found || contains(*chosen, word) {
				return fmt.Errorf("%q is unknown or repeated", word)
			}
			*chosen = append(*chosen, word)
		}
		return nil
	})
}

func program(variable, build string) string {
	path, err := exec.LookPath(os.Getenv(variable))
	if err != nil {
		fatal("there is no program at %q: run `%s`, or set %s", os.Getenv(variable), build, variable)
	}
	return path
}

func runRounds(p plan, total time.Duration) (passed, failed int) {
	var sum totals
	began := time.Now()
	for left := total; left > 0; left = total - time.Since(began) {
		if p.length = roundLength; left < roundLength {
			p.length = left
		}
		fmt.Printf("round %d, seed %d, %s, %s left\n", passed+failed+1, p.seed, p.forSeed().mode, left.Round(time.Second))
		r := runRound(p.forSeed())
		sum.add(r)
		if r.failed() {
			failed++
		} else {
			passed++
			fmt.Println("  ok")
		}
		p.seed++
	}
	sum.print(time.Since(began))
	if failed == 0 {
		fmt.Println("PASS: every history is valid, and no acknowledged write was lost")
	} else {
		fmt.Printf("FAIL: see the failed rounds above; their histories are in %s\n", p.folder)
	}
	return passed, failed
}

func runPlanted(p plan, _ time.Duration) (found, missed int) {
	search := func(name string, m mistake) {
		if findsMistake(p, name, m) {
			found++
		} else {
			missed++
			fmt.Println("  FAIL: not found")
		}
	}
	p.lasting = 0
	for _, name := range p.workloads {
		if m := workloads[name].mistake; contains(p.faults, m.fault) {
			search(name, m)
		}
	}
	p.lasting, p.modes = 1, []string{"sync-fsync"}
	for _, m := range diskMistakes {
		if contains(p.workloads, "append") && contains(p.faults, m.fault) {
			search("append", m)
		}
	}
	return found, missed
}

// findsMistake reports whether a workload detects a deliberately planted bug. Only the workload's own checker and the progress
// check count as detection. A crash or replicas that differ do not.
func findsMistake(p plan, name string, m mistake) bool {
	p.workloads, p.plant, p.faults, p.changes = []string{name}, m.plant, []string{m.fault}, []string{m.change}
	if m.fault == "lossy" { // Only mode async leaves anything to lose.
		p.modes = []string{"async"}
	}
	p.length, p.pace = plantedLength, p.pace/5
	for range plantedTries {
		fmt.Printf("%s, with %s planted, seed %d\n", name, m.plant, p.seed)
		r := runRound(p.forSeed())
		if len(r.anomalies) > 0 {
			fmt.Printf("  found: %s\n", r.anomalies[0])
			return true
		}
		for _, trouble := range r.troubles {
			fmt.Printf("  %s\n", trouble)
		}
		p.seed++
	}
	return false
}
