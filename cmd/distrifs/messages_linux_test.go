package main

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestChangeWithTheMasterDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refuse := func(context.Context, string) (net.Conn, error) {
			return nil, errors.New("dial tcp m:1: connection refused")
		}
		conn, err := leader.Dial("m:1", grpc.WithContextDialer(refuse), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		c := securityClient{pb.NewSecurityClient(conn), &masterConn{Conn: conn}}
		_, _, err = createToken(t.Context(), c, &pb.CreateTokenRequest{Role: "client"})
		const want = "unavailable: dial tcp m:1: connection refused; check the address and that the master is running"
		if err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	})
}

func TestDamagedAdminCredentialsAreNotTheMastersFault(t *testing.T) {
	l := localCluster{t.TempDir(), &clusterFile{Masters: []localMaster{{Address: "m:1"}}}}
	file := auth.File(l.adminDir(), auth.RoleAdmin)
	if err := errors.Join(os.Mkdir(l.adminDir(), 0o700), os.WriteFile(file, []byte("-----BEGIN"), 0o600)); err != nil {
		t.Fatal(err)
	}
	err := l.enrollAll(t.Context(), []identity{l.identityOf(roleChunkserver, 0)})
	if !isFinal(err) || errors.Is(err, errMasterRefuses) || !strings.Contains(err.Error(), file) {
		t.Error(err)
	}
}
