package agent

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// askAgainAfter is the pause after the master has refused a new chunkserver.
const askAgainAfter = time.Second

// AwaitNewAddress returns when the master agrees that a new chunkserver with these directories may
// start at o.Address, or when bare turns false. It fails if ctx ends or the credentials are refused.
// Only the options that describe the connection are used.
func AwaitNewAddress(ctx context.Context, o Options, dirs []string, bare func() bool) error {
	conn, err := (&agent{Options: o, identity: identity.New(o.Log)}).connect()
	if err != nil {
		return err
	}
	defer conn.Close()
	if o.UsesResolver {
		conn.BackResolver()
	}
	if o.CacheDir != "" {
		defer conn.RememberIn(filepath.Join(o.CacheDir, "masters.json"), false, o.Log)()
	}
	var renewals sync.WaitGroup
	defer renewals.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	renewals.Go(func() { o.Source.Run(ctx, conn.Addresses, o.Dial) })

	request := &pb.RegisterDataNodeRequest{Unformatted: true, Address: o.Address}
	for _, dir := range dirs {
		request.Disks = append(request.Disks, &pb.DiskStatus{Path: filepath.Clean(dir)})
	}
	unanswered, refused := rate.Sometimes{Interval: warnEvery}, rate.Sometimes{Interval: warnEvery}
	for retry := reconnect.Start(); bare(); {
		rerouted := conn.Changed()
		call, cancel := context.WithTimeout(ctx, callTimeout)
		_, err := pb.NewDataNodesClient(conn).RegisterDataNode(call, request)
		cancel()
		switch err = proto.FromStatus(err); proto.KindOf(err) {
		case proto.OK, proto.Malformed: // a master of release 0.5.0 does not know the question
			return nil
		case proto.Unauthenticated, proto.WrongCluster:
			return err
		case proto.Exists:
			refused.Do(func() { o.Log.Error("waiting for the disks; nothing is stored meanwhile", "dirs", dirs, "error", err) })
			err = syncx.Sleep(ctx, askAgainAfter)
		default:
			unanswered.Do(func() { o.Log.Warn("no session with the master; retrying", "master", o.Master, "error", err) })
			err = retry.WaitUnless(ctx, rerouted)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
