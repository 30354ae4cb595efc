package calltrace

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto"
)

const (
	service samehost.Service = "trace"

	answerTimeout = 5 * time.Second
	acceptPause   = 100 * time.Millisecond // after a lack of descriptors
	maxPerUser    = 4                      // answers in progress
	maxReport     = 64 << 20               // bytes
)

// Serve answers for the mount with a device number, such as "0:57", until stop is called. report
// gets Everybody for root and the mount's owner, and otherwise the user who asks.
func Serve(device string, report func(user uint32) Report) (stop func(), err error) {
	l, err := samehost.Listen(service, device+"-"+rand.Text())
	if err != nil {
		return nil, err
	}
	go func() {
		askers := &askers{active: map[uint32]int{}}
		for {
			conn, err := l.AcceptUnix()
			if errors.Is(err, net.ErrClosed) {
				return
			} else if err != nil {
				time.Sleep(acceptPause)
				continue
			}
			user, err := samehost.PeerUser(conn)
			if samehost.Trust(conn) == nil {
				user = Everybody
			}
			if err != nil || !askers.enter(user) {
				conn.Close()
				continue
			}
			go func() {
				defer conn.Close()
				defer askers.leave(user)
				_ = conn.SetDeadline(time.Now().Add(answerTimeout))
				_ = json.NewEncoder(conn).Encode(report(user)) // the caller notices a failure
			}()
		}
	}()
	return func() { l.Close() }, nil
}

// askers counts the answers in progress by user, so that no user can exhaust the mount.
type askers struct {
	mu     sync.Mutex
	active map[uint32]int
}

func (a *askers) enter(user uint32) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if user != Everybody && a.active[user] == maxPerUser {
		return false
	}
	a.active[user]++
	return true
}

func (a *askers) leave(user uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.active[user]--; a.active[user] == 0 {
		delete(a.active, user)
	}
}

// Fetch returns the report of a FUSE mount for this process's user.
func Fetch(ctx context.Context, m mounts.Mount) (Report, error) {
	fail := func(kind proto.Kind, detail string) error { return proto.E(kind, "trace", m.Path, detail) }
	owner := ownerOf(m)
	table, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return Report{}, fmt.Errorf("trace %s: %w", m.Path, err)
	}
	failure := fail(proto.NotFound, "no DistriFS process of this release serves it in this network namespace")
	for _, address := range addressesOf(string(table), m.Device) {
		conn, err := samehost.ConnectVerified(service, address, samehost.TrustUser(owner))
		if err != nil {
			continue // a stranger's, or that of a worker which has just ended
		}
		report, err := receive(ctx, conn)
		switch {
		case err == nil:
			return report, nil
		case ctx.Err() != nil:
			return Report{}, context.Cause(ctx)
		case errors.Is(err, os.ErrDeadlineExceeded):
			failure = fail(proto.Timeout, "the mount's own process does not answer; check whether it is stopped or out of memory")
		case errors.Is(err, io.EOF):
			failure = fail(proto.Unavailable, "the mount's process sent no report; it is ending, has too many of your requests, or is too old to answer users")
		default:
			failure = fail(proto.Unavailable, "the mount's process sent no report: "+err.Error())
		}
	}
	return Report{}, failure
}

func receive(ctx context.Context, conn *net.UnixConn) (report Report, err error) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err = conn.SetDeadline(time.Now().Add(answerTimeout)); err == nil {
		err = json.NewDecoder(io.LimitReader(conn, maxReport)).Decode(&report)
	}
	return report, err
}

// ownerOf returns the user who made a FUSE mount, or root if the kernel does not say.
func ownerOf(m mounts.Mount) uint32 {
	for _, option := range m.Super {
		if text, ok := strings.CutPrefix(option, "user_id="); ok {
			if uid, err := strconv.ParseUint(text, 10, 32); err == nil {
				return uint32(uid)
			}
		}
	}
	return 0
}

// addressesOf finds the sockets of a device in the text of /proc/net/unix, whose lines end in names.
func addressesOf(table, device string) (addresses []string) {
	for line := range strings.Lines(table) {
		_, address, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " "+samehost.Prefix(service))
		if strings.HasPrefix(address, device+"-") && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}
