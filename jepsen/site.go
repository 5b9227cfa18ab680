package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	sitePort = "7000"
	siteKeys = 100
)

// siteCut sets up a standby site, stalls its import, promotes the standby, and then lets the import resume. The promoted site
// must keep its own writes.
func siteCut(s scene) {
	dir := filepath.Join(scratch, "site")
	must(os.MkdirAll(dir, 0o700))
	defer os.RemoveAll(dir)
	site := child(s.moon, "--bind", "127.0.0.1", "--port", sitePort, "--admin-port", "0", "--shards", "1", "--dir", dir)
	must(site.Start())
	defer func() { _ = site.Process.Kill(); _ = site.Wait() }()
	client := dial("127.0.0.1:"+sitePort, adminTimeout)
	defer client.Close()
	ctx := context.Background()
	if s.trouble(until("starting the second site", func() error { return client.DBSize(ctx).Err() })) {
		return
	}
	follower := child(s.moonctl, "import", "follow", "redis://"+s.victim.addr(), "-p", sitePort, "--replace", "--yes")
	must(follower.Start())
	defer func() { _ = follower.Process.Kill(); _ = follower.Wait() }()
	control := func(words ...string) error {
		out, err := child(s.moonctl, append([]string{"import", "-p", sitePort, "--timeout", "2s"}, words...)...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("moonctl import %v: %w: %q", words, err, out)
		}
		return nil
	}
	if s.trouble(within(time.Minute, "following", func() error { return control("status") })) {
		return
	}
	_ = follower.Process.Signal(syscall.SIGSTOP)
	if s.trouble(control("cutover", "--force")) {
		return
	}
	for i := range siteKeys {
		s.trouble(client.Set(ctx, fmt.Sprint("promoted-", i), i, 0).Err())
	}
	before := client.DBSize(ctx).Val()
	_ = follower.Process.Signal(syscall.SIGCONT)
	s.hold()
	kept := len(client.Keys(ctx, "promoted-*").Val())
	if after := client.DBSize(ctx).Val(); kept != siteKeys || after > before {
		s.anomalies = append(s.anomalies, fmt.Errorf("the old import has changed the promoted site: %d of its %d keys are left, and "+
			"it has %d keys in all, previously %d", kept, siteKeys, after, before))
	}
}
