package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/memcluster"
)

// startSDKCluster starts a cluster with the defaults of a real one, except for its size.
func startSDKCluster(t memcluster.T) *memcluster.Cluster {
	return memcluster.Start(t, memcluster.Options{Replicas: 1, LeaseTime: 30 * time.Second})
}

func dialSDKCluster(cluster *memcluster.Cluster, opts client.Options) (*client.Client, error) {
	opts.Dial, opts.DialOptions = cluster.Dial, cluster.DialOptions()
	return client.Dial(context.Background(), memcluster.MasterAddress, opts)
}

// exampleRun stands in for a test, which an example does not have.
type exampleRun struct{ cleanups []func() }

func (*exampleRun) Helper()                           {}
func (*exampleRun) Errorf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (*exampleRun) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
func (r *exampleRun) Cleanup(fn func())               { r.cleanups = append(r.cleanups, fn) }

func (r *exampleRun) end() {
	for _, fn := range slices.Backward(r.cleanups) {
		fn()
	}
}

func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newSDKCluster starts a cluster for a test and returns a function that connects to it.
func newSDKCluster(t *testing.T) func(client.Options) *client.Client {
	cluster := startSDKCluster(t)
	return func(opts client.Options) *client.Client {
		c, err := dialSDKCluster(cluster, opts)
		noError(t, err)
		t.Cleanup(func() { _ = c.Close() }) // a test that cares closes it itself
		return c
	}
}
