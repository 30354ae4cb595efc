package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
)

// decodeShards writes the chunk whose shards are in some files. It does without damaged ones.
func decodeShards(ctx context.Context, names []string) error {
	var salvage erasure.Salvage
	for _, name := range names {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		content, err := io.ReadAll(io.LimitReader(file, proto.MaxChunkSize))
		if file.Close(); err == nil {
			err = salvage.Add(content)
		}
		if errors.Is(err, erasure.ErrOtherChunk) {
			return fmt.Errorf("%s: %w", name, err)
		} else if err != nil {
			fmt.Fprintf(os.Stderr, "leaving out %s: %v\n", output.Printable(name), err)
		}
	}
	return salvage.Decode(ctx, os.Stdout)
}
