package custody

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/rawjson"
)

const (
	exchangeLimit = 10 * time.Second
	maxMessage    = 64 << 10
	maxFiles      = 16 // of one mount
)

// message is a mount, or else the end of a peer's list.
type message struct {
	Mount *spec `json:"mount,omitempty"`
	Stays bool  `json:"stays,omitempty"` // the sender had taken the caller's mounts before it was told to stop
}

// inform exchanges mounts with the peers that may lack some, and reports whether all answered.
func (p *Peer) inform(others []address) (complete bool) {
	p.mu.Lock()
	maps.DeleteFunc(p.informed, func(name string, _ bool) bool {
		return !slices.ContainsFunc(others, func(a address) bool { return a.name() == name })
	})
	others = slices.DeleteFunc(slices.Clone(others), func(a address) bool { return p.informed[a.name()] })
	p.mu.Unlock()
	return p.exchangeAll(others)
}

func (p *Peer) exchangeAll(others []address) (complete bool) {
	complete = true
	for _, other := range others {
		_, err := p.exchange(other)
		if err != nil {
			p.cfg.Log.Warn("cannot exchange the mounts with a peer", "peer", other.name(), "error", err)
			complete = false
		}
		p.mu.Lock()
		p.informed[other.name()] = err == nil
		p.mu.Unlock()
	}
	return complete
}

func (p *Peer) exchange(other address) (stays bool, err error) {
	conn, err := p.dial(other)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(exchangeLimit)); err != nil {
		return false, err
	}
	if err := p.send(conn); err != nil {
		return false, err
	}
	return p.receive(conn)
}

func (p *Peer) answerAll(listener *net.UnixListener) {
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			p.cfg.Log.Error("cannot accept a peer", "error", err)
			time.Sleep(settleEvery)
			continue
		}
		go func() {
			defer conn.Close()
			// A peer that only looks whether this one lives sends nothing.
			if err := p.answer(conn); err != nil && !errors.Is(err, io.EOF) {
				p.cfg.Log.Warn("cannot exchange the mounts with a peer", "error", err)
			}
		}()
	}
}

func (p *Peer) answer(conn *net.UnixConn) error {
	if err := conn.SetDeadline(time.Now().Add(exchangeLimit)); err != nil {
		return err
	}
	if _, err := p.receive(conn); err != nil {
		return err
	}
	return p.send(conn)
}

func (p *Peer) send(conn *net.UnixConn) error {
	for _, m := range p.list() {
		err := m.use(func() error { return write(conn, message{Mount: &m.spec}, m.kept.Files()) })
		if err != nil && err != errEnded {
			return err
		}
	}
	return write(conn, message{Stays: !p.leaving.Load()}, nil)
}

func (p *Peer) receive(conn *net.UnixConn) (stays bool, err error) {
	buffer := make([]byte, maxMessage)
	for {
		msg, files, err := read(conn, buffer)
		if err != nil || msg.Mount == nil {
			closeAll(files)
			return msg.Stays, err
		}
		if err := p.adopt(*msg.Mount, files); err != nil {
			return false, fmt.Errorf("adopt the mount at %q: %w", msg.Mount.Path, err)
		}
	}
}

func write(conn *net.UnixConn, msg message, files []*os.File) error {
	text, err := rawjson.Marshal(msg)
	if err != nil {
		return err
	}
	var fds []int
	for _, file := range files {
		// Fd would change the blocking mode, which the worker shares.
		raw, err := file.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) { fds = append(fds, int(fd)) })
		}
		if err != nil {
			return err
		}
	}
	_, _, err = conn.WriteMsgUnix(text, unix.UnixRights(fds...), nil)
	return err
}

// read returns the descriptors that arrived even if it fails.
func read(conn *net.UnixConn, buffer []byte) (msg message, files []*os.File, err error) {
	control := make([]byte, unix.CmsgSpace(4*maxFiles))
	n, controlled, flags, _, err := conn.ReadMsgUnix(buffer, control)
	if err != nil {
		return msg, nil, err
	}
	attached, err := unix.ParseSocketControlMessage(control[:controlled])
	for i := range attached {
		fds, _ := unix.ParseUnixRights(&attached[i]) // none for another kind of message
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), "mount"))
		}
	}
	switch {
	case err != nil:
		return msg, files, err
	case n == 0:
		return msg, files, io.EOF
	case flags&(unix.MSG_TRUNC|unix.MSG_CTRUNC) != 0:
		return msg, files, errors.New("a message is too long, or this process has too many open files")
	}
	err = rawjson.Unmarshal(buffer[:n], &msg)
	return msg, files, err
}

func closeAll(files []*os.File) {
	for _, file := range files {
		file.Close()
	}
}
