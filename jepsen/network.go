package main

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

const (
	hostCount = 9
	scratch   = "/run"              // a tmpfs of the sandbox: names of namespaces, and the nodes' disks
	nobody    = "02:00:00:00:00:ff" // a hardware address that no host has
	hub       = "02:00:00:00:00:fe" // the hardware address of the bridge
)

// enterSandbox runs this program again in its own network and mount namespaces, and returns only in that process. So no packet
// leaves the sandbox, and the kernel removes all links and disks however the run ends.
func enterSandbox() {
	const name = "jepsen-sandbox"
	if os.Args[0] == name {
		must(syscall.Mount("tmpfs", scratch, "tmpfs", 0, ""))
		return
	}
	cmd := child("/proc/self/exe", os.Args[1:]...)
	cmd.Args[0], cmd.Stdout, cmd.Stderr = name, os.Stdout, os.Stderr
	cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNET | syscall.CLONE_NEWNS
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		fatal("cannot make namespaces (%v): run this as root, or in a privileged container", err)
	}
	os.Exit(cmd.ProcessState.ExitCode())
}

// child prepares a process that ends when this one does.
func child(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func ip(script string, options ...string) {
	cmd := child("ip", append(options, "-batch", "-")...)
	cmd.Stdin = strings.NewReader(script)
	if out, err := cmd.CombinedOutput(); err != nil {
		fatal("ip: %v: %s\n%s", err, out, script)
	}
}

// A host is a network namespace. All hosts are attached to one bridge, and so are the clients.
type host int

func (h host) String() string { return fmt.Sprintf("n%d", int(h)) }
func (h host) ip() string     { return fmt.Sprintf("10.231.0.%d", int(h)) }
func (h host) addr() string   { return h.ip() + ":6379" }

func buildNetwork() {
	ip("link set lo up\nlink add hub address " + hub + " up type bridge\naddr add 10.231.0.254/24 dev hub\n")
	for h := host(1); h <= hostCount; h++ {
		ip(fmt.Sprintf("netns add %[1]s\nlink add %[1]s type veth peer name eth0 netns %[1]s\nlink set %[1]s master hub up\n", h))
		ip(fmt.Sprintf("addr add %s/24 dev eth0\nlink set eth0 up\nlink set lo up\n", h.ip()), "-n", h.String())
	}
}

// drop silently loses the packets of one direction. Clients still reach every node.
func drop(sources, targets []*node) (heal func()) { return divert(sources, targets, nobody) }

// divert sends the packets of one direction to another hardware address.
func divert(sources, targets []*node, address string) (heal func()) {
	var script strings.Builder
	for _, target := range targets {
		fmt.Fprintf(&script, "neigh replace %s lladdr %s dev eth0 nud permanent\n", target.ip(), address)
	}
	for _, source := range sources {
		ip(script.String(), "-n", source.String())
	}
	return func() {
		for _, source := range sources {
			ip("neigh flush dev eth0 nud permanent\n", "-n", source.String())
		}
	}
}

func (h host) run(input string, words ...string) string {
	cmd := child("ip", append([]string{"netns", "exec", h.String()}, words...)...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		fatal("%s: %v: %s\n%s", words[0], err, out, input)
	}
	return string(out)
}

// dropSome silently loses what a random two thirds of the source's connections send to the targets. The function that it returns is for
// after the source's death. It resets the connections that the kernel still keeps, so that their data is lost for good.
func dropSome(source *node, targets []*node, seed uint32) (reset func()) {
	rules := func(action string) (script string) {
		script = "flush ruleset\nadd table ip t\nadd chain ip t out { type filter hook output priority 0; }\n"
		for _, target := range targets {
			script += fmt.Sprintf("add rule ip t out ip daddr %s %s\n", target.ip(), action)
		}
		return script
	}
	source.run(rules(fmt.Sprintf("jhash tcp sport . tcp dport mod 3 seed %d != 0 drop", seed)), "nft", "-f", "-")
	return func() {
		source.run(rules("reject with tcp reset"), "nft", "-f", "-")
		// A connection is reset when it next sends. One that has backed off for longer than this comes too late in any case.
		_ = within(3*time.Second, "resetting connections", func() error {
			sockets := source.run("", "ss", "-Htn", "state", "fin-wait-1", "state", "last-ack", "state", "closing")
			if len(filter(targets, func(n *node) bool { return strings.Contains(sockets, n.ip()+":") })) > 0 {
				return errors.New(sockets)
			}
			return nil
		})
		source.run("flush ruleset\n", "nft", "-f", "-")
	}
}

func partition(a, b []*node) (heal func()) {
	healA, healB := drop(a, b), drop(b, a)
	return func() { healA(); healB() }
}
