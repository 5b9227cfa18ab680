package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// Copies of the cluster must hold whole transactions. While across-bank runs, the round keeps an archive and a change stream, and
// its changes make backups and cut over to a second site. In every copy the balances must be those of the copy's own ledger.

const (
	copiedWorkload = "across-bank"
	momentsTried   = 4
	exitRefused    = 5 // With this exit code moonctl has changed nothing, and said why.
)

var copiedKeys = spreadBankKeys("{" + copiedWorkload + "-0}")

// A bankCopy is the bank as some copy of the cluster had it.
type bankCopy struct {
	kind, origin string
	balances     [accounts]int
	ledger       []int
}

type copies struct {
	archiver *exec.Cmd
	backups  []string
	stream   *stream

	mu   sync.Mutex
	seen []bankCopy
}

func (c *copies) add(b bankCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.seen = append(c.seen, b)
}

func (r *round) hasCopies() bool { return contains(r.workloads, copiedWorkload) && r.plant == "" }

// ctl runs moonctl, and returns its output and exit code.
func (r *round) ctl(words ...string) (string, int) {
	var out, errs strings.Builder
	cmd := child(r.moonctl, words...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	must(cmd.Start())
	defer time.AfterFunc(patience, func() { _ = cmd.Process.Kill() }).Stop()
	_ = cmd.Wait() // The exit code tells.
	r.note("moonctl %v: exit %d: %.1000q %.1000q", words, cmd.ProcessState.ExitCode(), &out, &errs)
	return out.String(), cmd.ProcessState.ExitCode()
}

// launch starts a program whose output goes into a log of the round.
func (r *round) launch(log, program string, words ...string) *exec.Cmd {
	file, err := os.OpenFile(filepath.Join(r.dir, log), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(err)
	defer file.Close()
	cmd := child(program, words...)
	cmd.Stdout, cmd.Stderr = file, file
	must(cmd.Start())
	return cmd
}

func end(cmd *exec.Cmd) {
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
}

// withEmptyNode calls use with a new node outside the cluster.
func (r *round) withEmptyNode(port string, use func(*redis.Client) error) error {
	dir := filepath.Join(scratch, "copy-"+port)
	must(os.MkdirAll(dir, 0o700))
	defer os.RemoveAll(dir)
	defer end(r.launch("copy.log", r.moon, "--bind", "127.0.0.1", "--port", port, "--admin-port", "0", "--shards", "1", "--dir", dir,
		"--appendonly", "no", "--save", ""))
	client := dial("127.0.0.1:"+port, adminTimeout)
	defer client.Close()
	if err := until("starting an empty node", func() error { return client.DBSize(background).Err() }); err != nil {
		return err
	}
	return use(client)
}

func (r *round) readCopy(client *redis.Client, kind, origin string) error {
	b := bankCopy{kind: kind, origin: origin}
	balances, err := client.MGet(background, copiedKeys[1:]...).Result()
	if err != nil {
		return err
	}
	copy(b.balances[:], numbersOf(balances))
	ledger, err := client.Do(background, "LRANGE", copiedKeys[0], 0, -1).Result()
	b.ledger = numbersOf(ledger)
	r.copies.add(b)
	return err
}

// ---- While the clients run

func (r *round) startCopies() error {
	r.copies.archiver = r.launch("archive.log", r.moonctl, "backup", "run", filepath.Join(r.dir, "archive"), "--interval", "500ms",
		"--prove-every", "0", "--timeout", "3s", "-h", r.members()[0].ip())
	r.copies.stream = r.followStream()
	return until("the first backup of the archive", func() error {
		if len(r.archivedSpans()) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
}

func (r *round) stopCopies() {
	if r.copies.archiver != nil {
		end(r.copies.archiver)
		r.copies.stream.stop()
	}
}

// backUp may fail during a fault, but a backup that it makes must be whole.
func backUp(r *round, rng *rand.Rand) error {
	if !r.hasCopies() {
		return nil
	}
	store := filepath.Join(r.dir, fmt.Sprint("backup-", r.now()))
	r.inviteFault()
	if _, code := r.ctl("backup", "create", store, "--timeout", "3s", "-h", pick(rng, r.members()).ip()); code == 0 {
		r.copies.backups = append(r.copies.backups, store)
	}
	return nil
}

// cutOver lets a second site follow for a moment, and then forces its cutover. Unless that warns, the site must be whole.
func cutOver(r *round, rng *rand.Rand) error {
	const port = "7001"
	if !r.hasCopies() {
		return nil
	}
	return r.withEmptyNode(port, func(site *redis.Client) error {
		defer end(r.launch("import.log", r.moonctl, "import", "follow", "redis://"+pick(rng, r.members()).addr(), "-p", port, "--timeout", "3s"))
		if within(10*time.Second, "following", func() error {
			if info, _ := site.Do(background, "SITE", "INFO").Text(); !strings.Contains(info, "site_lag_known:1") {
				return errors.New(info)
			}
			return nil
		}) != nil {
			return nil
		}
		r.inviteFault()
		time.Sleep(upTo(rng, 3*time.Second))
		r.burst()
		time.Sleep(upTo(rng, burstLength))
		if out, code := r.ctl("import", "cutover", "--force", "-p", port); code != 0 || strings.Contains(out, "WARNING") {
			return nil
		}
		return r.readCopy(site, "second sites", fmt.Sprintf("the second site at %.3f s", time.Since(r.began).Seconds()))
	})
}

// ---- The verdict

// archivedSpans returns the first and last moment of each backup in the archive.
func (r *round) archivedSpans() [][2]time.Time {
	var list struct {
		Backups []struct{ From, Until time.Time }
	}
	var spans [][2]time.Time
	if out, code := r.ctl("backup", "list", filepath.Join(r.dir, "archive"), "-o", "json"); code == 0 {
		r.trouble(json.Unmarshal([]byte(out), &list))
	}
	for _, b := range list.Backups {
		spans = append(spans, [2]time.Time{b.From, b.Until})
	}
	return spans
}

// restore reads the bank from a backup. Only a moment of the archive may be refused.
func (r *round) restore(kind, store string, options ...string) error {
	const port = "7002"
	return r.withEmptyNode(port, func(client *redis.Client) error {
		origin := fmt.Sprint("the restore of ", filepath.Base(store), options)
		_, code := r.ctl(append([]string{"restore", store, "-p", port, "--work-dir", r.dir}, options...)...)
		if code == exitRefused && kind != "backups" {
			r.copiesRefused++
			return nil
		} else if code != 0 {
			return fmt.Errorf("%s has failed with exit code %d", origin, code)
		}
		if kind == "backups" {
			r.checkSkewIn(client, origin)
		}
		return r.readCopy(client, kind, origin)
	})
}

// checkSkewIn checks that the entries of across-skew saw the totals 0, 1, 2 and so on. Only a backup is of one instant in all
// groups, so only it must have every entry that another has read.
func (r *round) checkSkewIn(client *redis.Client, origin string) {
	totals, count := map[int]bool{}, 0
	for _, key := range spreadSkewKeys(keysOf("across-skew")[0]) {
		list, err := client.Do(background, "LRANGE", key, 0, -1).Result()
		r.trouble(err)
		for numbers := numbersOf(list); len(numbers) >= 2; numbers, count = numbers[2:], count+1 {
			totals[numbers[0]] = true
		}
	}
	for total := 0; total < count; total++ {
		if !totals[total] {
			r.anomalies = append(r.anomalies, fmt.Errorf("%s has %d entries of across-skew, but none that saw %d", origin, count, total))
			return
		}
	}
}

// judgeCopies runs after the final reads. The archiver was killed while the clients still ran.
func (r *round) judgeCopies() {
	rng, archive := rand.New(rand.NewSource(r.seed)), filepath.Join(r.dir, "archive")
	for _, store := range r.copies.backups {
		r.trouble(r.restore("backups", store))
	}
	r.trouble(r.restore("ends of archives", archive))
	for i, spans := 0, r.archivedSpans(); i < momentsTried && len(spans) > 0; i++ {
		span := pick(rng, spans)
		moment := span[1].Add(-upTo(rng, span[1].Sub(span[0])))
		r.trouble(r.restore("moments", archive, "--at", moment.UTC().Format("2006-01-02T15:04:05.000Z")))
	}
	ops := filter(r.history.ops, func(o op) bool { return o.Key == copiedKeys[0] })
	r.trouble(r.copies.stream.awaitEnd(ops[len(ops)-1].Seen))
	for _, b := range r.copies.seen {
		r.copiesChecked.add(counts{b.kind: 1})
		if err := checkCopy(b, ops); err != nil {
			r.anomalies = append(r.anomalies, err)
			return
		}
	}
}

func checkCopy(b bankCopy, ops []op) error {
	transfers := map[int][]int{}
	for _, o := range ops {
		transfers[o.Value] = o.Args
	}
	var balances [accounts]int
	for _, id := range b.ledger {
		if transfers[id] == nil {
			return fmt.Errorf("%s has transfer %d twice, or it was never made", b.origin, id)
		}
		balances[transfers[id][0]] -= transfers[id][2]
		balances[transfers[id][1]] += transfers[id][2]
		transfers[id] = nil
	}
	if balances != b.balances {
		return fmt.Errorf("%s has the balances %v, but its %d transfers give %v", b.origin, b.balances, len(b.ledger), balances)
	}
	return nil
}
