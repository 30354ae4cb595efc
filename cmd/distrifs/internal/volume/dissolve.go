package volume

import (
	"context"
	"fmt"

	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
)

func dissolve(ctx context.Context, v *invocation) error {
	if err := remote.RefuseSymlink(ctx, v.client, v.at); err != nil {
		return err
	}
	name := volumepath.Name(v.at)
	ends, err := v.client.DissolveVolume(ctx, v.at.Path, true)
	if err != nil {
		return err
	}
	if !ends.WasVolume {
		return fmt.Errorf("%s is not a volume", name)
	}
	var settings []string
	if ends.Quotas > 0 {
		settings = append(settings, output.Counted(uint64(ends.Quotas), "quota"))
	}
	if ends.Schedules > 0 {
		settings = append(settings, output.Counted(uint64(ends.Schedules), "snapshot schedule"))
	}
	if ends.Trash {
		settings = append(settings, "its own trash setting")
	}
	if len(settings) > 0 {
		if err := confirm.Destruction(ctx, v.yes, v.at.Master, fmt.Sprintf("%s keeps its files, but loses %s", name, english.WordSeries(settings, "and"))); err != nil {
			return err
		}
	}
	if _, err := v.client.DissolveVolume(ctx, v.at.Path, false); err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"path": remote.DisplayPath(v.at.Path), "quotas": ends.Quotas, "schedules": ends.Schedules})
	}
	_, err = fmt.Fprintf(v.out, "%s is a plain directory again\n", name)
	return err
}
