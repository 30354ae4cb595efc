package chunk

import (
	"context"

	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/pipeline"
)

// probe tests the path to another chunkserver. It makes new connections, and no unix sockets:
// a firewall may spare the established ones, and those may be busy.
func (s *Server) probe(ctx context.Context, peer pipeline.Hop) error {
	client := pipeline.NewClient(pipeline.ClientOptions{Dial: dataauth.Dialer{Source: s.source, Network: s.config.Dial}.Data})
	defer client.Close()
	return client.Probe(ctx, peer)
}
