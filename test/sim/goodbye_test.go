package sim

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

func TestCleanCloseLogsNoWarning(t *testing.T) {
	stage(t, func(s *scene) {
		var warnings bytes.Buffer
		log := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
		p := &process{host: "leaving", network: s.c.network}
		defer p.kill()
		for k := range 10 {
			c, err := client.Dial(s.Context(), address("master"), client.Options{
				Logger: log, NamesBehind: true, Dial: p.dial, DialOptions: []grpc.DialOption{grpc.WithContextDialer(p.dial)},
			})
			s.must(err)
			f, err := c.CreateInode(s.Context(), root, proto.RootInode, fmt.Sprint(k), 0o666, unix.O_RDWR)
			s.must(err)
			s.write(f, 'a', 10, 0)
			s.must(c.Close())
		}
		if warnings.Len() > 0 {
			s.Errorf("logged:\n%s", &warnings)
		}
	})
}

// The dialer gets the master's name each time, so it resolves it again.
func TestClientRedialsASilentMaster(t *testing.T) {
	stage(t, func(s *scene) {
		m := &mount{process: &process{host: "redialing", network: s.c.network}}
		defer m.process.kill()
		var dials atomic.Int32
		dial := func(ctx context.Context, name string) (net.Conn, error) {
			if name == address("master") {
				dials.Add(1)
			}
			return m.process.dial(ctx, name)
		}
		c, err := client.Dial(s.Context(), address("master"), client.Options{Dial: dial, DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)}})
		s.must(err)
		s.part(m, true)
		if time.Sleep(15 * time.Second); dials.Load() < 2 {
			s.Error("the silent connection is still in use")
		}
		s.part(m, false)
		s.must(c.Close())
	})
}
