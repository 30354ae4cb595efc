package meta

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// However long a whole chain is down, its writer is told to retry, not that the chunk is lost.
func TestWriterOutlastsAnOutageOfTheWholeChain(t *testing.T) { // G6
	inCluster(t, 3, Config{}, func(c *cluster) {
		writer := c.connect(&pb.Hello{})
		defer writer.vanish()
		f := writer.files(1)[0]
		reportLater := func() proto.Kind {
			time.Sleep(2 * time.Minute)
			_, err := writer.api().ReportChainFailure(c.t.Context(), &pb.ReportChainFailureRequest{
				Caller: writer.asks(), Inode: f.Attr.Inode, Chunk: f.Chunk.Chunk, Version: f.Chunk.Version,
			})
			return proto.KindOf(proto.FromStatus(err))
		}
		for _, n := range c.nodes {
			n.kill()
		}
		if kind := reportLater(); kind != proto.Unavailable {
			t.Errorf("during the outage: %v", kind)
		}
		for _, n := range c.nodes {
			n.start()
		}
		if kind := reportLater(); kind != proto.OK {
			t.Errorf("after the outage: %v", kind)
		}
	})
}
