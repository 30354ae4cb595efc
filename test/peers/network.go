package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const subnet = "10.79.0."

// host is a network namespace. Its name is visible only in the sandbox.
type host struct {
	name, address string
	netns         string       // unique among all labs
	disk          *loopDisk    // if it has one
	mayExit       *atomic.Bool // set it to excuse the exit status of the host's latest daemon
}

func (h *host) namespace() string { return "/run/netns/" + h.netns }

// ip runs commands of ip(8) on a host.
func (l *lab) ip(h *host, commands ...string) error {
	script, err := l.writeFile("ip-commands", commands...)
	if err == nil {
		_, err = l.run(h, "ip", "-batch", script)
	}
	return err
}

func (l *lab) newNamespace(h *host) error {
	h.netns = l.system.name + "-" + h.name
	if _, err := l.run(nil, "ip", "netns", "add", h.netns); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hosts = append(l.hosts, h)
	return nil
}

// startNetwork creates the bridge, in a namespace of its own so that it has no way out.
func (l *lab) startNetwork() error {
	l.bridge = &host{name: "bridge"}
	if err := l.newNamespace(l.bridge); err != nil {
		return err
	}
	return l.ip(l.bridge, "link add name lan up type bridge")
}

// newHost connects a new host to the bridge.
func (l *lab) newHost(name string) (*host, error) {
	h := &host{name: name, address: subnet + strconv.Itoa(len(l.hosts))}
	if err := l.newNamespace(h); err != nil {
		return nil, err
	}
	if err := l.ip(l.bridge, fmt.Sprintf("link add name %s up master lan type veth peer name eth0 netns %s", name, h.netns)); err != nil {
		return nil, err
	}
	if l.rate > 0 {
		if err := errors.Join(l.limitRate(h, "eth0"), l.limitRate(l.bridge, name)); err != nil {
			return nil, err
		}
	}
	return h, l.ip(h, "link set lo up", "address add "+h.address+"/24 dev eth0", "link set eth0 up")
}

// limitRate limits what a device sends, so a link needs it at both ends. The bucket holds several
// of the kernel's 64 KiB segments, so that a late timer costs no bandwidth.
func (l *lab) limitRate(h *host, device string) error {
	_, err := l.run(h, "tc", "qdisc", "add", "dev", device, "root", "tbf",
		"rate", strconv.Itoa(l.rate)+"mbit", "burst", "256kb", "latency", "10ms")
	return err
}

func (l *lab) newHosts(prefix string, n int) (hosts []*host, err error) {
	for i := range n {
		h, err := l.newHost(prefix + strconv.Itoa(i+1))
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, h)
	}
	return hosts, nil
}

// delayLink routes a host's link through wirefilter, between two tap devices. Unlike netem, that
// needs no kernel module, but it limits the bandwidth.
func (l *lab) delayLink(h *host, delay time.Duration) error {
	stub, near, far := "br-"+h.name, "near-"+h.name, "far-"+h.name
	err := l.ip(l.bridge,
		"link add name "+stub+" up type bridge",
		"tuntap add "+near+" mode tap",
		"tuntap add "+far+" mode tap",
		"link set "+h.name+" master "+stub,
		"link set "+near+" master "+stub+" up",
		"link set "+far+" master lan up")
	if err != nil {
		return err
	}
	socket := l.path("vde-" + h.name)
	if err := l.daemon(l.bridge, "hub-"+h.name, "vde_switch", "--daemon", "--hub", "--tap", near, "--sock", socket); err != nil {
		return err
	}
	if err := l.await("the hub", func() error { return unix.Access(socket+"/ctl", unix.F_OK) }); err != nil {
		return err
	}
	// wirefilter exits at the end of its standard input.
	return l.daemon(l.bridge, "wire-"+h.name, "sh", "-c", `sleep infinity | wirefilter -v "$0" -d "$1"`,
		socket+":tap://"+far, strconv.FormatInt(delay.Milliseconds(), 10))
}

// listenUDP opens a socket on a host.
func (h *host) listenUDP() (conn *net.UDPConn, err error) {
	namespace, err := os.Open(h.namespace())
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread ends with the goroutine
		if err = unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err == nil {
			conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(h.address)})
		}
	}()
	<-done
	return conn, err
}

// roundTrip returns the median time, in milliseconds, that a datagram takes there and back.
func roundTrip(from, to *host) (float64, error) {
	a, err := from.listenUDP()
	if err != nil {
		return 0, err
	}
	defer a.Close()
	b, err := to.listenUDP()
	if err != nil {
		return 0, err
	}
	defer b.Close()
	send := func(from, to *net.UDPConn) error {
		_, err := from.WriteTo([]byte{0}, to.LocalAddr())
		if err = errors.Join(err, to.SetReadDeadline(time.Now().Add(5*time.Second))); err == nil {
			_, err = to.Read([]byte{0})
		}
		return err
	}
	var times []float64
	for range 21 {
		start := time.Now()
		if err := cmp.Or(send(a, b), send(b, a)); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start).Seconds()*1e3)
	}
	return median(times), nil
}
