package main

import (
	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/cmd/internal/service"
)

var storage = service.Storage{
	IsFormatted: chunk.IsFormatted,
	Remedy:      "chown it to the server's user and run distrifs-chunkd --format with the same --config or --dir",
}
