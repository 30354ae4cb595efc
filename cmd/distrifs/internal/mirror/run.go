package mirror

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/internal/tools/mirror"
)

// refused is the exit status after which a service manager need not try again.
const refused = cli.ExitStatus(2)

func run(ctx context.Context, v *invocation) error {
	debug.SetTraceback("crash") // a panic then ends with SIGABRT, and not with that status too
	opts, err := v.options()
	if err == nil && opts.Keep > 0 {
		err = v.confirmKeep(ctx)
	}
	if err != nil {
		return err
	}
	// Standard output may be JSON, so its drops are reported on standard error.
	logqueue.Divert(os.Stderr, func(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) })
	logqueue.Divert(os.Stdout, func(io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(logqueue.Stderr, nil)) })
	defer logqueue.Flush()
	v.out = logqueue.To(os.Stdout)
	bar := startProgress(true, !v.once)
	defer bar.stop()
	bar.attach(&opts)
	opts.Done = func(r mirror.Round) { bar.above(func() { v.printRound(r) }) }
	opts.Failed = func(err error, retryIn time.Duration) {
		bar.above(func() { cli.PrintError(fmt.Errorf("%w; trying again in %v", err, retryIn.Round(time.Second))) })
	}
	err = mirror.Run(ctx, func(ctx context.Context, use func(source, target mirror.End) error) error {
		return v.withBoth(ctx, true, use)
	}, opts)
	switch {
	case mirror.IsRefusal(err):
		bar.above(func() { cli.PrintError(err) })
		return refused
	case err == nil || ctx.Err() == nil:
		return err
	case v.once:
		return fmt.Errorf("%w; run it again to resume", context.Cause(ctx))
	}
	return nil // a signal is how it normally ends
}

// confirmKeep says how many rounds a smaller --keep deletes. If it cannot reach the target, the
// mirror reports that and keeps trying, as a service must.
func (v *invocation) confirmKeep(ctx context.Context) (refusal error) {
	_ = v.withLocation(ctx, v.args[1], targetFlag, false, func(target mirror.End, at remote.Location) error {
		list, err := mirror.StatusOf(ctx, target)
		i := slices.IndexFunc(list, func(s mirror.Status) bool { return v.keep < s.Keep && s.Expiring(v.keep) > 0 })
		if err != nil || i < 0 {
			return err
		}
		if refusal = remote.RefuseSymlink(ctx, target.Client, at); refusal == nil {
			refusal = confirm.Destruction(ctx, *v.yes, at.Master, fmt.Sprintf("--keep %d deletes at least %d of the %s that %s has, for good",
				v.keep, list[i].Expiring(v.keep), output.Counted(uint64(list[i].Rounds), "round"), target.Name))
		}
		return nil
	})
	return refusal
}

// printRound ignores errors, because a mirror must go on without its log.
func (v *invocation) printRound(r mirror.Round) {
	if v.asJSON { // one line for each round
		_ = rawjson.Write(v.out, map[string]any{
			"snapshot": r.Snapshot, "time": r.Time.UTC(), "names": r.Names, "sent_bytes": r.Sent, "seconds": r.Took.Seconds(), "resumed": r.Resumed,
		})
		return
	}
	resumed := ""
	if r.Resumed {
		resumed = ", resumed"
	}
	fmt.Fprintf(v.out, "%s: %s changed, %s sent in %.1f s%s\n", r.Snapshot, output.Counted(r.Names, "name"), humanize.IBytes(r.Sent), r.Took.Seconds(), resumed)
}

func promote(ctx context.Context, v *invocation) error {
	return v.withEnd(ctx, v.args[0], targetFlag, true, func(target mirror.End) error {
		var opts mirror.Options
		bar := startProgress(false, false)
		bar.attach(&opts)
		p, err := mirror.Promote(ctx, target, opts)
		switch bar.stop(); {
		case err != nil:
			return err
		case v.asJSON:
			return output.WriteJSON(v.out, map[string]any{
				"path": output.Shown(target.Name), "source": output.Shown(p.Source), "time": p.Time.UTC(), "undone": p.Undone, "already": p.Before, "lost_files": p.Lost,
			})
		case p.Before:
			_, err = fmt.Fprintf(v.out, "%s has been promoted already\n", target.Name)
		case p.Lost > 0:
			_, err = fmt.Fprintf(v.out, "promoted %s; it is writable, and shows %s as of %s\n", target.Name, output.Printable(p.Source), p.Time.Format(timeFormat))
		default:
			_, err = fmt.Fprintf(v.out, "promoted %s; it is writable, and equals %s as of %s\n", target.Name, output.Printable(p.Source), p.Time.Format(timeFormat))
		}
		if p.Lost > 0 {
			fmt.Fprintf(os.Stderr, "warning: %s has lost data of %s; 'distrifs fsck' lists them. After you fail back, 'distrifs mirror verify --repair' fetches what %s still has\n",
				target.Name, output.Counted(uint64(p.Lost), "file"), output.Printable(p.Source))
		}
		return err
	})
}

func forget(ctx context.Context, v *invocation) error {
	return v.withOne(ctx, func(at mirror.End) error {
		m, err := mirror.Forget(ctx, at, append(v.args, "")[1])
		switch {
		case err != nil:
			return err
		case v.asJSON:
			return output.WriteJSON(v.out, map[string]any{"path": output.Shown(at.Name), "peer": output.Shown(m.Peer)})
		}
		_, err = fmt.Fprintf(v.out, "%s has forgotten its mirror with %s; that end keeps its own record until you run 'forget' there\n", at.Name, output.Printable(m.Peer))
		return err
	})
}
