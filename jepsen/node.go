package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
)

const diskBytes = 1 << 30

// A node is a host with its disk, its clock and, unless it is spare, a moon process.
type node struct {
	host
	round    *round
	group    atomic.Int32
	joinedAt atomic.Int64 // 0 while the node is a spare or is being added

	mu      sync.Mutex // Faults and changes start and kill nodes concurrently.
	process *os.Process
	ended   chan struct{}
	killed  atomic.Bool
	admin   *redis.Client
}

func newNode(r *round, h host) *node {
	n := &node{host: h, round: r}
	n.admin = dial(n.addr(), adminTimeout)
	must(os.MkdirAll(n.disk(), 0o700))
	must(syscall.Mount("tmpfs", n.disk(), "tmpfs", 0, fmt.Sprint("size=", diskBytes)))
	n.setClock(0)
	return n
}

func (n *node) close() {
	n.retire()
	n.admin.Close()
	must(syscall.Unmount(n.disk(), syscall.MNT_DETACH))
}

func (n *node) joined() bool { return n.joinedAt.Load() != 0 }

func (n *node) joinedBefore(moment int64) bool { return n.joined() && n.joinedAt.Load() < moment }

func (n *node) disk() string      { return filepath.Join(scratch, n.String()) }
func (n *node) data() string      { return n.disk() + "/data" }
func (n *node) diskOrder() string { return n.disk() + ".fault" } // faulty_disk.c reads this file.
func (n *node) clockFile() string { return n.disk() + ".clock" } // faulty_clock.c reads this file.
func (n *node) undoFile() string  { return n.disk() + ".undo" }  // written by faulty_power.c
func (n *node) logFile() string   { return filepath.Join(n.round.dir, n.String()+".log") }

func (n *node) setClock(ahead time.Duration) {
	file, err := os.OpenFile(n.clockFile(), os.O_WRONLY|os.O_CREATE, 0o600)
	must(err)
	defer file.Close()
	must(binary.Write(file, binary.LittleEndian, int64(ahead/time.Second)))
}

func (n *node) commandLine() []string {
	r := n.round
	preload, io := fmt.Sprintf("%[1]s/faulty_clock.so:%[1]s/faulty_power.so:%[1]s/faulty_disk.so:%[1]s/faulty_ring.so", r.folder), "auto"
	if n.group.Load() != firstGroup && r.seed%2 == 0 {
		io = "epoll"
	}
	words := []string{"netns", "exec", n.String(), "env", "LD_PRELOAD=" + preload, "MOON_CLOCK=" + n.clockFile(),
		"MOON_FAULT=" + n.diskOrder(), "MOON_UNDO=" + n.undoFile(), "ASAN_OPTIONS=detect_leaks=0:verify_asan_link_order=0"}
	if r.plant != "" {
		words = append(words, "MOON_PLANT="+r.plant)
	}
	return append(words, r.moon, "--bind", n.ip(), "--dir", n.data(), "--io", io, "--shards", fmt.Sprint(1+(r.seed+int64(n.host))%3),
		"--appendonly", "yes", "--save", "", "--admin-port", "0", "--protected-mode", "no", "--enable-debug-command", "yes",
		"--cluster-enabled", "yes", "--tls-cluster", "no", "--cluster-voter-timeout", "10000", "--cluster-tag-rules-agent", "no")
}

// start launches the node's process. It does nothing if the node is running or is a spare.
func (n *node) start() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process != nil || n.group.Load() == spare {
		return
	}
	must(os.MkdirAll(n.data(), 0o700))
	log, err := os.OpenFile(n.logFile(), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	must(err)
	defer log.Close()
	cmd := child("ip", n.commandLine()...)
	cmd.Stdout, cmd.Stderr = log, log
	must(cmd.Start())
	ended := make(chan struct{})
	n.process, n.ended = cmd.Process, ended
	n.killed.Store(false)
	go func() {
		if err := cmd.Wait(); !n.killed.Load() {
			n.round.trouble(fmt.Errorf("%s ended by itself: %v", n, err))
		}
		close(ended)
	}()
}

func (n *node) signal(signal syscall.Signal) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.process == nil {
		return
	}
	n.killed.Store(signal == syscall.SIGKILL)
	_ = n.process.Signal(signal) // If the process has ended, start has reported that.
	if signal == syscall.SIGKILL {
		<-n.ended
		n.process = nil
	}
}

func (n *node) kill() { n.signal(syscall.SIGKILL) }

// retire turns the node into a spare, with an empty disk.
func (n *node) retire() {
	n.group.Store(spare)
	n.kill()
	n.wipe()
}

func (n *node) wipe() {
	n.joinedAt.Store(0)
	must(os.RemoveAll(n.data()))
	must(os.RemoveAll(n.undoFile()))
}

func (n *node) resizeDisk(bytes uint64) error {
	return syscall.Mount("", n.disk(), "", syscall.MS_REMOUNT, fmt.Sprint("size=", bytes))
}

func (n *node) mendDisk() {
	must(os.RemoveAll(n.diskOrder()))
	must(n.resizeDisk(diskBytes))
}

// text runs a command that is not recorded in the history, and returns its reply as text.
func (n *node) text(args ...any) (string, error) {
	reply, err := n.admin.Do(context.Background(), args...).Result()
	if err != nil {
		return "", fmt.Errorf("%s: %.60s: %w", n, fmt.Sprintf("%v", args), err)
	}
	return fmt.Sprint(reply), nil
}

func (n *node) do(args ...any) error {
	_, err := n.text(args...)
	return err
}

func (n *node) id() (id string, err error) {
	err = until("asking for an id", func() error {
		id, err = n.text("CLUSTER", "MYID")
		return err
	})
	return id, err
}

// expect runs a command, and fails unless the reply contains wanted.
func (n *node) expect(wanted string, args ...any) error {
	text, err := n.text(args...)
	if err == nil && !strings.Contains(text, wanted) {
		return fmt.Errorf("%s: %v lacks %q: %q", n, args, wanted, text)
	}
	return err
}
