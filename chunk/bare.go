package chunk

import (
	"context"
	"log/slog"

	"github.com/distrifs/distrifs/chunk/internal/agent"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/dial"
)

// AwaitDisks precedes Open, which formats empty directories. If all of them are empty, they may be the
// mount points of absent disks. It then calls waiting, writes nothing to them, and returns once one is
// formatted or the master confirms that no chunkserver is expected at c.Advertise, whose port 0 stands
// for any. It ignores c.FS.
func AwaitDisks(ctx context.Context, c Config, waiting func()) error {
	bare := func() bool { return datadir.AllBare(c.Dirs) }
	if !bare() {
		return nil
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	source, err := c.openCredentials()
	if err != nil {
		return err
	}
	o := agent.Options{Master: c.Master, Address: c.Advertise, Dial: c.Dial, Source: source, Log: c.Logger, CacheDir: c.CacheDir}
	if o.Dial == nil {
		o.Dial, o.UsesResolver = dial.TCP, true
	}
	waiting()
	return agent.AwaitNewAddress(ctx, o, c.Dirs, bare)
}
