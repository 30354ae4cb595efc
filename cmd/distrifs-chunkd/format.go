package main

import (
	"os"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
)

var storage = service.Storage{
	IsFormatted: chunk.IsFormatted,
	Remedy:      "chown it to the server's user and run distrifs-chunkd --format with the same --config or --dir",
}

// format implements --format. A drained disk that a settings file lists still belongs to that server,
// so only one that the operator has named is made new.
func format(dirs []string, named bool) error {
	reusable := func(dir string) bool { return named && chunkdir.IsDrained(disk.OS, dir) }
	s := storage
	s.IsFormatted = func(dir string) (bool, error) {
		formatted, err := chunk.IsFormatted(dir)
		return formatted && !reusable(dir), err
	}
	return s.Format(os.Stdout, func(dir string) error {
		if reusable(dir) {
			return chunk.Reuse(dir)
		}
		return chunk.Format(dir)
	}, dirs...)
}
