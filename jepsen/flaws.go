package main

import (
	"fmt"
	"math/rand"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// The packets of lossy and slow links pass through this process, because not every kernel has netem.

type link struct{ source, target *node }

type flaw struct {
	lossPercent int
	delay       time.Duration
}

// randomFlaw draws from the same ranges as the simulation.
func randomFlaw(rng *rand.Rand) flaw {
	if rng.Intn(2) == 0 {
		return flaw{lossPercent: 5 + rng.Intn(45)}
	}
	return flaw{delay: 20*time.Millisecond + upTo(rng, 700*time.Millisecond)}
}

func (f flaw) String() string {
	if f.lossPercent > 0 {
		return fmt.Sprintf("loses %d %%", f.lossPercent)
	}
	return fmt.Sprintf("takes %s", f.delay.Round(time.Millisecond))
}

type packet struct {
	data []byte
	due  time.Time
}

type lane struct {
	flaw
	underWay chan packet
}

// openTunnel returns a device that receives all packets which a host sends to the hub's hardware address for another host.
func openTunnel() *os.File {
	fd, err := syscall.Open("/dev/net/tun", syscall.O_RDWR|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		fatal("lossy and slow links need /dev/net/tun: %v", err)
	}
	request := struct {
		name  [16]byte
		flags uint16
		_     [22]byte
	}{flags: syscall.IFF_TUN | syscall.IFF_NO_PI}
	copy(request.name[:], "flaws")
	if _, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.TUNSETIFF, uintptr(unsafe.Pointer(&request))); errno != 0 {
		fatal("cannot make a tunnel device: %v", errno)
	}
	for name, value := range map[string]string{"ip_forward": "1", "conf/all/rp_filter": "0", "conf/flaws/rp_filter": "0"} {
		must(os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0)) // These belong to the sandbox's namespace.
	}
	ip("link set flaws up\nrule add iif hub table 100\nroute add default dev flaws table 100\n")
	return os.NewFile(uintptr(fd), "tunnel")
}

// sortPackets reads until the tunnel is closed. A lane that is full loses packets, as a router's queue does.
func sortPackets(tunnel *os.File, lanes map[[2]string]lane) {
	for buffer := make([]byte, 1<<16); ; {
		size, err := tunnel.Read(buffer)
		if err != nil {
			break
		}
		l, found := lanes[[2]string{net.IP(buffer[12:16]).String(), net.IP(buffer[16:20]).String()}]
		if found && rand.Intn(100) >= l.lossPercent && len(l.underWay) < cap(l.underWay) {
			l.underWay <- packet{append([]byte(nil), buffer[:size]...), time.Now().Add(l.delay)}
		}
	}
	for _, l := range lanes {
		close(l.underWay)
	}
}

// impair gives each link its flaw. Clients still reach every node directly.
func impair(flaws map[link]flaw) (heal func()) {
	tunnel, lanes := openTunnel(), map[[2]string]lane{}
	var heals []func()
	var senders sync.WaitGroup
	for way, f := range flaws {
		l := lane{f, make(chan packet, 4096)}
		lanes[[2]string{way.source.ip(), way.target.ip()}] = l
		senders.Go(func() {
			for p := range l.underWay {
				time.Sleep(time.Until(p.due))
				_, _ = tunnel.Write(p.data) // What is under way when the link heals is lost.
			}
		})
		heals = append(heals, divert([]*node{way.source}, []*node{way.target}, hub))
	}
	go sortPackets(tunnel, lanes)
	return func() {
		for _, heal := range heals {
			heal()
		}
		must(tunnel.Close())
		senders.Wait()
		ip("rule del iif hub table 100\n")
	}
}
