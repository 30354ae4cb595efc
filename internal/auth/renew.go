package auth

import (
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	adoptEvery = 250 * time.Millisecond
	// recheckEvery catches up with a suspend or a clock step, which timers do not notice.
	recheckEvery = time.Minute
	renewTimeout = 3 * time.Second        // for one master
	renewHedge   = 250 * time.Millisecond // until the next master is asked too
)

var renewDelay = backoff.Policy{Min: 100 * time.Millisecond, Max: 2 * time.Second, Jitter: 0.2}

// Renewer gets a new certificate, from a CA of at least the given generation.
type Renewer func(ctx context.Context, generation uint32) (*pb.Certificate, error)

// Run renews and adopts credentials until ctx ends. masters returns the addresses to ask.
func (s *Source) Run(ctx context.Context, masters func() []string, dial DialFunc) {
	s.RunWith(ctx, func(ctx context.Context, _ uint32) (*pb.Certificate, error) { return s.Renew(ctx, masters(), dial) })
}

// RunWith is Run with another way to get certificates.
func (s *Source) RunWith(ctx context.Context, renew Renewer) {
	delays, warn := renewDelay.Start(), rate.Sometimes{Interval: time.Minute}
	for {
		var next <-chan time.Time // an open cluster needs no timer
		if s.Adopt() {
			next = time.After(adoptEvery)
		}
		switch wait, generation := s.untilDue(); {
		case s.Credentials() == nil:
		case wait > 0:
			delays.Reset()
			next = time.After(min(wait, recheckEvery))
		default:
			if err := s.renewWith(ctx, renew, generation); err != nil && ctx.Err() == nil {
				warn.Do(func() { s.opts.Log.Warn("cannot renew the certificate; retrying", "error", err) })
			}
			if wait, _ := s.untilDue(); wait <= 0 && delays.Wait(ctx) != nil { // also if the clock is far ahead
				return
			}
			continue
		}
		select {
		case <-next:
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (s *Source) renewWith(ctx context.Context, renew Renewer, generation uint32) error {
	certificate, err := renew(ctx, generation)
	if err != nil {
		return err
	}
	return s.Update(certificate)
}

// untilDue returns the time until the next renewal, and the newest generation of the CA known.
func (s *Source) untilDue() (wait time.Duration, generation uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.Credentials()
	switch {
	case c == nil || c.Founding != nil: // no master knows it yet
		return recheckEvery, 0
	case s.seenCA > c.Peer.CA, s.announced.GetTrustVersion() > c.certificate.TrustVersion,
		c.Peer.Converting && s.announced.GetPhase() == pb.SecurityPhase_PHASE_SECURE, c.Peer.checkTime(time.Now()) != "":
	default:
		wait = time.Until(c.Peer.issued.Add(c.Peer.Expires.Sub(c.Peer.issued) / 2))
	}
	return wait, max(s.seenCA, c.Peer.CA)
}

// RenewIfDue is one step of Run. If it fails, the next connection says why.
func (s *Source) RenewIfDue(ctx context.Context, masters []string, dial DialFunc) {
	if wait, generation := s.untilDue(); wait <= 0 {
		_ = s.renewWith(ctx, func(ctx context.Context, _ uint32) (*pb.Certificate, error) { return s.Renew(ctx, masters, dial) }, generation)
	}
}

// Renew asks the masters in turn for a certificate. It needs no leader. The calls overlap, because a
// dead master must not delay a client that is locked out until it has renewed. A master that has
// missed a rotation issues outdated certificates, so one of those is returned only if none is better.
func (s *Source) Renew(ctx context.Context, masters []string, dial DialFunc) (*pb.Certificate, error) {
	type answer struct {
		certificate *pb.Certificate
		err         error
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers := make(chan answer, len(masters))
	last := answer{err: errors.New("no master is known")}
	var outdated *pb.Certificate
	for asked, failed := 0, 0; failed < len(masters); {
		var hedge <-chan time.Time
		if asked < len(masters) {
			address := masters[asked]
			asked, hedge = asked+1, time.After(renewHedge)
			calls.Go(func() {
				certificate, err := s.renewAt(ctx, address, dial)
				answers <- answer{certificate, err}
			})
		}
		select {
		case last = <-answers:
			if last.err == nil && s.isOutdated(last.certificate) {
				outdated = last.certificate
			} else if last.err == nil || proto.KindOf(last.err) == proto.Unauthenticated {
				return last.certificate, last.err
			}
			failed++
		case <-hedge:
		}
	}
	if outdated != nil {
		return outdated, nil
	}
	return nil, last.err
}

// isOutdated reports whether a certificate is from before a change of the CAs that is known here.
func (s *Source) isOutdated(certificate *pb.Certificate) bool {
	s.mu.Lock()
	own, generation, version := s.Credentials(), s.seenCA, s.announced.GetTrustVersion()
	s.mu.Unlock()
	if own == nil {
		return false
	}
	c, err := newCredentials(own.Path, own.key, certificate)
	return err != nil || c.Peer.CA < generation || certificate.TrustVersion < max(version, own.certificate.TrustVersion)
}

func (s *Source) renewAt(ctx context.Context, address string, dial DialFunc) (certificate *pb.Certificate, err error) {
	err = callMaster(ctx, address, dial, renewTimeout, transport{handshake: s.handshakeMaster}, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		certificate, err = pb.NewEnrollmentClient(conn).Renew(ctx, &pb.RenewRequest{})
		return err
	})
	return certificate, err
}
