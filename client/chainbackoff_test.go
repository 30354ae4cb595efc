package client

import (
	"context"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/test/memcluster"
)

func TestUnreachableChunkserversDoNotFloodTheMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const most = 20
		cluster := memcluster.Start(t, memcluster.Options{})
		c := connect(t, cluster, func(o *Options) {
			o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if address == memcluster.MasterAddress || cluster.Count("ReportChainFailure") > most {
					return cluster.Dial(ctx, address) // ends a busy loop, in which fake time stands still
				}
				return nil, syscall.ECONNREFUSED
			}
		})
		f := create(t, c, "file")
		mustWrite(t, f, []byte("x"), 0)
		err := f.Close()
		if reports := cluster.Count("ReportChainFailure"); reports == 0 || reports > most {
			t.Errorf("%d reports", reports)
		}
		if err == nil || !strings.Contains(err.Error(), "connection refused") || !strings.Contains(err.Error(), "--advertise") {
			t.Errorf("the error does not name the cause: %v", err)
		}
	})
}
