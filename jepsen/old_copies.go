package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/redis/go-redis/v9"
)

// The fault old-copies has a source of its own, because the cluster's workloads allow no loss. Any subset of that source, its
// second site and its backup job goes back to a snapshot. A write that one of the three still has must not be destroyed.

const (
	sourcePort, standbyPort, restoredPort = "7003", "7004", "7005"
	lateValue                             = "written after the snapshots"
)

// A keeper is a process with a folder that can be rolled back.
type keeper struct {
	dir      string
	launch   func() *exec.Cmd
	process  *exec.Cmd
	goesBack bool
}

func (k *keeper) snapshot() {
	copyFolder(k.dir, k.dir+".snapshot", func(signal syscall.Signal) { _ = k.process.Process.Signal(signal) })
}

// hasOnDisk reports whether a file in the folder has the text.
func hasOnDisk(dir, text string) error {
	result := fmt.Errorf("no file in %s has %q", dir, text)
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(text)) {
			result = nil
		}
		return nil
	})
	return result
}

func hasKey(client *redis.Client, key string) error { return client.Get(background, key).Err() }

type oldWorld struct {
	scene
	source, site, job        *keeper
	sourceClient, siteClient *redis.Client
}

func (w *oldWorld) node(dir, port string) *keeper {
	must(os.MkdirAll(dir, 0o700))
	return &keeper{dir: dir, launch: func() *exec.Cmd {
		return w.launch("old-copies.log", w.moon, "--bind", "127.0.0.1", "--port", port, "--admin-port", "0", "--shards", "2", "--dir", dir,
			"--appendonly", "yes", "--repl-diskless-sync-delay", "0")
	}}
}

func (w *oldWorld) write(key, value string) error {
	return until("a write at the source", func() error { return w.sourceClient.Set(background, key, value, 0).Err() })
}

// spread writes a key, and waits until the second site and the backups have it.
func (w *oldWorld) spread(key, value string) bool {
	return !w.trouble(w.write(key, value)) &&
		!w.trouble(until("the second site", func() error { return hasKey(w.siteClient, key) })) &&
		!w.trouble(until("the archive", func() error { return hasOnDisk(w.job.dir, value) }))
}

func oldCopies(s scene) {
	dir := filepath.Join(scratch, "old-copies")
	defer os.RemoveAll(dir)
	w := &oldWorld{scene: s, sourceClient: dial("127.0.0.1:"+sourcePort, adminTimeout), siteClient: dial("127.0.0.1:"+standbyPort, adminTimeout)}
	defer w.sourceClient.Close()
	defer w.siteClient.Close()
	w.source, w.site = w.node(dir+"/source", sourcePort), w.node(dir+"/site", standbyPort)
	w.job = &keeper{dir: dir + "/backups", launch: func() *exec.Cmd {
		return s.launch("old-copies.log", s.moonctl, "backup", "run", dir+"/backups", "--interval", "100ms", "--prove-every", "0", "-p", sourcePort)
	}}
	all, subset := []*keeper{w.source, w.site, w.job}, 1+s.rng.Intn(7)
	for i, k := range all {
		k.goesBack = subset>>i&1 != 0
		k.process = k.launch()
		defer func() { end(k.process) }()
		if client := []*redis.Client{w.sourceClient, w.siteClient, w.sourceClient}[i]; s.trouble(until("a start", func() error {
			return client.DBSize(background).Err()
		})) {
			return
		}
	}
	defer end(s.launch("old-copies.log", s.moonctl, "import", "follow", "redis://127.0.0.1:"+sourcePort, "-p", standbyPort, "--yes"))
	if !w.spread("first", "in the backup") || !w.spread("early", "written before the snapshots") {
		return
	}
	for _, k := range all {
		k.snapshot()
	}
	if w.spread("late", lateValue) {
		w.rollBack(filter(all, func(k *keeper) bool { return k.goesBack }))
		w.judge()
	}
}

func (w *oldWorld) rollBack(keepers []*keeper) {
	for _, k := range keepers {
		end(k.process)
	}
	for _, k := range shuffled(w.rng, keepers) {
		w.note("%s is rolled back", k.dir)
		must(os.RemoveAll(k.dir))
		must(os.Rename(k.dir+".snapshot", k.dir))
		k.process = k.launch()
	}
}

func (w *oldWorld) judge() {
	demand := func(what string, err error) {
		if err != nil {
			w.anomalies = append(w.anomalies, fmt.Errorf("after a rollback, %s: %w", what, err))
		}
	}
	if w.trouble(w.write("after", "1")) || w.trouble(until("the second site", func() error { return hasKey(w.siteClient, "after") })) {
		return
	}
	if !w.source.goesBack {
		demand("the second site stays without a write", until("the second site", func() error { return hasKey(w.siteClient, "late") }))
	} else if !w.site.goesBack {
		demand("the second site has not set a write aside", hasOnDisk(w.site.dir+"/aside", lateValue))
	}
	end(w.job.process)
	_, code := w.ctl("backup", "create", w.job.dir, "--keep-last", "1", "-p", sourcePort)
	wanted := 0
	if w.source.goesBack && !w.job.goesBack {
		wanted = exitRefused
	}
	if code != wanted {
		demand("a backup is wrongly made or refused", fmt.Errorf("exit code %d", code))
	}
	if w.source.goesBack && w.job.goesBack {
		return
	}
	demand("the backups have lost a write", w.withEmptyNode(restoredPort, func(client *redis.Client) error {
		w.ctl("restore", w.job.dir, "-p", restoredPort, "--work-dir", w.dir)
		return hasKey(client, "late")
	}))
}
