package mirror

import (
	"context"
	"fmt"
	"os"
	"unicode/utf8"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/tools/mirror"
)

// maxDifferences is how many verify lists.
const maxDifferences = 100

// verdict is the outcome of one comparison, with the keys of --json.
type verdict struct {
	Bytes       uint64       `json:"bytes"`
	Differences []difference `json:"differences"`
	Different   uint64       `json:"different"`
	Names       uint64       `json:"names"`
	Promoted    bool         `json:"promoted,omitempty"`
	Repaired    *bool        `json:"repaired,omitempty"`
	Snapshot    string       `json:"snapshot"`
}

type difference struct {
	How  string `json:"difference"`
	Path string `json:"path"`
}

func verify(ctx context.Context, v *invocation) error {
	found, isPair, err := v.compare(ctx)
	// A repair is also the way on if the two cannot be compared.
	repairs := v.repair && isPair && ctx.Err() == nil && (err != nil || found.Different > 0)
	if repairs {
		if err != nil {
			fmt.Fprintln(os.Stderr, "note:", cli.OneLine(err.Error()))
		}
		v.printDifferences(found)
		if err := v.mend(ctx); err != nil {
			return err
		}
		found, _, err = v.compare(ctx)
	}
	if v.repair {
		found.Repaired = &repairs
	}
	switch {
	case err != nil:
	case v.asJSON:
		if err = output.WriteJSON(v.out, found); err == nil && found.Different > 0 {
			return cli.ErrReported
		}
	case found.Different == 0 && found.Promoted:
		_, err = fmt.Fprintf(v.out, "the target has been promoted, so only its last round was compared, and no later change at either end: %s is equal at both: %s, %s\n",
			found.Snapshot, output.Counted(found.Names, "name"), humanize.IBytes(found.Bytes))
	case found.Different == 0:
		_, err = fmt.Fprintf(v.out, "%s equals its source: %s, %s\n", found.Snapshot, output.Counted(found.Names, "name"), humanize.IBytes(found.Bytes))
	default:
		v.printDifferences(found)
		return fmt.Errorf("%s has %s from its source", found.Snapshot, output.Counted(found.Different, "difference"))
	}
	return err
}

func (v *invocation) compare(ctx context.Context) (found verdict, isPair bool, err error) {
	found.Differences = []difference{}
	err = v.withBoth(ctx, false, func(source, target mirror.End) (err error) {
		if found.Promoted, err = mirror.IsPromoted(ctx, source, target); err != nil {
			return err
		}
		bar := startProgress(false, false)
		defer bar.stop()
		found.Snapshot, err = mirror.Verify(ctx, source, target, &bar.meter, func(path, how string) {
			if found.Different++; found.Different <= maxDifferences {
				if !v.asJSON || utf8.ValidString(path) {
					path = output.Printable(path)
				}
				found.Differences = append(found.Differences, difference{how, path})
			}
		})
		isPair, found.Names, found.Bytes = true, bar.meter.Names.Load(), bar.meter.Bytes.Load()
		return err
	})
	return found, isPair, err
}

func (v *invocation) printDifferences(found verdict) {
	for _, d := range found.Differences {
		if !v.asJSON {
			fmt.Fprintf(v.out, "%s: %s\n", d.Path, d.How)
		}
	}
}

// mend connects to the source with leases too, because it may lock that.
func (v *invocation) mend(ctx context.Context) error {
	var opts mirror.Options
	bar := startProgress(true, false)
	defer bar.stop()
	if bar.attach(&opts); !v.asJSON {
		opts.Done = func(r mirror.Round) { bar.above(func() { v.printRound(r) }) }
	}
	return mirror.Repair(ctx, func(ctx context.Context, use func(source, target mirror.End) error) error {
		return v.withEnd(ctx, v.args[0], sourceFlag, true, func(source mirror.End) error {
			return v.withEnd(ctx, v.args[1], targetFlag, true, func(target mirror.End) error { return use(source, target) })
		})
	}, opts)
}
