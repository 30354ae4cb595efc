package client_test

import (
	"errors"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

func startSDKCluster() (*client.RealCluster, error) {
	return client.StartRealCluster(proto.MinChunkSize, 1)
}

func noError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newSDKCluster starts a cluster for a test and returns a function that connects to it.
func newSDKCluster(t *testing.T) func(client.Options) *client.Client {
	s, err := startSDKCluster()
	noError(t, err)
	t.Cleanup(func() { noError(t, s.Stop()) })
	return func(opts client.Options) *client.Client {
		c, err := s.Connect(opts)
		noError(t, err)
		t.Cleanup(func() { _ = c.Close() }) // a test that cares closes it itself
		return c
	}
}
